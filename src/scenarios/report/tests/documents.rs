//! Tests of the JSON, JUnit and HTML documents.

use super::wellformed::{assert_balanced, tags};
use super::*;
use crate::history::{ClientId, ProduceOutcome};
use crate::metrics::measure;
use crate::report::timeline_data::TimelineData;
use chronik_report::Conclusion;

#[test]
fn a_run_with_lost_records_is_reported_as_failed() {
    assert_eq!(SampleRun::good().run().conclusion, Conclusion::Pass);
    let lossy = SampleRun::lossy().run();
    assert_eq!(lossy.conclusion, Conclusion::Fail);
    assert_eq!(lossy.check.counts.lost, Some(14));
}

#[test]
fn json_data_matches_its_snapshot() {
    let mut data = json_summary(&samples::one_of_each());
    for scenario in data["scenarios"].as_array_mut().unwrap() {
        *scenario.get_mut("anomalies").unwrap() = "[anomalies]".into();
    }
    insta::assert_json_snapshot!(data);
}

#[test]
fn the_summary_lists_a_skipped_scenario_with_the_reason_for_skipping_it() {
    let mut report = samples::report(vec![samples::scenario(&[SampleRun::good()])]);
    let text = |report: &Report| {
        summary(report)
            .into_iter()
            .flat_map(|line| line.0)
            .map(|span| span.text)
            .collect::<String>()
    };
    assert!(text(&report).contains("ALL TESTS PASSED!"));
    report.skipped.push(SkippedScenario {
        name: "chaos",
        why: "it needs a new cluster",
    });
    let text = text(&report);
    assert!(text.contains("NOT RUN - Chaos (it needs a new cluster)"));
    assert!(text.ends_with("1 SCENARIO PASSED, 1 NOT RUN"), "{text}");
    assert_eq!(json_summary(&report)["skipped"][0]["name"], "chaos");
}

#[test]
fn the_json_report_gives_the_cause_start_and_end_of_a_measured_failover() {
    let full = full_report(&samples::report(vec![samples::scenario(&[
        SampleRun::good(),
    ])]));
    let failover = &full["scenarios"][0]["runs"][0]["metrics"]["failover_ms"];
    assert_eq!(failover["what"], "kill node-1, e2e-failover-0");
    let number = |key: &str| failover[key].as_f64().unwrap();
    assert!((number("to_ms") - number("from_ms") - number("ms")).abs() < 1e-6);
    assert_eq!(
        full["scenarios"][0]["metrics"]["failover_ms"],
        failover["ms"]
    );
    assert_eq!(full["schema_version"], 1);
}

#[test]
fn the_json_report_has_null_for_values_that_were_not_measured() {
    let data = json_summary(&samples::report(vec![samples::checked(
        SampleRun::interrupted(),
        Conclusion::Unknown,
    )]));
    let scenario = &data["scenarios"][0];
    assert_eq!(data["verdict"], "interrupted");
    assert!(scenario["metrics"]["messages_recovered"].is_null());
    assert!(scenario["counts"]["lost"].is_null());
    assert_eq!(scenario["counts"]["acked"], 14_640);
}

#[test]
fn junit_xml_matches_its_snapshot() {
    let report = samples::report(vec![
        samples::checked(SampleRun::good(), Conclusion::Fail),
        samples::checked(SampleRun::interrupted(), Conclusion::Unknown),
    ]);
    let text = junit(&report);
    assert_balanced(&text);
    insta::assert_snapshot!(text);
}

#[test]
fn html_and_junit_reports_escape_markup_in_topic_names() {
    let report = samples::report(vec![samples::scenario(&[SampleRun::hostile()])]);
    for text in [html(&report), junit(&report)] {
        assert_balanced(&text);
        assert!(
            !text.contains("<script>alert"),
            "no script from a topic's name"
        );
        assert!(!text.contains("<img"), "no element from a topic's name");
        assert!(text.contains("&lt;script&gt;alert(1)&lt;/script&gt;&amp;amp;"));
    }
    for text in [html(&report), junit(&report)] {
        assert!(!text.contains(['\u{1b}', '\u{0}']), "no control characters");
    }
    for line in summary(&report) {
        let control = |span: &Span| span.text.contains(char::is_control);
        assert!(!line.0.iter().any(control), "{line:?}");
    }
    assert!(html(&report).contains("data-acks"), "{HOSTILE}");
}

