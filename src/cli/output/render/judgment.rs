//! Formats the result of a check: headline, table of invariants, record counts and violations.
//!
//! A history file can come from anybody, so control characters in its texts are escaped.

use chronik_report::Conclusion;
use chronik_scenarios::Invariant;
use chronik_scenarios::checker::{
    CheckReport, Counts, InvariantReport, InvariantResult, Violation,
};
use chronik_scenarios::history::Header;
use chronik_supervisor::escape;

use super::explanation::explanation_lines;
use super::{Style, Table};

/// Number of violations per invariant that are explained. The JSON output explains all listed
/// violations.
const EXPLAINED: usize = 1;

/// Formats a check report for the terminal: headline, table of invariants, counts and any violations.
pub(crate) fn format_report(header: &Header, report: &CheckReport, style: Style) -> String {
    let mut parts = vec![
        headline(header, report, style),
        invariant_table(report, style),
        counts(&report.counts),
    ];
    parts.extend(gaps(report));
    if report.verdict != Conclusion::Pass {
        let reasons = report
            .reasons
            .iter()
            .map(|reason| format!("{} {}", style.yellow("why:"), escape(reason)));
        parts.push(reasons.collect::<Vec<_>>().join("\n"));
    }
    let broken = report
        .invariants
        .iter()
        .filter(|verdict| verdict.broken > 0);
    parts.extend(broken.map(|verdict| violations(verdict, style)));
    parts.join("\n\n")
}

/// `✓ pass  leader-failover, seed 7, on dev`.
fn headline(header: &Header, judgment: &CheckReport, style: Style) -> String {
    let verdict = judgment.verdict;
    let word = format!(
        "{} {}",
        verdict.symbol(),
        verdict.uppercase_name().to_lowercase()
    );
    let word = match verdict {
        Conclusion::Pass => style.green(&word),
        Conclusion::Fail => style.red(&word),
        _ => style.yellow(&word),
    };
    let scenario = escape(&header.scenario);
    let target = escape(&header.target);
    format!("{word}  {scenario}, seed {}, on {target}", header.seed)
}

fn invariant_table(judgment: &CheckReport, style: Style) -> String {
    let mut table = Table::new(&["INVARIANT", "RESULT", "EXAMINED", "VIOLATIONS", "REMARK"]);
    for verdict in &judgment.invariants {
        let is_shown_below = verdict.invariant == Invariant::Progress && verdict.examined > 0;
        let remark = verdict.remarks.first().filter(|_| !is_shown_below);
        table.add_row([
            verdict.invariant.to_string(),
            paint(verdict.result, style),
            verdict.examined.to_string(),
            verdict.broken.to_string(),
            escape(remark.map_or("", String::as_str)),
        ]);
    }
    table.text()
}

/// The exceptions that the scenario made, and the longest gap of each kind of client.
fn gaps(judgment: &CheckReport) -> Option<String> {
    let progress = judgment.invariant(Invariant::Progress);
    let lines: Vec<String> = progress
        .remarks
        .iter()
        .map(|remark| escape(remark))
        .collect();
    (progress.examined > 0).then(|| lines.join("\n"))
}

fn paint(result: InvariantResult, style: Style) -> String {
    match result {
        InvariantResult::Passed => style.green("✓ passed"),
        InvariantResult::Failed => style.red("✗ failed"),
        InvariantResult::ExpectedLoss => style.yellow("! expected loss"),
        InvariantResult::Unknown => style.yellow("? unknown"),
        InvariantResult::NotApplicable => style.dim("- not applicable"),
    }
}

/// `records: 900 acked, 900 read, ...`. Counts that the check did not determine are left out.
fn counts(counts: &Counts) -> String {
    let named = [
        ("acked", counts.acked),
        ("read back from every replica", counts.read),
        ("lost", counts.lost),
        ("duplicated", counts.duplicated),
        (
            "duplicated by retries without idempotence (allowed)",
            counts.duplicates_allowed,
        ),
        ("reordered", counts.reordered),
        ("of unknown outcome", counts.unknown),
    ];
    let seen: Vec<String> = named
        .iter()
        .filter_map(|(name, count)| Some(format!("{} {name}", (*count)?)))
        .collect();
    if seen.is_empty() {
        return String::from("records: none were examined");
    }
    format!("records: {}", seen.join(", "))
}

fn violations(verdict: &InvariantReport, style: Style) -> String {
    let shown = verdict.anomalies.len() as u64;
    let (explained, named) = verdict
        .anomalies
        .split_at(EXPLAINED.min(verdict.anomalies.len()));
    let mut lines: Vec<String> = explained.iter().map(|one| explain(one, style)).collect();
    lines.extend(named.iter().map(|one| name(one, style)));
    if verdict.broken > shown {
        let more = verdict.broken - shown;
        lines.push(style.dim(&format!(
            "  and {} of {}",
            super::format_count(more, "more violation"),
            verdict.invariant
        )));
    }
    lines.join("\n")
}

fn name(violation: &Violation, style: Style) -> String {
    let what = escape(&violation.what);
    format!("{} {}: {what}", style.red("✗"), violation.invariant)
}

fn explain(violation: &Violation, style: Style) -> String {
    let mut lines = vec![name(violation, style)];
    if !violation.explanation.steps.is_empty() {
        lines.extend(explanation_lines(&violation.explanation, "  ", style));
    }
    let repeat = escape(&violation.repeat);
    lines.push(format!("  {} {repeat}", style.cyan("repeat:")));
    lines.join("\n")
}
