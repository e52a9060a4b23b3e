//! Kills the service when a commit has overtaken an output.
//!
//! An asynchronous commit without offsets can cover the next batch, but only if that is waiting already. So the service
//! gets a backlog, and its produce requests pass one at a time.

use chronik_supervisor::{ClientEffect, FaultApi, HealScope};

use super::faults::{AUTO_COMMIT, MOMENT};
use super::{CrashTest, Load, Result};
use crate::fault::ApplicationFault;
use crate::finding::FindingKind;
use crate::round::RoundStatus;

/// The holds for any service, and for one whose traffic has shown an early commit.
const MIN_HOLDS: usize = 16;
const MAX_HOLDS: usize = 200;
/// The records that wait for a fast and for a slow service.
const BACKLOG: u64 = 200;
const SLOW_BACKLOG: u64 = 12;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EarlyCommits {
    #[default]
    NotSeen,
    Seen,
    Searched,
}

impl CrashTest<'_> {
    pub(super) async fn kill_at_early_commit(&mut self) -> Result<()> {
        if !self.activity.steps.contains(&FaultApi::OffsetCommit)
            || self.commit_interval > AUTO_COMMIT / 2
        {
            return Ok(());
        }
        let backlog = if self.time_per_record.is_zero() {
            BACKLOG
        } else {
            SLOW_BACKLOG
        };
        let effects = [ClientEffect::HoldResponses, ClientEffect::HoldRequests];
        let mut previous = None;
        for (count, effect) in effects.iter().cycle().take(MAX_HOLDS).enumerate() {
            let report = self.check().await?;
            if previous.is_some() && report.has(FindingKind::MissingOutput) {
                self.restart().await?;
                break;
            }
            if count >= MIN_HOLDS && self.service.early_commits == EarlyCommits::NotSeen {
                break;
            }
            let hold = self.arm(effect(FaultApi::Produce)).await?;
            if let Some(previous) = previous.replace(hold) {
                self.handle.heal(HealScope::One(previous)).await?;
            }
            let waiting = report.rules.iter().map(|rule| rule.keys - rule.done).max();
            self.feed
                .push(backlog.saturating_sub(waiting.unwrap_or(0)))?;
            self.wait(Load::Idle, MOMENT, |test| {
                test.activity.last_hit == Some(hold)
            })
            .await?;
        }
        Ok(())
    }

    /// Lets `kill-before-produce` run once more if it has passed, and the traffic has shown an early commit all the same.
    pub(super) fn repeat_round_for_early_commits(&mut self) {
        let round = ApplicationFault::KillBefore(FaultApi::Produce);
        let passed = self
            .rounds
            .iter()
            .position(|done| done.round == round && done.status == RoundStatus::Passed);
        let goes_on = self.rounds.iter().all(|done| !done.status.ends_the_test());
        if let Some(index) = passed
            && goes_on
            && self.service.early_commits == EarlyCommits::Seen
        {
            self.service.early_commits = EarlyCommits::Searched;
            self.rounds.remove(index);
        }
    }
}
