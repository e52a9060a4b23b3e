//! The histories of passing runs. They are recorded once, and stay in the target directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use assert_cmd::cargo::cargo_bin_cmd;
use chronik_scenarios::history::{History, read_history};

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

static HISTORIES: LazyLock<BTreeMap<&str, History>> = LazyLock::new(|| {
    let histories = SCENARIOS.map(|scenario| {
        if repeated_seed().is_none() {
            record(scenario);
        }
        let file = File::open(directory(scenario).join("history.jsonl"));
        let history = read_history(file.expect("an earlier test has recorded the run"));
        (scenario, history.expect("the history is valid"))
    });
    histories.into()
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

fn directory(scenario: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("verdict")
        .join(scenario)
}

fn record(scenario: &str) {
    let (report, home) = (
        directory(scenario),
        tempfile::tempdir().expect("there is space"),
    );
    // It does not exist the first time.
    drop(fs::remove_dir_all(&report));
    let mut command = cargo_bin_cmd!("chronik-dev");
    for variable in ["XDG_DATA_HOME", "XDG_RUNTIME_DIR", "TMPDIR"] {
        command.env(variable, home.path());
    }
    command.args(["scenario", scenario, "--report"]).arg(report);
    if scenario == "chaos" {
        command.args(["--for", "8s"]);
    }
    let output = command.output().expect("the program starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}
