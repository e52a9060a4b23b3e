//! Tests of the report's directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use chronik_model::NodeId;
use chronik_report::Conclusion;

use super::*;

/// The files of a cluster after a run: a log and a data directory.
fn leftovers(dir: &std::path::Path) -> NodeFiles {
    let data = dir.join("data-1");
    fs::create_dir_all(data.join("wal")).unwrap();
    fs::write(data.join("wal/0.log"), "bytes").unwrap();
    fs::write(dir.join("node.log"), "ready").unwrap();
    NodeFiles {
        logs: vec![
            (NodeId(1), dir.join("node.log")),
            (NodeId(2), dir.join("missing.log")),
        ],
        data: vec![(NodeId(1), data)],
    }
}

#[test]
fn the_report_directory_contains_html_json_and_junit_reports_the_history_and_node_logs() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("report");
    let mut scenario = samples::checked(SampleRun::good(), Conclusion::Fail);
    let node_files = leftovers(temporary.path());
    create_history(&dir, "leader-failover", 1).unwrap();
    save_node_files(&dir, 1, &mut scenario.runs[0], &node_files).unwrap();
    let report = samples::report(vec![scenario]);
    write(&dir, &report).unwrap();
    write(&dir, &report).unwrap();
    let run = dir.join("leader-failover/run-1");
    for file in ["logs/node-1.log", "history.jsonl", "data/node-1/wal/0.log"] {
        assert!(run.join(file).is_file(), "{file}");
    }
    assert!(!run.join("logs/node-2.log").exists());
    let mut names: Vec<_> = fs::read_dir(&dir)
        .unwrap()
        .map(|one| one.unwrap().file_name())
        .collect();
    names.sort();
    assert_eq!(
        names,
        [
            "history.jsonl",
            "junit.xml",
            "leader-failover",
            "report.html",
            "report.json"
        ]
    );
    let mode = |path: &std::path::Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&dir), mode(&dir.join("report.html"))), (0o700, 0o600));
    let reported: serde_json::Value =
        serde_json::from_slice(&fs::read(dir.join("report.json")).unwrap()).unwrap();
    assert_eq!(reported["scenarios"][0]["report"], run.to_str().unwrap());

    let saved = dir.join("saved.jsonl");
    fs::rename(dir.join("history.jsonl"), &saved).unwrap();
    fs::write(&saved, "old").unwrap();
    create_history(&dir, "leader-failover", 1).unwrap();
    assert_eq!(fs::read_to_string(saved).unwrap(), "old");
    assert!(
        !run.join("data").exists(),
        "the next command keeps old data"
    );
}

#[test]
fn the_report_of_a_passed_run_keeps_node_logs_but_no_data_directories() {
    let temporary = tempfile::tempdir().unwrap();
    let mut scenario = samples::checked(SampleRun::good(), Conclusion::Pass);
    let node_files = leftovers(temporary.path());
    save_node_files(temporary.path(), 1, &mut scenario.runs[0], &node_files).unwrap();
    let kept = scenario.output_dir().unwrap();
    assert!(kept.join("logs/node-1.log").is_file() && !kept.join("data").exists());
}

#[test]
fn the_error_for_a_node_log_that_cannot_be_copied_names_the_file() {
    let temporary = tempfile::tempdir().unwrap();
    let mut scenario = samples::checked(SampleRun::good(), Conclusion::Pass);
    let node_files = leftovers(temporary.path());
    let in_the_way = "leader-failover/run-1/logs/node-1.log";
    fs::create_dir_all(temporary.path().join(in_the_way)).unwrap();
    let refused =
        save_node_files(temporary.path(), 1, &mut scenario.runs[0], &node_files).unwrap_err();
    assert!(refused.to_string().contains("node.log"), "{refused}");
}
