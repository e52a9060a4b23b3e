//! Tests that the printed summary has the lines of the report that this project comes from.

use super::*;

fn lines(scenarios: &[&'static str]) -> Vec<String> {
    let run = |scenario| {
        samples::scenario(&[SampleRun {
            scenario,
            ..SampleRun::good()
        }])
    };
    let report = samples::report(scenarios.iter().copied().map(run).collect());
    let text = |line: Line| line.0.into_iter().map(|span| span.text).collect();
    summary(&report).into_iter().map(text).collect()
}

const ORIGINAL: [&str; 6] = [
    "clean-startup",
    "topic-replication",
    "node-failure-recovery",
    "leader-failover",
    "graceful-shutdown",
    "metadata-persistence",
];

#[test]
fn the_scenario_summary_prints_its_metrics_in_a_fixed_order() {
    let lines = lines(&ORIGINAL);
    let metrics = lines
        .iter()
        .filter_map(|line| line.strip_prefix("[METRIC] ")?.split_once(':'));
    let labels: Vec<&str> = metrics.map(|(label, _)| label).collect();
    let expected = [
        "Cluster Formation Time",
        "Leader Election Time",
        "Node Rejoin Time",
        "Leader Failover Time",
        "Graceful Shutdown Time",
        "Handover Gap",
        "Longest Gap",
        "Messages Replicated",
        "Messages Recovered",
        "Metadata Topics Count",
        "Messages Consumed",
    ];
    assert_eq!(labels, expected);
    let end = [
        "Overall Result: 6/6 scenarios passed",
        "",
        "✅ ALL TESTS PASSED!",
    ];
    assert_eq!(lines[lines.len() - 3..], end);
}

#[test]
fn each_summary_line_begins_with_the_main_metric_of_its_scenario() {
    let text = lines(&ORIGINAL).join("\n");
    for start in [
        "Clean Startup (0.21s formation, 3/3 nodes healthy, ",
        "Node Failure Recovery (Node rejoined in 0.13s, ",
        "Leader Failover (Failover in 0.04s, 14640 messages recovered, ",
        "Graceful Shutdown (2 nodes remain healthy, ",
        "Metadata Persistence (1 topic, 14640 messages recovered, ",
    ] {
        assert!(text.contains(start), "{start} is not in {text}");
    }
}

#[test]
fn the_summary_does_not_sum_record_counts_across_scenarios() {
    let lines = lines(&ORIGINAL);
    for metric in ["Replicated", "Recovered"] {
        let line = format!("[METRIC] Messages {metric}: 14640");
        assert!(lines.contains(&line), "{lines:#?}");
    }
}
