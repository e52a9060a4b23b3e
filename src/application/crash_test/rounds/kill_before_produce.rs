//! `kill-before-produce`: holds outputs, gives the service time to commit their inputs, and kills it.
//!
//! A service may wait for some of its outputs and not for others, so the round holds them in four ways.

use std::collections::BTreeSet;

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::requests::{hit_request, hold_write_to, used_leaders};
use super::shared::{ATTEMPTS, for_each_output};
use crate::crash_test::error::{Outcome, end_with, status_so_far};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{AUTO_COMMIT, MOMENT, SHORT_COMMIT_INTERVAL};
use crate::finding::FindingKind;

/// The single requests that are held for any service, and for one whose traffic has shown an early commit.
const MIN_HOLDS: usize = 16;
const MAX_HOLDS: usize = 200;
/// The records that wait for a fast and for a slow service.
const BACKLOG: u64 = 200;
const SLOW_BACKLOG: u64 = 12;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    hold_and_kill(harness, ClientEffect::HoldRequests(FaultApi::Produce)).await?;
    // The catch-up may reveal rare output topics. Batches from before the restart do not count, because the hold may
    // have caused dead letters.
    let restarted = harness.environment().traffic().await?.now;
    harness.catch_up().await?;
    harness.note_new_output_topics(restarted, None);
    let each_topic = status_so_far(hold_each_topic(harness).await)?;
    hold_each_leader(harness).await?;
    if harness.has_regular_step(FaultApi::Produce) {
        hold_each_request(harness).await?;
    }
    end_with(each_topic)
}

async fn hold_and_kill(harness: &mut Harness<'_>, hold: ClientEffect) -> Outcome {
    hit_request(harness, FaultApi::Produce, hold).await?;
    // A service that commits by hand may have left auto commit on, too.
    let until_commit = harness.profile().time_to_commit().max(AUTO_COMMIT + MOMENT);
    harness.pass_time(Load::Steady, until_commit).await?;
    harness.kill_and_restart().await
}

/// While all outputs are held, a service that waits for its first topic never gets to the next one.
async fn hold_each_topic(harness: &mut Harness<'_>) -> Outcome {
    let batches = &harness.checker().recording.traffic.batches;
    let written: BTreeSet<_> = batches.iter().map(|batch| &batch.partition.topic).collect();
    if written.len() < 2 || harness.profile().output_topics.is_empty() {
        return Ok(());
    }
    for_each_output(harness, async |harness, topic| {
        let topic = topic.expect("the service has an output topic");
        hold_and_kill(harness, ClientEffect::HoldWrites(topic.into())).await
    })
    .await
}

/// Holds the outputs for one leader, so that later outputs overtake them. The service may happen to wait for just that
/// leader, so each has its turn, unless commits are too rare for that.
async fn hold_each_leader(harness: &mut Harness<'_>) -> Outcome {
    let leaders =
        BTreeSet::from_iter(used_leaders(harness, harness.checker().main_output()).await?);
    if leaders.len() < 2 {
        return Ok(());
    }
    let turns = if harness.profile().commit_interval < SHORT_COMMIT_INTERVAL {
        ATTEMPTS
    } else {
        1
    };
    for leader in leaders.into_iter().take(turns) {
        hold_write_to(harness, leader).await?;
        harness
            .pass_time(Load::Steady, harness.profile().time_to_commit())
            .await?;
        harness.kill_and_restart().await?;
    }
    Ok(())
}

/// An asynchronous commit without offsets can cover the next batch, but only if that is waiting already. So the service
/// gets a backlog, and its produce requests pass one at a time, until a commit has overtaken one.
async fn hold_each_request(harness: &mut Harness<'_>) -> Outcome {
    let profile = harness.profile();
    if !harness.has_step(FaultApi::OffsetCommit) || profile.commit_interval > SHORT_COMMIT_INTERVAL
    {
        return Ok(());
    }
    let backlog = if profile.time_per_record.is_zero() {
        BACKLOG
    } else {
        SLOW_BACKLOG
    };
    let effects = [ClientEffect::HoldResponses, ClientEffect::HoldRequests];
    let mut previous = None;
    for (count, effect) in effects.iter().cycle().take(MAX_HOLDS).enumerate() {
        let report = harness.check().await?;
        if previous.is_some() && report.has(FindingKind::MissingOutput) {
            return harness.kill_and_restart().await;
        }
        if count >= MIN_HOLDS && !harness.checker().has_seen_early_commit {
            break;
        }
        let hold = harness.hold(effect(FaultApi::Produce)).await?;
        if let Some(previous) = previous.replace(hold) {
            harness.release(previous).await?;
        }
        let waiting = report.rules.iter().map(|rule| rule.keys - rule.done).max();
        harness.feed(Input::Records(backlog.saturating_sub(waiting.unwrap_or(0))))?;
        let is_hit = |harness: &Harness<'_>| harness.activity().last_hit == Some(hold);
        harness.wait(Load::Idle, MOMENT, is_hit).await?;
    }
    Ok(())
}
