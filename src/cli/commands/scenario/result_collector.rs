//! Collects the results of all runs, writes the reports and determines the command's outcome.

use chronik_report::Conclusion;
use chronik_scenarios::report::{
    self, Report, RunReport, ScenarioReport, SkippedScenario, json_summary,
};
use chronik_scenarios::runner::{RunResult, Scenario};
use serde_json::json;

use super::arguments::Args;
use crate::cli::output::outcome::{Exit, Failure, FailureCode, Outcome, error_of};
use crate::cli::output::printer::Printer;
use crate::cli::output::render;

#[derive(Debug)]
pub(super) struct ResultCollector {
    report: Report,
    warnings: Vec<String>,
}

impl ResultCollector {
    /// Creates an empty collector of scenario results. Its report will show the random `seed` of the runs, and list the
    /// `skipped` scenarios.
    pub(super) fn new(seed: u64, skipped: Vec<SkippedScenario>) -> Self {
        Self {
            report: Report {
                seed,
                scenarios: Vec::new(),
                skipped,
                // The files must not show a pass if the command ends before its last run.
                interrupted: true,
            },
            warnings: Vec::new(),
        }
    }

    /// Adds a run's result, and rewrites the report if it was requested. Fails on a write
    /// error.
    pub(super) fn add(
        &mut self,
        args: &Args,
        scenario: Scenario,
        run_result: RunResult,
    ) -> Result<(), Failure> {
        let name = scenario.name;
        let named = |warning: String| format!("{name}: {warning}");
        self.warnings
            .extend(run_result.warnings.into_iter().map(named));
        self.file(name, run_result.report);
        self.write(args)
    }

    /// Writes the report and the JUnit file if they were requested. Fails on a write error.
    pub(super) fn write(&self, args: &Args) -> Result<(), Failure> {
        if let Some(directory) = &args.report {
            let written = report::write(directory, &self.report);
            let doing = || format!("cannot write the report in {}", directory.display());
            written.map_err(|source| Failure::system(doing(), &source))?;
        }
        Ok(())
    }

    fn file(&mut self, name: &str, run: RunReport) {
        match self.report.scenarios.last_mut() {
            Some(last) if last.name == name => last.runs.push(run),
            _ => {
                let first = ScenarioReport::new(name, vec![run]);
                self.report.scenarios.push(first);
            }
        }
    }

    /// Notes in the reports that all runs have ended, of which up to `jobs` ran at the same time. Fails on a write error.
    pub(super) fn complete(&mut self, args: &Args, jobs: usize) -> Result<(), Failure> {
        self.report.interrupted = false;
        let runs: usize = self
            .report
            .scenarios
            .iter()
            .map(|scenario| scenario.runs.len())
            .sum();
        if jobs.min(runs) > 1 && self.report.conclusion() != Conclusion::Pass {
            self.warnings.push(
                "runs shared the machine; if a time limit was missed, run that scenario alone"
                    .to_owned(),
            );
        }
        self.write(args)
    }

    /// Ends the command with an error, after the summary of the runs that have ended. Fails if there are none.
    pub(super) fn end_with(
        mut self,
        printer: &Printer,
        failure: Failure,
    ) -> Result<Outcome, Failure> {
        if self.report.scenarios.is_empty() {
            return Err(failure);
        }
        self.warnings.push(failure.message.clone());
        self.warnings
            .extend(failure.facts.iter().chain(&failure.hints).cloned());
        let has_failed = self.report.number_of(Conclusion::Fail) > 0;
        let exit = if has_failed && failure.exit != Exit::Bug {
            Exit::Failed
        } else {
            failure.exit
        };
        Ok(self
            .into_outcome(printer)
            .with_error(failure)
            .with_exit(exit))
    }

    /// Returns the outcome of the `scenario` command: the summary of all runs, the warnings and any failure. Prints
    /// nothing; `printer` only supplies the text style.
    pub(super) fn into_outcome(self, printer: &Printer) -> Outcome {
        let report = &self.report;
        let text = render::summary::text(report, printer.stdout);
        let outcome = Outcome::new(json_summary(report)).with_text(text);
        let outcome = outcome.with_warnings(self.warnings);
        match failure_of(report) {
            Some(failure) => outcome.with_error(failure),
            None => outcome,
        }
    }
}

/// The CLI error for the report's conclusion, with commands that repeat the runs. `None` if all scenarios passed.
fn failure_of(report: &Report) -> Option<Failure> {
    let conclusion = report.conclusion();
    // The worst result of all scenarios determines the exit code: 130, 1, 7 or 0, in this order. A
    // bug (70) has already ended the command with a [`Failure`].
    let (exit, code) = error_of(conclusion, FailureCode::ScenarioFailed)?;
    let reported = report
        .scenarios
        .iter()
        .filter(|one| one.conclusion() == conclusion);
    let message = match conclusion {
        Conclusion::Interrupted => String::from("interrupted"),
        _ => reported.clone().map(why).collect::<Vec<_>>().join("\n"),
    };
    let mut failure = Failure::new(exit, code, message);
    for one in reported {
        let repeat = &one.reported_run().header.repeat;
        failure = failure.hint(format!("repeat it: {repeat}"));
    }
    Some(failure.with_details(json!({
        "failed": names(report, Conclusion::Fail),
        "unknown": names(report, Conclusion::Unknown),
    })))
}

fn names(report: &Report, conclusion: Conclusion) -> Vec<&str> {
    report
        .scenarios
        .iter()
        .filter(|one| one.conclusion() == conclusion)
        .map(|one| one.name.as_str())
        .collect()
}

/// A scenario's name with the first reason for its result.
fn why(scenario: &ScenarioReport) -> String {
    let reasons = &scenario.reported_run().check.reasons;
    let first = reasons.first().map_or("unknown reason", String::as_str);
    format!("{}: {first}", scenario.name)
}

/// Formats the result, title and duration of a scenario run as one line.
pub(super) fn result_line(title: &str, run: &RunReport) -> String {
    let conclusion = run.conclusion;
    format!(
        "{} {} {title} ({:.2}s)",
        conclusion.emoji(),
        conclusion.uppercase_name(),
        run.took.as_secs_f64()
    )
}

/// The faults of a run, one per line, with start and duration.
pub(super) fn timeline(run: &RunReport) -> String {
    let lines = run.faults.iter().map(|fault| {
        let began = fault.began.at;
        let lasted = fault.ended.map_or_else(String::new, |ended| {
            format!(" ({:.3}s)", ended.since(began).as_secs_f64())
        });
        format!("  {:>12} {fault}{lasted}", began.to_string())
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_conclusion_has_its_exit_code() {
        let code = |conclusion| {
            error_of(conclusion, FailureCode::ScenarioFailed).map(|(exit, _)| exit.code())
        };
        assert_eq!(code(Conclusion::Interrupted), Some(130));
        assert_eq!(code(Conclusion::Fail), Some(1));
        assert_eq!(code(Conclusion::Unknown), Some(7));
        assert_eq!(code(Conclusion::Pass), None);
    }
}
