//! Waits until the service has worked off its input, and judges it by the rules.

use std::time::Duration;

use chronik_report::Conclusion;
use tokio::time::{Instant, interval};

use super::{Harness, Load, REACTION, TICK};
use crate::crash_test::error::{Outcome, RoundEnd, end_with};
use crate::crash_test::feed::Input;
use crate::crash_test::wait_limits::{IDLE_IN_LOOP, MAX_EXITS, WaitLimits};
use crate::finding::{FindingKind, Severity};
use crate::report::ApplicationReport;
use crate::report::format::format_count;
use crate::round::RoundStatus;

/// The time between two checks of the rules. It grows while a service makes no progress.
const CHECK_EVERY: Duration = Duration::from_millis(50);
const WRONG_OUTPUTS: [FindingKind; 3] = [
    FindingKind::RepeatedOutput,
    FindingKind::UnexpectedOutput,
    FindingKind::OutOfOrder,
];
const OTHER_WRITER: &str = "the input keeps getting records that the test has not written, so the service never catches up; switch off the producer that writes them";

/// The last time that the service wrote a new output.
struct LastOutput {
    /// The inputs with an output, over all rules.
    done: u64,
    at: Instant,
    /// The exits of the service until then.
    exits: u32,
}

impl Harness<'_> {
    /// Judges the present state, and does not wait for the service.
    pub(crate) async fn check(&mut self) -> Outcome<ApplicationReport> {
        Ok(self.checker.check(&*self.environment).await?)
    }

    /// Feeds each partition, and waits for the rules. Ends the round unless they hold.
    pub(crate) async fn catch_up(&mut self) -> Outcome {
        // A service repeats its work before it reaches newer records, so their outputs follow all duplicates.
        self.feed(Input::Burst)?;
        let began = Instant::now();
        self.wait_for_rules().await?;
        self.profile.catch_up_times.push(began.elapsed());
        Ok(())
    }

    /// Waits for the feed, and checks the rules until they hold. Ends the round if no new output has come for long enough
    /// to decide.
    pub(crate) async fn wait_for_rules(&mut self) -> Outcome {
        self.wait_for_rules_or(|| false).await
    }

    /// Like [`Self::wait_for_rules`], but returns as soon as `is_interrupted` is true. That also cancels a running check,
    /// whose query may wait for a lock that the service keeps while its message is held.
    pub(crate) async fn wait_for_rules_or(&mut self, is_interrupted: impl Fn() -> bool) -> Outcome {
        let is_fed = |harness: &Self| harness.is_fed() || is_interrupted();
        if !self.wait_for("the feed", Load::Idle, is_fed).await? {
            let failure = self.feed.take_failure();
            let why = failure.map_or("raise --timeout".into(), |error| error.to_string());
            return Err(RoundEnd::undecided(format!("the feed did not end: {why}")));
        }
        let mut last = self.output_now(0);
        let fed_at = Instant::now();
        let mut fed = None;
        loop {
            let report = tokio::select! {
                biased;
                () = until(&is_interrupted) => return Ok(()),
                report = self.check() => report?,
            };
            let report = self.with_all_requests(report).await?;
            let done = report.rules.iter().map(|rule| rule.done).sum();
            if done > last.done {
                last = self.output_now(done);
            }
            let exits = self.instances.exits - last.exits;
            let status = decide(&report, &self.wait_limits(), last.at.elapsed(), exits);
            let missing = report.rules.iter().map(|rule| rule.keys - rule.done).sum();
            self.waiting_for
                .send_replace(format_count(missing, "output"));
            let inputs = self.fed_inputs(&report);
            let has_other_writer = inputs > *fed.get_or_insert(inputs);
            let defect = self.checker.new_defect(&report);
            self.checker.recording = report.recording;
            if let Some(mut defect) = defect {
                defect.explain(&ApplicationReport::new(self.recording_with_history()));
                return Err(RoundEnd::Defect(Box::new(defect)));
            }
            if let Some(status) = status {
                if status == RoundStatus::Passed {
                    self.checker.note_all_outputs();
                }
                self.waiting_for.send_replace(REACTION.into());
                self.activity = self.environment.activity().await?;
                return end_with(status);
            }
            if has_other_writer && fed_at.elapsed() > self.wait_limits().for_step() {
                return Err(RoundEnd::undecided(OTHER_WRITER));
            }
            let pause = CHECK_EVERY + last.at.elapsed() / 10;
            self.wait(Load::Idle, pause, |_| is_interrupted()).await?;
        }
    }

    /// A check reads the traffic before the outputs, so it can find an output without the requests that have caused it. If
    /// such an output ends the round at once, this checks again, so that the explanation has those requests.
    async fn with_all_requests(&mut self, report: ApplicationReport) -> Outcome<ApplicationReport> {
        let worst_kind = |report: &ApplicationReport| Some(report.findings.first()?.kind);
        if !worst_kind(&report).is_some_and(|kind| WRONG_OUTPUTS.contains(&kind)) {
            return Ok(report);
        }
        let later = self.check().await?;
        Ok(if worst_kind(&later) == worst_kind(&report) {
            later
        } else {
            report
        })
    }

    /// The number of ids in the topics that the test feeds.
    fn fed_inputs(&self, report: &ApplicationReport) -> u64 {
        let plan = &self.plan;
        let is_fed = |rule| {
            plan.input_of(rule)
                .is_some_and(|topic| plan.feed.topics.contains_key(topic))
        };
        let rules = plan.options.rules.iter().zip(&report.rules);
        rules
            .filter(|(rule, _)| is_fed(rule))
            .map(|(_, summary)| summary.keys)
            .sum()
    }

    fn output_now(&self, done: u64) -> LastOutput {
        LastOutput {
            done,
            at: Instant::now(),
            exits: self.instances.exits,
        }
    }
}

async fn until(is_met: impl Fn() -> bool) {
    let mut ticks = interval(TICK);
    while !is_met() {
        ticks.tick().await;
    }
}

/// Returns `None` while the service may still do its work. One that commits first writes its outputs later.
/// `without_output` and `exits` count from the last new output.
fn decide(
    report: &ApplicationReport,
    limits: &WaitLimits,
    without_output: Duration,
    exits: u32,
) -> Option<RoundStatus> {
    if report.conclusion() == Conclusion::Pass {
        return Some(RoundStatus::Passed);
    }
    let worst = report.findings.first()?;
    // A consumer that rejoins its group and writes new outputs does not wait for a lock.
    let is_idle_loop = worst.kind == FindingKind::RebalanceLoop && without_output >= IDLE_IN_LOOP;
    let is_exit_loop = exits >= MAX_EXITS;
    if (is_idle_loop || is_exit_loop) && without_output < limits.restart_time {
        return None;
    }
    if without_output < limits.for_finding(worst.kind) {
        let why = format!(
            "the service exited {exits} times without a new output; if it only waits for a lock, raise --timeout"
        );
        return is_exit_loop.then_some(RoundStatus::Failed(why));
    }
    Some(match worst.severity {
        Severity::Error => RoundStatus::Failed(worst.message.clone()),
        _ => RoundStatus::Undecided(worst.message.clone()),
    })
}
