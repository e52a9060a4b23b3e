//! Tests the checker: which scenario detects which planted bug, by which invariant, with which
//! seed.
//!
//! Each row runs one scenario with one bug, as a user would. The scenario must end with exit code 1
//! within a minute and report the invariant that the bug violates. Without a bug, all scenarios
//! must pass.
//!
//! `scenario all` runs each scenario in the same way as a single run with the same seed, so a row
//! also covers `scenario all` if its scenario is part of it. Two bugs are tested with all of
//! `scenario all`.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use chronik_model::Bug;
use chronik_scenarios::Invariant;
use serde_json::Value;

use crate::support::user::{TOO_SLOW, User};

/// A bug, the scenario that must detect it, the violated invariant and the seed.
struct Row(&'static str, &'static str, Invariant, u64);

/// Each bug and each scenario has a row.
#[rustfmt::skip]
const TABLE: [Row; 68] = [
    Row("ack-at-append", "network-partition", Invariant::AckedIsDurable, 1),
    Row("ack-at-append", "chaos", Invariant::AckedIsDurable, 6),
    Row("ack-before-sync", "metadata-persistence", Invariant::AckedIsDurable, 1),
    Row("ack-before-sync", "power-loss", Invariant::AckedIsDurable, 1),
    Row("ack-without-majority", "quorum-loss", Invariant::AckedIsDurable, 1),
    Row("ack-when-deposed", "network-partition", Invariant::AckedIsDurable, 1),
    Row("ack-when-deposed", "pause-leader", Invariant::AckedIsDurable, 1),
    Row("ack-as-follower", "network-partition", Invariant::OneLeaderPerEpoch, 1),
    Row("ack-while-leaving", "graceful-shutdown", Invariant::AckedIsDurable, 1),
    Row("serve-before-own-commit", "leader-failover", Invariant::HighWatermark, 1),
    Row("late-leader", "leader-failover", Invariant::Progress, 1),
    Row("late-leader", "graceful-shutdown", Invariant::Progress, 1),
    Row("late-leader", "rolling-restart", Invariant::Progress, 1),
    Row("late-for-idempotent", "leader-failover", Invariant::Progress, 1),
    Row("ack-as-duplicate", "leader-failover", Invariant::AckedIsDurable, 1),
    Row("plain-batch-stored-twice", "leader-failover", Invariant::NoDuplicate, 1),
    Row("consumers-starve", "leader-failover", Invariant::Progress, 1),
    Row("passive-followers", "clean-startup", Invariant::AckedIsDurable, 1),
    Row("waiting-fetch-keeps-memory", "chaos", Invariant::Progress, 1),
    Row("coordinator-stays-dead", "rolling-restart", Invariant::Progress, 1),
    Row("no-id-after-restart", "node-failure-recovery", Invariant::Expectations, 1),
    Row("id-repeats-after-restart", "node-failure-recovery", Invariant::Expectations, 1),
    Row("unknown-id-after-restart", "node-failure-recovery", Invariant::NoDuplicate, 1),
    Row("new-group-has-offsets", "metadata-persistence", Invariant::Expectations, 1),
    Row("offset-has-future-epoch", "leader-failover", Invariant::Expectations, 1),
    Row("group-takes-no-new-member", "leader-failover", Invariant::Expectations, 1),
    Row("assign-before-release", "chaos", Invariant::ReleaseBeforeAssignment, 1),
    Row("heartbeat-hides-rebalance", "leader-failover", Invariant::Expectations, 1),
    Row("rebalance-never-ends", "leader-failover", Invariant::Expectations, 1),
    Row("brokers-vanish", "leader-failover", Invariant::Progress, 1),
    Row("wrong-port-after-restart", "node-failure-recovery", Invariant::Expectations, 1),
    Row("wrong-port-by-name", "leader-failover", Invariant::Expectations, 1),
    Row("out-of-range-once", "leader-failover", Invariant::Expectations, 1),
    Row("out-of-range-once", "retention", Invariant::AckedIsDurable, 1),
    Row("fetch-past-high-watermark", "network-partition", Invariant::HighWatermark, 1),
    Row("high-watermark-regresses", "node-failure-recovery", Invariant::HighWatermark, 1),
    Row("fetch-skips-a-batch", "topic-replication", Invariant::Order, 1),
    Row("fetch-repeats-a-batch", "topic-replication", Invariant::Order, 1),
    Row("retry-stored-again", "lost-responses", Invariant::NoDuplicate, 1),
    Row("dedupe-lost-on-failover", "leader-failover", Invariant::NoDuplicate, 1),
    Row("offset-off-by-one-after-restart", "metadata-persistence", Invariant::OneOffsetOneValue, 1),
    Row("offset-off-by-one-after-restart", "rolling-restart", Invariant::OneOffsetOneValue, 1),
    Row("last-record-dropped", "topic-replication", Invariant::AckedIsDurable, 1),
    Row("value-corrupted", "topic-replication", Invariant::NoPhantomRecords, 1),
    Row("wrong-partition", "leader-failover", Invariant::NoPhantomRecords, 1),
    Row("replica-diverges", "topic-replication", Invariant::ReplicasConverge, 1),
    Row("group-offset-rewinds", "metadata-persistence", Invariant::CommittedOffsets, 1),
    Row("coordinator-with-old-metadata", "chaos", Invariant::Expectations, 1),
    Row("old-acls-applied", "chaos", Invariant::Expectations, 1),
    Row("topic-lost-on-restart", "metadata-persistence", Invariant::MetadataAgrees, 1),
    Row("epoch-stays", "leader-failover", Invariant::OneLeaderPerEpoch, 1),
    Row("metadata-disagrees", "clean-startup", Invariant::MetadataAgrees, 1),
    Row("search-ends-early", "search-after-failover", Invariant::SearchFollowsLog, 1),
    Row("vote-after-disk-loss", "disk-loss", Invariant::OneOffsetOneValue, 1),
    Row("damage-ignored", "disk-damage", Invariant::Expectations, 1),
    Row("ack-when-full", "disk-full", Invariant::AckedIsDurable, 1),
    Row("retention-too-early", "retention", Invariant::AckedIsDurable, 1),
    Row("returning-replica-votes", "reassignment", Invariant::OneOffsetOneValue, 1),
    Row("cancelled-move-loses-voters", "reassignment", Invariant::Expectations, 1),
    Row("marker-for-deleted-partition", "chaos", Invariant::Expectations, 1),
    Row("deposed-leader-lists-offsets", "network-partition", Invariant::HighWatermark, 1),
    Row("open-transaction-forgotten", "transactions", Invariant::ReadCommitted, 1),
    Row("last-stable-offset-ignored", "transactions", Invariant::ReadCommitted, 1),
    Row("torn-read", "transactions", Invariant::Order, 1),
    Row("fenced-producer-accepted", "transactions", Invariant::FencedProducers, 1),
    Row("fenced-producer-accepted", "late-commit", Invariant::FencedProducers, 1),
    Row("offset-off-by-one-after-restart", "unclean-election", Invariant::OneOffsetOneValue, 1),
    Row("fenced-member-accepted", "chaos", Invariant::Expectations, 1),
];

