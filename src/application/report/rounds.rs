//! The words for the rounds of `crash-test`, and for what they have not tested.

use std::time::Duration;

use indexmap::IndexMap;

use super::format::format_count;
use super::servers::{dependency_lines, describe_server};
use super::{Section, THIS_RUN};
use crate::crash_test::{LeftOut, Round};
use crate::finding::{Finding, FindingKind, Severity};
use crate::known_defects::{FoundDefect, Harm};
use crate::round::{CrashTestResult, RoundResult, RoundStatus};
use crate::{LOG_MARK, LogLine, last_error};
use chronik_model::rule::Side;
use chronik_report::Conclusion;
use chronik_supervisor::ServiceFault;

/// A line of the service's log is cut after this many characters.
const MAX_LOG_LINE: usize = 200;

/// The names of the rounds, for each status with its reason.
fn by_status<'a>(
    rounds: impl Iterator<Item = &'a RoundResult>,
) -> IndexMap<&'a RoundStatus, Vec<String>> {
    let mut names = IndexMap::<_, Vec<_>>::new();
    for result in rounds {
        names
            .entry(&result.status)
            .or_default()
            .push(result.round.to_string());
    }
    names
}

fn is_untested(result: &RoundResult) -> bool {
    matches!(
        result.status,
        RoundStatus::NotTested(_) | RoundStatus::Untestable(_)
    )
}

pub(super) fn all_rounds(test: &CrashTestResult) -> Section<'static> {
    let done = by_status(test.rounds.iter().filter(|result| !is_untested(result)));
    let mut facts: Vec<_> = done
        .into_iter()
        .map(|(status, names)| match status {
            RoundStatus::Passed => (status.name(), format_count(names.len() as u64, "round")),
            // These have sections of their own.
            _ if status.ends_the_test() => (status.name(), names.join(", ")),
            _ => (
                status.name(),
                format!("{}: {}", names.join(", "), status.reason()),
            ),
        })
        .collect();
    facts.extend(describe_outages(test).map(|text| ("outages", text)));
    facts.extend(
        describe_left_out(test)
            .into_iter()
            .map(|text| ("not run", text)),
    );
    Section::of_facts("rounds", facts)
}

fn names(rounds: &[Round], separator: &str) -> String {
    let names: Vec<_> = rounds.iter().map(ToString::to_string).collect();
    names.join(separator)
}

fn count(rounds: &[Round]) -> String {
    format_count(rounds.len() as u64, "round")
}

/// The skipped rounds that apply to the service, and the skipped errors of sweeps.
pub(super) fn skipped(test: &CrashTestResult) -> Vec<Round> {
    let mut rounds = test.left_out(LeftOut::Skipped);
    rounds.extend(
        test.choice
            .skip
            .iter()
            .filter(|round| round.whole() != **round),
    );
    rounds
}

fn describe_left_out(test: &CrashTestResult) -> Vec<String> {
    let reasons = [
        LeftOut::Skipped,
        LeftOut::NotChosen,
        LeftOut::OtherJob,
        LeftOut::NotReached,
        LeftOut::Optional,
    ];
    let describe = |reason| {
        let rounds = match reason {
            LeftOut::Skipped => skipped(test),
            _ => test.left_out(reason),
        };
        (!rounds.is_empty()).then(|| describe_rounds(reason, &rounds))
    };
    reasons.into_iter().filter_map(describe).collect()
}

fn describe_rounds(reason: LeftOut, rounds: &[Round]) -> String {
    match reason {
        LeftOut::Skipped => format!("{}: skipped on request", names(rounds, ", ")),
        LeftOut::NotChosen => format!("{} that --only has left out", count(rounds)),
        LeftOut::OtherJob => format!("{} that other jobs run", count(rounds)),
        LeftOut::NotReached => format!("{} that the test has not reached", count(rounds)),
        LeftOut::Optional => format!(
            "optional rounds; to run them, add --also {}",
            names(rounds, ",")
        ),
    }
}

/// See [`ApplicationReport::exceptions`](super::ApplicationReport::exceptions).
pub(super) fn exceptions(test: &CrashTestResult) -> Vec<String> {
    let mut phrases = Vec::from_iter(test.choice.job.map(|job| format!("job {job}")));
    let not_chosen = test.left_out(LeftOut::NotChosen);
    if !not_chosen.is_empty() {
        phrases.push(format!("{} left out by --only", count(&not_chosen)));
    }
    let skipped = skipped(test);
    if !skipped.is_empty() {
        phrases.push(format!("skipped: {}", names(&skipped, ", ")));
    }
    let known: Vec<_> = test.known_failures().map(|result| result.round).collect();
    if !known.is_empty() {
        phrases.push(format!("known failures: {}", names(&known, ", ")));
    }
    phrases
}

