//! Tests that the printed summary has the lines of the report that this project comes from.

use std::time::Duration;

use super::*;
use crate::checker::check_history;
use crate::checker::tests::history_builder::HistoryBuilder;
use crate::history::{DelaySource, EndReason, Event, Expectation, MachineDelay, Micros};
use crate::metrics::measure;
use chronik_report::Conclusion;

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
    let labels: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.strip_prefix("[METRIC] ")?.split_once(':'))
        .map(|(label, _)| label)
        .collect();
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
        "Clean Startup (Ready in 0.21s, 3/3 nodes healthy, no acked record lost)",
        "Node Failure Recovery (Node rejoined in 0.13s, no acked record lost)",
        "Leader Failover (Failover in 0.04s, no acked record lost)",
        "Graceful Shutdown (2 nodes remain healthy, no acked record lost)",
        "Metadata Persistence (no acked record lost)",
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

#[test]
fn the_summary_of_a_passed_scenario_has_record_counts_only_in_metric_lines() {
    let lines = lines(&["leader-failover"]);
    let mut with_count = lines.iter().filter(|line| line.contains("14640"));
    assert!(
        with_count.all(|line| line.starts_with("[METRIC]")),
        "{lines:#?}"
    );
}

fn rendered(show: impl Fn(&Span) -> String) -> String {
    let lines = crate::report::summary(&samples::one_of_each());
    let lines: Vec<String> = lines
        .iter()
        .map(|line| line.0.iter().map(&show).collect())
        .collect();
    lines.join("\n")
}

#[test]
fn the_plain_summary_matches_its_snapshot() {
    insta::assert_snapshot!(rendered(|span| span.text.clone()));
}

#[test]
fn the_styles_of_the_summary_match_their_snapshot() {
    insta::assert_snapshot!(rendered(|span| match span.style {
        SpanStyle::Plain => span.text.clone(),
        style => format!("«{style:?}: {}»", span.text),
    }));
}

#[test]
fn the_most_severe_scenario_result_decides_the_report() {
    let mut report = samples::one_of_each();
    for conclusion in [
        Conclusion::Interrupted,
        Conclusion::Fail,
        Conclusion::Unknown,
    ] {
        assert_eq!(report.conclusion(), conclusion);
        report
            .scenarios
            .retain(|scenario| scenario.conclusion() != conclusion);
        report.interrupted = false;
    }
    assert_eq!(report.conclusion(), Conclusion::Pass);
}

#[test]
fn a_defect_that_needs_no_fault_is_described_once_and_after_what_ended_a_run() {
    let missed = |at, what| Expectation {
        began: Some(Micros(0)),
        ..Expectation::broken(Micros(at), what, format!("status {at}"))
    };
    let run = |ending| {
        let history = HistoryBuilder::new()
            .event(missed(1, "replicas serve").into())
            .event(missed(2, ending).into())
            .ended(EndReason::GaveUp);
        let report = RunReport::new(
            &history,
            check_history(&history),
            measure(&history),
            Duration::ZERO,
        );
        ScenarioReport::new("sample", vec![report])
    };
    let report = samples::report(vec![run("a leader is elected"), run("a node catches up")]);
    let text: String = summary(&report)
        .into_iter()
        .flat_map(|line| line.0)
        .map(|span| span.text)
        .collect();
    assert_eq!(
        text.matches("replicas serve: status 1").count(),
        1,
        "{text}"
    );
    assert!(
        text.contains("(expected that a leader is elected"),
        "{text}"
    );
    assert!(text.contains("(expected that a node catches up"), "{text}");
}

#[test]
fn a_failed_run_begins_with_its_loss_and_names_the_ending_that_the_machine_explains() {
    let ending = Expectation {
        began: Some(Micros(100)),
        ..Expectation::broken(Micros(800_000), "a leader is elected", "none is".into())
    };
    let starved = MachineDelay {
        at: Micros(800_000),
        of: DelaySource::RunQueue,
        length: Micros(800_000),
    };
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .copies(&[])
        .event(Expectation::broken(Micros(1), "responses fit", "one did not".into()).into())
        .event(ending.into())
        .event(Event::MachineDelay(starved))
        .ended(EndReason::GaveUp);
    let run = RunReport::new(
        &history,
        check_history(&history),
        measure(&history),
        Duration::ZERO,
    );
    let report = samples::report(vec![ScenarioReport::new("sample", vec![run])]);
    let text: String = summary(&report)
        .into_iter()
        .flat_map(|line| line.0)
        .map(|span| span.text)
        .collect();
    assert!(
        text.contains("Sample (violates 'acked is durable': "),
        "{text}"
    );
    assert!(
        text.contains("may explain: expected that a leader is elected"),
        "{text}"
    );
}
