//! The words for the rounds of `crash-test`, and for what they have not tested.

use indexmap::IndexMap;

use super::format::format_count;
use super::{Section, THIS_RUN};
use crate::crash_test::{ROUND_MARK, Round};
use crate::finding::{Finding, FindingKind};
use crate::known_defects::FoundDefect;
use crate::round::{CrashTestResult, RoundResult, RoundStatus};
use crate::{LOG_MARK, last_error};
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
    matches!(result.status, RoundStatus::NotTested(_))
}

pub(super) fn all_rounds(test: &CrashTestResult) -> Section<'static> {
    let done = by_status(test.rounds.iter().filter(|result| !is_untested(result)));
    let mut facts: Vec<_> = done
        .into_iter()
        .map(|(status, names)| match status {
            RoundStatus::Passed => (status.name(), format_count(names.len() as u64, "round")),
            _ => (
                status.name(),
                format!("{}: {}", names.join(", "), status.reason()),
            ),
        })
        .collect();
    facts.extend(describe_outages(test).map(|text| ("outages", text)));
    let (optional, others): (Vec<&Round>, _) =
        test.not_run.iter().partition(|round| round.is_optional());
    if !others.is_empty() {
        facts.push(("not run", format_count(others.len() as u64, "other round")));
    }
    if !optional.is_empty() {
        let names: Vec<_> = optional.iter().map(ToString::to_string).collect();
        facts.push((
            "not run",
            format!(
                "optional rounds; to run them, add --also {}",
                names.join(",")
            ),
        ));
    }
    Section::of_facts("rounds", facts)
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
        .chain(untested(test))
        .collect()
}

fn untested(test: &CrashTestResult) -> Vec<Finding> {
    let finding = |message| Finding::new(FindingKind::NotTested, THIS_RUN, message);
    let remedy = if test.not_run.iter().any(|round| round.is_kill_after_write()) {
        "add kill-after-write to --only, because that round checks this; the results of the other rounds still count"
    } else {
        "if the service writes there over TCP, name the address of the server with --dependency; if only your feed command writes there, nothing is missing"
    };
    let stores = test.untested_stores.iter().map(|side| {
        finding(format!(
            "the test could not confirm that its faults reached the writes to {side}"
        ))
        .detail(remedy)
    });
    let rounds = by_status(test.rounds.iter().filter(|result| is_untested(result)))
        .into_iter()
        .map(|(status, names)| {
            finding(format!("could not test {}", names.join(", "))).detail(status.reason())
        });
    let guess = test.guess.iter().map(|lines| {
        let guessed = finding(
            "the rule is a guess, and the service may also write elsewhere".into(),
        )
        .detail("if the rule is right, put these lines into chronik.toml; write `=>` instead of `->` to forbid duplicates too");
        lines
            .iter()
            .fold(guessed, |guessed, line| guessed.detail(format!("  {line}")))
    });
    guess.chain(stores).chain(rounds).collect()
}

pub(super) fn unused_output(side: &Side) -> Finding {
    let message = format!("no record of the test went to {side}, so no fault hit a write there");
    Finding::new(FindingKind::NotTested, THIS_RUN, message)
        .detail("give --feed TOPIC=FILE a sample for each output of the rule")
        .detail("if the service accepts only certain ids, give the first of them with --first-id")
}

/// The last error that the service has printed in the last round. If the service has exited, the start of its next
/// instance does not count.
pub(super) fn last_logged_error(test: &CrashTestResult) -> Option<String> {
    let is_mark = |line: &str, event: &str| line.starts_with(LOG_MARK) && line.contains(event);
    let round = test
        .output
        .rsplit(|line| is_mark(line, ROUND_MARK))
        .next()?;
    let exit = ServiceFault::Exit.to_string();
    let last_exit = round.iter().rposition(|line| is_mark(line, &exit));
    let error_in = |lines: &[String]| {
        let own = lines
            .iter()
            .map(String::as_str)
            .filter(|line| !line.starts_with(LOG_MARK));
        Some(last_error(own)?.chars().take(MAX_LOG_LINE).collect())
    };
    last_exit
        .and_then(|end| error_in(&round[..end]))
        .or_else(|| error_in(round))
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
        let test = CrashTestResult {
            output: output.map(String::from).into(),
            ..CrashTestResult::default()
        };
        assert_eq!(last_logged_error(&test).unwrap(), output[0]);
    }
}