/// Bugs that are tested with all of `scenario all`. Only its last scenarios detect them.
const THROUGH_ALL: [&str; 2] = ["group-offset-rewinds", "fetch-past-high-watermark"];

/// Bugs that give one term two leaders, or a new leader a log without some committed entries. openraft's own assertions may
/// notice that too, and then end the node.
const BREAKS_RAFT: [&str; 3] = [
    "ack-before-sync",
    "vote-after-disk-loss",
    "returning-replica-votes",
];

/// How often a row runs at most, if each run ends with [`Miss::NodeDied`] or [`Miss::NoVerdict`].
const MAX_RUNS: usize = 5;

/// Time limit of a row.
const WITHIN: Duration = Duration::from_mins(1);
/// Number of scenarios that run at the same time.
const SIDE_BY_SIDE: usize = 2;

/// Only one test of this file runs at a time, because scenarios miss their time limits on a busy
/// machine.
static TURN: Mutex<()> = Mutex::new(());

fn in_turn<T>(work: impl FnOnce() -> T) -> T {
    // A poisoned lock is accepted: a failed test leaves no state behind.
    let turn = TURN.lock();
    let done = work();
    drop(turn);
    done
}

/// The invariants that scenarios report as violated.
fn broken(envelope: &Value) -> BTreeSet<&str> {
    envelope["data"]["scenarios"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|one| one["anomalies"].as_array())
        .flatten()
        .filter_map(|violation| violation["invariant"].as_str())
        .collect()
}

/// How one run of a row has differed from the table.
#[derive(Debug)]
#[expect(dead_code, reason = "a failed test prints the descriptions")]
enum Miss {
    /// An assertion of openraft has ended a node. The verdict is FAIL, but the scenario has waited for that node in vain,
    /// and has not read its replicas, which some invariants need.
    NodeDied(String),
    /// The verdict is UNKNOWN, because the waits for a core can explain the delay that the bug has caused. On two cores,
    /// the scenario's own load is enough for that.
    NoVerdict(String),
    /// The scenario has found the bug, but not within the time limit.
    Late(String),
    Wrong(String),
}

/// Runs a row and describes the result. It is an error if the result differs from the table.
fn caught(row: &Row) -> Result<String, Miss> {
    let mut runs = 0;
    loop {
        runs += 1;
        match run_once(row) {
            Err(Miss::NodeDied(_) | Miss::NoVerdict(_)) if runs < MAX_RUNS => {}
            result => return result,
        }
    }
}