#[test]
fn the_html_report_loads_no_external_resources() {
    let page = html(&samples::one_of_each());
    assert_balanced(&page);
    for foreign in ["http://", "https://", "//cdn", "url(", "@import", "<link"] {
        assert!(!page.contains(foreign), "{foreign}");
    }
    assert!(page.contains("default-src 'none'"));
    let links = tags(&page).into_iter().filter(|tag| tag.contains("href="));
    let sources = tags(&page).into_iter().filter(|tag| tag.contains("src="));
    assert_eq!(sources.count(), 0);
    assert!(links.into_iter().all(|tag| tag.contains("href=\"#")));
}

#[test]
fn the_html_report_contains_a_text_label_for_each_kind_of_verdict() {
    let page = html(&samples::one_of_each());
    for word in ["PASS", "FAIL", "UNKNOWN", "INTERRUPTED", "Not measured"] {
        assert!(page.contains(word), "{word}");
    }
}

#[test]
fn the_html_report_shows_at_most_twelve_runs_of_a_scenario() {
    let mut scenario = samples::checked(SampleRun::good(), Conclusion::Pass);
    let run = scenario.runs[0].clone();
    scenario.runs = vec![run; 40];
    let page = html(&samples::report(vec![scenario]));
    assert_eq!(page.matches("<details class=\"run\"").count(), 12);
    assert!(page.contains("28 more runs are not shown"));
}

#[test]
fn a_report_without_any_scenario_runs_is_unknown() {
    let empty = samples::report(Vec::new());
    assert_eq!(empty.conclusion(), Conclusion::Unknown);
    assert_balanced(&html(&empty));
    assert_balanced(&junit(&empty));
}

#[test]
fn the_html_report_has_the_reason_for_a_failure_before_all_figures() {
    let good = samples::scenario(&[SampleRun::good()]);
    let lossy = samples::scenario(&[SampleRun::lossy()]);
    assert!(!html(&samples::report(vec![good.clone()])).contains("class=\"reasons"));
    for scenarios in [vec![lossy.clone()], vec![good, lossy]] {
        let page = html(&samples::report(scenarios));
        let reason = page.find("class=\"reasons fail").unwrap();
        assert!(reason < page.find("class=\"tiles").unwrap());
        assert!(reason < page.find("<table").unwrap());
    }
}

#[test]
fn the_html_report_opens_with_what_happened_and_the_timeline() {
    let page = |run| html(&samples::report(vec![samples::scenario(&[run])]));
    let all_kept = "every replica had all 14\u{202f}640 acknowledged records.";
    let good = page(SampleRun::good());
    let in_order = [
        "the scenario killed node-1.",
        all_kept,
        "<svg",
        "class=\"tiles",
    ]
    .map(|text| good.find(text).expect(text));
    assert!(in_order.is_sorted(), "{in_order:?}");
    let lossy = page(SampleRun::lossy());
    assert!(lossy.contains("At the end, 14 of the"));
    assert!(!lossy.contains("every replica had all"));
}

#[test]
fn the_chart_omits_the_refusals_of_a_producer_that_stays_with_a_follower() {
    let not_acked = |client, code| {
        let mut history = SampleRun::good().history();
        let metrics = measure(&history);
        history.attempts.truncate(1);
        history.attempts[0].client = ClientId(client);
        history.attempts[0].outcome = ProduceOutcome::Failed { code };
        let load = TimelineData::from_history(&history, &metrics).load;
        load.missed.iter().sum::<u32>()
    };
    assert_eq!(not_acked(99, 6), 0);
    assert_eq!(not_acked(99, 19), 2, "another error");
    assert_eq!(not_acked(1, 6), 2, "a producer that seeks the leader");
}