/// Whether the last check has left out some records, because an earlier round had lost or repeated them.
pub(super) fn has_started_over(test: &CrashTestResult) -> bool {
    let failures = test
        .rounds
        .iter()
        .filter(|result| result.status.ends_the_test());
    failures.count() > 1
        || test.known_failures().next().is_some()
        || test
            .defects
            .iter()
            .any(|defect| defect.harm == Harm::WrongRecords)
}

/// Whether the last check has all outputs of a test that has run all its rounds.
pub(super) fn has_met_all_outputs(test: &CrashTestResult) -> bool {
    test.worst().is_none() && !test.is_unfinished && !has_started_over(test)
}

/// A section for each failed round other than the worst one. There are such rounds only with `--keep-going`.
pub(super) fn other_failures(test: &CrashTestResult) -> impl Iterator<Item = Section<'_>> {
    let worst = test.worst().map(|worst| worst.round);
    test.rounds
        .iter()
        .filter(move |result| result.status.ends_the_test() && Some(result.round) != worst)
        .map(|result| {
            let reason = result.status.reason();
            let is_explained = result
                .finding
                .as_ref()
                .is_some_and(|finding| finding.message == reason);
            Section {
                title: format!("round {}", result.round),
                facts: Vec::from_iter(
                    (!is_explained).then(|| (result.status.name(), reason.to_owned())),
                ),
                findings: Vec::from_iter(&result.finding),
                repeat: Some(format!("with --only {}", result.narrowest())),
            }
        })
}

/// Says how long the writes failed in each outage. `None` if an exit or a dead letter has ended every outage.
fn describe_outages(test: &CrashTestResult) -> Option<String> {
    let outages: Vec<_> = test
        .rounds
        .iter()
        .filter(|result| result.status.conclusion() == Conclusion::Pass)
        .filter_map(|result| {
            let outage = result.outage?;
            let attempts = format_count(outage.attempts.into(), "attempt");
            Some(format!(
                "{} s in {} ({attempts} to write or connect)",
                outage.time.as_secs(),
                result.round
            ))
        })
        .collect();
    (!outages.is_empty()).then(|| {
        format!(
            "writes failed for {}; to find out whether the service gives up later, raise --outage",
            outages.join(", ")
        )
    })
}

/// The known defects, the warning of `second-instance`, and what was not tested.
pub(super) fn findings(test: &CrashTestResult) -> Vec<Finding> {
    let second_instance = test.second_instance.iter().map(|message| {
        Finding::new(FindingKind::SecondInstance, THIS_RUN, message)
            .detail("if several instances run in production, even during a deployment, let them lock their work, for example with SELECT ... FOR UPDATE SKIP LOCKED")
            .detail("with --instances 2, or `instances = 2` under [crash-test] in chronik.toml, a broken rule fails the test; only a rule with `=>` forbids duplicates")
    });
    let defects = test.defects.iter().map(FoundDefect::finding);
    defects
        .chain(second_instance)
        .chain(repaired_failures(test))
        .chain(untested(test))
        .collect()
}

/// An entry of `known_failures` whose round passes would hide the next failure of that round.
fn repaired_failures(test: &CrashTestResult) -> Option<Finding> {
    let has_passed = |known: &Round| {
        let mut rounds = test.rounds.iter();
        rounds.any(|result| result.round == known.whole() && result.status == RoundStatus::Passed)
    };
    let passed: Vec<_> = test
        .choice
        .known_failures
        .iter()
        .copied()
        .filter(has_passed)
        .collect();
    let message = format!(
        "{} did not fail this time; if the service is repaired, remove that from known_failures",
        names(&passed, ", ")
    );
    (!passed.is_empty()).then(|| Finding::new(FindingKind::NotChecked, THIS_RUN, message))
}

/// A part that another option would let the test check. It makes a PASS partial.
fn gap(message: String) -> Finding {
    Finding::new(FindingKind::NotTested, THIS_RUN, message)
}

/// A part that the test cannot check with this service, or that the user may have left out on purpose.
fn limit(message: String) -> Finding {
    Finding {
        severity: Severity::Note,
        ..gap(message)
    }
}

