//! Aims faults at the messages between the service and its dependencies.
//!
//! The fault hits each message that a single record causes. Each sample has its turn, because the service may handle each
//! in another way. A last attempt hits a batch of records.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use chronik_supervisor::{DependencyFault, ServiceFault};
use tokio::time::timeout;

use super::inputs::for_each_input;
use super::message_sweep::MessageSweep;
use crate::crash_test::dependency::{
    DependencyRelay, HeldMessage, HeldResponse, HoldScope, HoldTarget, Protocol,
};
use crate::crash_test::error::{Outcome, RoundEnd, end_with, status_so_far};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::round::RoundStatus;

/// Enough for two new connections with TLS and a password, and a transaction on each.
pub(crate) const MAX_MESSAGES: u32 = 32;
/// Each message of each sample costs two restarts.
pub(crate) const MAX_SAMPLES: u64 = 8;
/// Pings that are rarer than this seldom fall among the messages of a record.
pub(super) const IDLE_WATCH: Duration = Duration::from_millis(1200);
/// A message may have no response, or wait for a lock of a connection that is held.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Which message is held.
#[derive(Clone, Copy)]
pub(crate) struct MessagePosition {
    /// The index of the dependency in the plan.
    pub dependency: usize,
    /// Counts the messages since the record was fed, from 1.
    pub number: u32,
    /// The load while the message is held. Without any, all connections are held.
    pub load: Load,
}

impl MessagePosition {
    /// Adds a fault at this message to the recorded traffic.
    pub(crate) async fn record(
        self,
        harness: &Harness<'_>,
        fault: fn(u32) -> DependencyFault,
    ) -> Outcome {
        record_fault(harness, self.dependency, fault(self.number)).await
    }
}

