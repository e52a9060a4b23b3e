//! Passing runs that several tests read. Each is recorded once, by the first test that needs it, and its report stays in
//! the target directory. The caller must hold [`TURN`](crate::TURN).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use chronik_scenarios::history::{History, read_history};
use serde_json::Value;

use crate::support::user::User;

/// Together these have every workload and every kind of event.
pub(crate) const SCENARIOS: [&str; 9] = [
    "clean-startup",
    "leader-failover",
    "network-partition",
    "metadata-persistence",
    "quorum-loss",
    "search-after-failover",
    "transactions",
    "retention",
    "chaos",
];

/// The JSON of each scenario of `scenario all`, on nodes with one thread.
pub(crate) static ALL: LazyLock<Vec<Value>> = LazyLock::new(|| record("all", &["all"]));
/// The same for `scenario chaos`.
pub(crate) static CHAOS: LazyLock<Vec<Value>> =
    LazyLock::new(|| record("chaos", &["chaos", "--for=8s"]));

static HISTORIES: LazyLock<BTreeMap<&str, History>> = LazyLock::new(|| {
    if repeated_seed().is_none() {
        let is_recorded = |name: &&str| ALL.iter().chain(&*CHAOS).any(|run| run["name"] == *name);
        let others: Vec<&str> = SCENARIOS
            .into_iter()
            .filter(|name| !is_recorded(name))
            .collect();
        record("others", &others);
    }
    SCENARIOS.map(|scenario| (scenario, read(scenario))).into()
});

pub(crate) fn history(scenario: &str) -> History {
    HISTORIES[scenario].clone()
}

/// The value of `VERDICT_SEED`. With it, the tests use the histories of their last run again.
#[expect(clippy::disallowed_methods, reason = "the variable repeats a test")]
pub(crate) fn repeated_seed() -> Option<u64> {
    let seed = std::env::var("VERDICT_SEED").ok()?;
    Some(seed.parse().expect("VERDICT_SEED is a number"))
}

/// Runs scenarios that must pass. Returns the JSON of each.
pub(crate) fn passing(user: &User, words: &[&str]) -> Vec<Value> {
    let data = user.data(&[&["scenario"], words].concat());
    let left = fs::read_dir(user.path("tmp")).unwrap();
    assert_eq!(left.count(), 0, "the cluster is removed");
    data["scenarios"].as_array().unwrap().clone()
}

fn directory(report: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("recorded")
        .join(report)
}

fn record(report: &str, words: &[&str]) -> Vec<Value> {
    let directory = directory(report);
    // It does not exist the first time.
    drop(fs::remove_dir_all(&directory));
    let options = [
        "--nodes=3",
        "--set=node.threads=1",
        "--report",
        directory.to_str().unwrap(),
    ];
    passing(&User::new(), &[words, &options].concat())
}

fn read(scenario: &str) -> History {
    let file = ["all", "chaos", "others"].into_iter().find_map(|report| {
        File::open(directory(report).join(scenario).join("run-1/history.jsonl")).ok()
    });
    read_history(file.expect("an earlier test has recorded the run")).expect("the history is valid")
}