fn untested(test: &CrashTestResult) -> Vec<Finding> {
    let rounds = by_status(test.rounds.iter().filter(|result| is_untested(result)))
        .into_iter()
        .map(|(status, names)| {
            let message = format!("could not test {}", names.join(", "));
            let finding = match status {
                RoundStatus::Untestable(_) => limit(message),
                _ => gap(message),
            };
            finding.detail(status.reason())
        });
    // A doubt has its own advice about the rule.
    let guess = test.guess.iter().filter(|_| test.doubt.is_none()).map(|lines| {
        let guessed = gap("the rule is a guess, and the service may also write elsewhere".into())
            .detail("if the rule is right, put these lines into chronik.toml; write `=>` instead of `->` to forbid duplicates too");
        with_lines(guessed, lines)
    });
    let inputs = test.inputs_without_rule.iter().map(|topic| {
        gap(format!("the service also reads {topic}, but the guess has no rule for that topic"))
            .detail("if the service subscribes to that topic late, name all its inputs with --feed")
            .detail("if the outputs of that topic lack the id of their input, write a rule for them yourself")
    });
    let unreachable = test.unreachable_stores.iter().map(|side| {
        limit(format!("no fault was seen to hit a write to {side}")).detail(
            "the test can hold back only the writes to a TCP server that an ordinary record causes",
        )
    });
    guess
        .chain(inputs)
        .chain(servers_without_relay(test))
        .chain(unreachable)
        .chain(rounds)
        .collect()
}

/// A server without a relay is a gap if the store of a rule may be behind it.
fn servers_without_relay(test: &CrashTestResult) -> Option<Finding> {
    let stores: Vec<_> = test
        .untested_stores
        .iter()
        .map(ToString::to_string)
        .collect();
    let finding = match (&stores[..], &test.servers[..]) {
        ([], []) => return None,
        ([], _) => limit("no fault has hit the other servers of the service".into()),
        _ => gap(format!(
            "no fault has hit a write to {}",
            stores.join(" or ")
        )),
    };
    if test.servers.is_empty() {
        return Some(finding.detail("if the service writes there over TCP, name the variable with the address of the server in --dependency"));
    }
    let servers: Vec<_> = test.servers.iter().map(describe_server).collect();
    let finding = finding
        .detail(format!(
            "the service has connected to {}",
            servers.join("; and to ")
        ))
        .detail("if the test may inject faults there, put this under [crash-test] in chronik.toml");
    Some(with_lines(
        finding,
        &dependency_lines(&test.dependencies, &test.servers),
    ))
}

fn with_lines(finding: Finding, lines: &[String]) -> Finding {
    lines
        .iter()
        .fold(finding, |finding, line| finding.detail(format!("  {line}")))
}

pub(super) fn unused_output(side: &Side) -> Finding {
    limit(format!(
        "no record of the test went to {side}, so no fault hit a write there"
    ))
    .detail("to test it, give --feed TOPIC=FILE a sample that goes there")
}

/// The last error that the service has printed in this round. If the service has exited, the start of its next instance
/// does not count.
pub(super) fn last_logged_error(log: &[LogLine], round: &RoundResult) -> Option<String> {
    // The first round also has the lines of the start.
    let from = if round.round.has_fault() {
        round.began
    } else {
        Duration::ZERO
    };
    let lines: Vec<_> = log
        .iter()
        .filter(|line| (from..=round.began.saturating_add(round.took)).contains(&line.at))
        .map(|line| line.text.as_str())
        .collect();
    let exit = ServiceFault::Exit.to_string();
    let last_exit = lines
        .iter()
        .rposition(|line| line.starts_with(LOG_MARK) && line.contains(&exit));
    let error_in = |lines: &[&str]| {
        let own = lines
            .iter()
            .copied()
            .filter(|line| !line.starts_with(LOG_MARK));
        Some(last_error(own)?.chars().take(MAX_LOG_LINE).collect())
    };
    last_exit
        .and_then(|end| error_in(&lines[..end]))
        .or_else(|| error_in(&lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logged_error_is_the_last_one_before_an_exit() {
        let output = [
            "ERROR duplicate key",
            "12:00 INFO stopped bean errorLogger",
            "--- chronik-dev 1.00 s: app-exit",
            "harmless KeyError at each start",
        ];
        let log = output.map(|text| LogLine {
            at: Duration::ZERO,
            text: text.into(),
        });
        let round = RoundResult::new(Round::first(), RoundStatus::Passed);
        assert_eq!(last_logged_error(&log, &round).unwrap(), output[0]);
    }
}