fn run_once(Row(bug, scenario, invariant, seed): &Row) -> Result<String, Miss> {
    let set = format!("bug={bug}");
    let seed = seed.to_string();
    let began = Instant::now();
    let mut words = vec!["scenario", scenario, "--seed", &seed, "--set", &set];
    if *scenario == "chaos" {
        words.extend(["--for", "10s"]);
    }
    let user = User::new();
    let (code, envelope) = user.json(&words);
    let took = began.elapsed();
    let panics = user.take_panics();
    let is_expected = |panic: &str| BREAKS_RAFT.contains(bug) && panic.contains("/openraft-");
    assert!(
        panics.lines().all(is_expected),
        "{bug} in {scenario}: {panics}"
    );
    let broken = broken(&envelope);
    let seconds = took.as_secs_f64();
    let line = format!("{bug} in {scenario}: exit {code} after {seconds:.1} s, {broken:?}");
    let told = envelope["error"]["code"] == "SCENARIO_FAILED";
    let has_failed = code == 1 && told;
    let is_found = has_failed && broken.contains(invariant.name());
    if is_found && took < WITHIN {
        return Ok(line);
    }
    let line = format!("{line}, where {invariant:?} was expected within {WITHIN:?}");
    if has_failed && !panics.is_empty() {
        return Err(Miss::NodeDied(line));
    }
    if code == 7 && envelope.to_string().contains(TOO_SLOW) {
        return Err(Miss::NoVerdict(line));
    }
    if is_found {
        return Err(Miss::Late(line));
    }
    Err(Miss::Wrong(line))
}

fn run_all(rows: &[Row]) -> Vec<Result<String, Miss>> {
    // `chaos` fills two cores. Beside another scenario it would violate `progress` with or without a bug.
    let (mut alone, light): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.1 == "chaos");
    let mut results = Vec::new();
    for (row, result) in run_side_by_side(light) {
        match result {
            // The load of the other scenario can explain a delay. The row must meet the limit when it runs alone.
            Err(Miss::NoVerdict(_) | Miss::Late(_)) => alone.push(row),
            judged => results.push(judged),
        }
    }
    results.extend(alone.into_iter().map(caught));
    results
}

fn run_side_by_side(rows: Vec<&Row>) -> Vec<(&Row, Result<String, Miss>)> {
    let waiting = Mutex::new(rows.into_iter());
    let next = || waiting.lock().unwrap().next();
    let work = || {
        std::iter::from_fn(next)
            .map(|row| (row, caught(row)))
            .collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..SIDE_BY_SIDE).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap())
            .collect()
    })
}

fn listed() -> BTreeSet<String> {
    let listed = User::new().data(&["scenario", "--list"]);
    listed
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn each_planted_bug_makes_a_scenario_report_the_expected_violation() {
    let results = in_turn(|| run_all(&TABLE));
    let failed = results.iter().any(Result::is_err);
    assert!(!failed, "{results:#?}");
}

#[test]
fn all_scenarios_pass_when_no_planted_bug_is_enabled() {
    let names = listed();
    let mut words = vec!["scenario", "--seed", "1"];
    words.extend(names.iter().map(String::as_str));
    let (code, envelope) = in_turn(|| User::new().json(&words));
    assert_eq!(broken(&envelope), BTreeSet::new(), "{envelope:#}");
    assert_eq!(code, 0, "{envelope:#}");
}

#[test]
fn running_all_scenarios_detects_a_deliberately_planted_broker_bug() {
    for bug in THROUGH_ALL {
        let set = format!("bug={bug}");
        let words = ["scenario", "all", "--seed", "1", "--set", &set];
        let (code, envelope) = in_turn(|| User::new().json(&words));
        assert_eq!(code, 1, "{bug}: {envelope:#}");
        let row = TABLE.iter().find(|row| row.0 == bug).unwrap();
        let broken = broken(&envelope);
        assert!(broken.contains(row.2.name()), "{bug}: {broken:?}");
    }
}

#[test]
fn a_scenario_still_injects_its_fault_after_an_earlier_check_has_failed() {
    let set = "bug=passive-followers";
    let output = in_turn(|| User::new().run(&["scenario", "leader-failover", "--set", set]));
    let summary = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{summary}");
    for failure in ["replicas return the record", "no node reports a new leader"] {
        assert!(summary.contains(failure), "{summary}");
    }
    assert!(!summary.contains("no fault was injected"), "{summary}");
}

#[test]
fn the_planted_bug_test_table_lists_every_bug_and_every_scenario() {
    let bugs: BTreeSet<String> = TABLE.iter().map(|row| row.0.to_owned()).collect();
    assert_eq!(bugs, BTreeSet::from_iter(Bug::names()));
    let scenarios: BTreeSet<String> = TABLE.iter().map(|row| row.1.to_owned()).collect();
    assert_eq!(scenarios, listed());
}