/// Calls `inject` with each message that a record causes. It returns whether its fault has applied to that message.
pub(crate) async fn at_each_message(
    harness: &mut Harness<'_>,
    inject: impl AsyncFn(&mut Harness<'_>, HeldMessage, MessagePosition) -> Outcome<bool>,
) -> Outcome {
    learn_idle_messages(harness).await?;
    for_each_dependency(harness, async |harness, dependency| {
        if dependency > 0 {
            harness.catch_up().await?;
        }
        hit_messages_to(harness, dependency, &inject).await
    })
    .await
}

/// Goes on to the next dependency even if the fault has missed one.
pub(crate) async fn for_each_dependency(
    harness: &mut Harness<'_>,
    test: impl AsyncFn(&mut Harness<'_>, usize) -> Outcome,
) -> Outcome {
    let mut worst = RoundStatus::Passed;
    for dependency in 0..harness.relays().len() {
        worst = worst.or_worse(status_so_far(test(harness, dependency).await)?);
    }
    end_with(worst)
}

/// Like [`for_each_dependency`], and within each dependency [for each input](for_each_input) that uses it.
pub(crate) async fn for_each_dependency_and_input(
    harness: &mut Harness<'_>,
    test: impl AsyncFn(&mut Harness<'_>, usize) -> Outcome,
) -> Outcome {
    for_each_dependency(harness, async |harness, dependency| {
        let messages = |harness: &Harness<'_>| harness.relays()[dependency].message_count();
        for_each_input(harness, messages, async |harness| {
            test(harness, dependency).await
        })
        .await
    })
    .await
}

/// Like [`at_each_message`], for one dependency. The idle messages must be known.
async fn hit_messages_to(
    harness: &mut Harness<'_>,
    dependency: usize,
    inject: &impl AsyncFn(&mut Harness<'_>, HeldMessage, MessagePosition) -> Outcome<bool>,
) -> Outcome {
    let samples = harness.feed_state().sample_count();
    let mut is_complete = samples <= MAX_SAMPLES;
    let mut has_hit = false;
    let mut messages_per_record = 0;
    for sample in 0..samples.min(MAX_SAMPLES) {
        let mut sweep = MessageSweep::new(dependency, sample, 1);
        while let Some(message) = sweep.hold_next(harness).await? {
            harness.relays().iter().for_each(DependencyRelay::pause);
            has_hit |= inject(harness, message, sweep.position).await?;
            harness.release_all().await?;
            harness.catch_up().await?;
        }
        is_complete &= sweep.length.is_some();
        messages_per_record = sweep.length.unwrap_or(MAX_MESSAGES);
    }
    // The second message after those of one record falls into the middle of a batch.
    let position = MessagePosition {
        dependency,
        number: messages_per_record + 2,
        load: Load::Steady,
    };
    let held = hold_message_of_batch(harness, position, messages_per_record).await?;
    let has_hit_batch = held.is_some();
    if let Some(message) = held {
        has_hit |= inject(harness, message, position).await?;
        harness.release_all().await?;
    }
    if harness.relays()[dependency].may_miss_writes() {
        let address = harness.plan().dependencies[dependency].name();
        return Err(RoundEnd::not_tested(format!(
            "some pings or polls to {address} are encrypted or binary, so the test recognizes them only by their length, and no fault has hit a write of the same length; if the connection uses TLS, test without it"
        )));
    }
    if !has_hit || !has_hit_batch {
        return Err(missed_dependency(harness, dependency));
    }
    if !is_complete {
        return Err(sweep_was_cut("messages"));
    }
    Ok(())
}

/// The end of a round that has reached [`MAX_MESSAGES`] or [`MAX_SAMPLES`]. `targets` names what its faults hit.
pub(crate) fn sweep_was_cut(targets: &str) -> RoundEnd {
    RoundEnd::not_tested(format!(
        "faults hit only the first {MAX_MESSAGES} {targets} of the first {MAX_SAMPLES} samples; give --feed one small sample of each kind"
    ))
}

/// How long a service may collect records before it writes them as one batch.
pub(crate) fn batch_timeout(harness: &Harness<'_>) -> Duration {
    (3 * harness.profile().commit_interval).max(harness.plan().options.settle)
}

/// Watches the service without any input, once for each test, so that its pings are not counted as messages.
///
/// If encrypted pings to PostgreSQL could hide writes, the service gets another start without TLS.
pub(crate) async fn learn_idle_messages(harness: &mut Harness<'_>) -> Outcome {
    watch_idle_service(harness).await?;
    for (dependency, relay) in harness.relays().to_vec().iter().enumerate() {
        if relay.may_miss_writes()
            && relay.protocol() == Protocol::PostgresWithTls
            && !relay.requires_tls()
        {
            try_without_tls(harness, dependency).await?;
        }
    }
    watch_idle_service(harness).await
}

/// Most clients ask for TLS, and go on without it. One that requires TLS fails to connect, so it gets another start.
pub(crate) async fn try_without_tls(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    let relay = harness.relays()[dependency].clone();
    harness.stop().await?;
    relay.decline_tls();
    record_fault(harness, dependency, DependencyFault::DeclineTls).await?;
    harness.spawn().await?;
    let has_tried = |harness: &Harness<'_>| harness.has_started() || relay.requires_tls();
    harness
        .wait_for("the service to start", Load::Idle, has_tried)
        .await?;
    if !relay.requires_tls() {
        // The service may connect only for its first record.
        harness.feed(Input::Burst)?;
        harness.wait_for_rules_or(|| relay.requires_tls()).await?;
    }
    if relay.requires_tls() {
        harness.redeploy().await?;
    }
    Ok(())
}

async fn watch_idle_service(harness: &mut Harness<'_>) -> Outcome {
    if harness
        .relays()
        .iter()
        .all(DependencyRelay::knows_idle_messages)
    {
        return Ok(());
    }
    harness.wait_for_rules().await?;
    harness.pass_time(Load::Idle, MOMENT).await?;
    for relay in harness.relays() {
        relay.learn_idle_messages();
    }
    harness.pass_time(Load::Idle, IDLE_WATCH).await?;
    harness.release_all().await
}

/// Holds a message in the middle of many records. Returns `None` if too few messages come.
async fn hold_message_of_batch(
    harness: &mut Harness<'_>,
    position: MessagePosition,
    messages_per_record: u32,
) -> Outcome<Option<HeldMessage>> {
    let relay = &harness.relays()[position.dependency];
    let mut held = relay.hold_message(
        HoldTarget::Number(position.number),
        HoldScope::OneConnection,
    );
    // Under load a connection always works on some record, so its pings would count for ever.
    relay.note_record_done();
    harness.feed(Input::Burst)?;
    let within = if messages_per_record > 0 {
        harness.wait_limits().for_step()
    } else {
        batch_timeout(harness)
    };
    harness
        .wait(Load::Steady, within, |_| !held.is_empty())
        .await?;
    held.close();
    Ok(held.try_recv().ok())
}

/// Delivers a message, and holds its response. Returns `None` if no response comes.
///
/// A store counts as tested if it changes meanwhile. The service waits, so only this message can have changed it.
pub(crate) async fn deliver(
    harness: &mut Harness<'_>,
    message: HeldMessage,
    position: MessagePosition,
) -> Option<HeldResponse> {
    let before = list_untested_stores(harness, position).await;
    let response = timeout(RESPONSE_TIMEOUT, message.forward())
        .await
        .ok()?
        .ok()?;
    let after = list_untested_stores(harness, position).await;
    harness.note_tested_stores(|store| {
        before
            .get(store)
            .zip(after.get(store))
            .is_some_and(|(before, after)| before != after)
    });
    Some(response)
}

/// The sorted ids of each untested store that answers in time. Empty if other connections may write meanwhile.
async fn list_untested_stores(
    harness: &Harness<'_>,
    position: MessagePosition,
) -> BTreeMap<Side, Vec<String>> {
    let mut listings = BTreeMap::new();
    if position.load != Load::Idle {
        return listings;
    }
    let limit = harness.plan().options.settle.max(RESPONSE_TIMEOUT);
    for store in &harness.checker().untested_stores {
        if let Ok(Ok(mut ids)) = timeout(limit, harness.environment().list(store)).await {
            ids.sort_unstable();
            listings.insert(store.clone(), ids);
        }
    }
    listings
}

pub(crate) fn missed_dependency(harness: &Harness<'_>, dependency: usize) -> RoundEnd {
    let dependency = &harness.plan().dependencies[dependency];
    let address = dependency.name();
    let mut sides = harness.plan().options.rules.iter().flat_map(Rule::sides);
    let has_the_store = harness.relays().len() == 1 && sides.any(Side::is_store);
    if dependency.compose_service().is_some() && !has_the_store {
        // The user has not said that the service writes there.
        return RoundEnd::untestable(format!("the records caused no request to {address}"));
    }
    RoundEnd::missed(format!(
        "the records caused no request to {address} in time: check --dependency, or raise --timeout"
    ))
}

/// Delays the messages to all dependencies until they are released, so that the service has unfinished work.
pub(crate) async fn hold_all_messages(harness: &Harness<'_>) -> Outcome {
    for (dependency, relay) in harness.relays().iter().enumerate() {
        relay.pause();
        record_fault(harness, dependency, DependencyFault::HoldAll).await?;
    }
    Ok(())
}

/// Adds a fault of the dependency with this index to the recorded traffic.
pub(crate) async fn record_fault(
    harness: &Harness<'_>,
    dependency: usize,
    fault: DependencyFault,
) -> Outcome {
    let port = harness.plan().dependencies[dependency].port;
    harness.record(ServiceFault::Dependency(port, fault)).await
}
