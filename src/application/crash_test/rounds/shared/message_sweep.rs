//! Feeds one record at a time, and holds a different message each time.
//!
//! The idle service gets one record, and its first message is held. With the next record it is the second message, and so
//! on, until a record is done with fewer. The positions shift if a driver prepares a statement, or a pool checks a
//! connection, and a shift can skip a message. So the sweep compares the last record's messages with the held ones, and
//! then holds each skipped message.

use tokio::time::Instant;

use super::messages::{MAX_MESSAGES, MessagePosition};
use crate::crash_test::dependency::{HeldMessage, HoldScope, HoldTarget, MessageId};
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;

pub(crate) struct MessageSweep {
    sample: u64,
    first_number: u32,
    /// The position of the last held message.
    pub position: MessagePosition,
    /// The number of messages of a whole record. It stays `None` if there are too many.
    pub length: Option<u32>,
    held: Vec<MessageId>,
    skipped: Vec<SkippedMessage>,
}

/// A message of the last record that looks unlike all held ones.
struct SkippedMessage {
    number: u32,
    id: MessageId,
}

impl MessageSweep {
    /// `dependency` is an index in the plan. The messages are numbered from 1.
    pub(crate) fn new(dependency: usize, sample: u64, first_number: u32) -> Self {
        Self {
            sample,
            first_number,
            position: MessagePosition {
                dependency,
                number: first_number - 1,
                load: Load::Idle,
            },
            length: None,
            held: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// The service must have caught up. Returns `None` at the end of the sweep.
    pub(crate) async fn hold_next(
        &mut self,
        harness: &mut Harness<'_>,
    ) -> Outcome<Option<HeldMessage>> {
        if self.length.is_none() && self.position.number < MAX_MESSAGES {
            self.position.number += 1;
            if let Some(message) = self
                .hold(harness, HoldTarget::Number(self.position.number))
                .await?
            {
                self.held.push(message.id);
                return Ok(Some(message));
            }
            let all = harness.relays()[self.position.dependency].counted_messages();
            self.length = Some(all.len() as u32);
            self.skipped = (1..)
                .zip(all)
                .filter(|(number, id)| *number >= self.first_number && !self.held.contains(id))
                .map(|(number, id)| SkippedMessage { number, id })
                .collect();
        }
        while let Some(SkippedMessage { number, id }) = self.skipped.pop() {
            self.position.number = number;
            // A message whose length varies can only be found by its position.
            for target in [HoldTarget::Like(id), HoldTarget::Number(number)] {
                if let Some(message) = self.hold(harness, target).await? {
                    return Ok(Some(message));
                }
            }
        }
        Ok(None)
    }

    /// Feeds one record. Returns `None` if it causes no such message.
    async fn hold(
        &self,
        harness: &mut Harness<'_>,
        target: HoldTarget,
    ) -> Outcome<Option<HeldMessage>> {
        let relay = harness.relays()[self.position.dependency].clone();
        let mut held = relay.hold_message(target, HoldScope::AllConnections);
        let fed = Instant::now();
        harness.feed(Input::Sample(self.sample))?;
        harness.wait_for_rules_or(|| !held.is_empty()).await?;
        relay.note_record_done();
        // Messages can follow the output, such as the one that marks it as sent.
        let after_output = (2 * MOMENT).saturating_sub(fed.elapsed()).max(MOMENT);
        harness
            .wait(Load::Idle, after_output, |_| !held.is_empty())
            .await?;
        held.close();
        let message = held.try_recv().ok();
        if message.is_none() {
            harness.release_all().await?;
        }
        Ok(message)
    }
}
