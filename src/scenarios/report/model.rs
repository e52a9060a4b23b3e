//! The data of a report: runs, scenarios and their results.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::timeline_data::TimelineData;
use crate::checker::{CheckReport, Counts, Violation};
use crate::history::{
    EndReason, Expectation, Header, History, LoadReduction, RecordedFault, UntestedSetting,
};
use crate::metrics::{Distribution, ExceptedTime, Metric, Metrics, allowed_stall_times};
use chronik_report::Conclusion;

#[derive(Debug, Clone)]
pub struct RunReport {
    pub header: Header,
    pub check: CheckReport,
    pub metrics: Metrics,
    /// Time from the start of the run to the verdict.
    pub took: Duration,
    pub conclusion: Conclusion,
    /// Why the run was given up, if it was.
    pub ending: Option<Expectation>,
    /// Number of replicas that did not return all records at the end.
    pub unread_replicas: usize,
    /// The load at the end, if it had to be reduced.
    pub reduction: Option<LoadReduction>,
    pub faults: Vec<RecordedFault>,
    /// Number of nodes that listed all brokers in their last metadata response.
    pub healthy: usize,
    /// Number of nodes that were in sync in each partition just before the first fault ended.
    pub remaining: Option<usize>,
    pub exceptions: Vec<ExceptedTime>,
    /// The directory with the run's history and logs, if they were saved.
    pub kept: Option<PathBuf>,
    pub timeline: TimelineData,
}

impl RunReport {
    /// Builds the report of one scenario run that lasted `duration`. `check` is the checker's result for `history`.
    pub fn new(
        history: &History,
        check: CheckReport,
        metrics: Metrics,
        duration: Duration,
    ) -> Self {
        Self {
            header: history.header.clone(),
            conclusion: conclusion(history, check.verdict),
            check,
            timeline: TimelineData::from_history(history, &metrics),
            metrics,
            took: duration,
            ending: history.ending_expectation().cloned(),
            unread_replicas: unread_replicas(history),
            reduction: history.reductions.last().copied(),
            faults: history.faults.clone(),
            healthy: healthy(history),
            remaining: remaining(history),
            exceptions: allowed_stall_times(history),
            kept: None,
        }
    }

    /// The value of one of [`Self::settings`].
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings()
            .find(|(known, _)| known == name)
            .map(|(_, value)| &**value)
    }

    /// Returns the scenario run's settings as `(name, value)` pairs. Omits the random seed, because reports show it
    /// separately.
    pub fn settings(&self) -> impl Iterator<Item = &(String, String)> {
        self.header
            .settings
            .iter()
            .filter(|(name, _)| name != "seed")
    }
}

fn unread_replicas(history: &History) -> usize {
    let last: BTreeMap<_, _> = history
        .replicas
        .iter()
        .map(|read| ((read.partition, read.node), read))
        .collect();
    last.values().filter(|read| !read.is_complete()).count()
}

fn healthy(history: &History) -> usize {
    let knows_all = history.header.nodes.iter().filter(|node| {
        let last = history
            .metadata
            .iter()
            .rfind(|answer| answer.node == **node);
        last.is_some_and(|answer| {
            history
                .header
                .nodes
                .iter()
                .all(|other| answer.brokers.contains(other))
        })
    });
    knows_all.count()
}

fn remaining(history: &History) -> Option<usize> {
    let fault = history.faults.first()?;
    let ended = fault.ended?;
    let in_sync = history
        .header
        .nodes
        .iter()
        .filter(|node| !fault.began.nodes.contains(node))
        .filter(|node| {
            history.partitions().all(|partition| {
                let responses = history.metadata_of(partition);
                responses
                    .filter(|(response, _)| response.node == **node && response.at <= ended)
                    .last()
                    .is_some_and(|(_, seen)| seen.isr.contains(node))
            })
        });
    Some(in_sync.count())
}

#[derive(Debug, Clone)]
pub struct ScenarioReport {
    pub name: String,
    /// At least one.
    pub runs: Vec<RunReport>,
}

impl ScenarioReport {
    /// Groups the runs of one scenario. Panics if there are no runs.
    pub fn new(name: impl Into<String>, runs: Vec<RunReport>) -> Self {
        assert!(!runs.is_empty(), "a scenario is reported after a run");
        Self {
            name: name.into(),
            runs,
        }
    }

    /// The worst conclusion of all runs.
    pub fn conclusion(&self) -> Conclusion {
        self.runs
            .iter()
            .map(|run| run.conclusion)
            .max()
            .expect("a scenario has a run")
    }

    /// The total duration of all runs.
    pub(crate) fn total_duration(&self) -> Duration {
        self.runs.iter().map(|run| run.took).sum()
    }

    /// The distribution of a metric over all runs that measured it. `None` if none did.
    pub(crate) fn distribution(&self, metric: Metric) -> Option<Distribution> {
        Distribution::of(self.runs.iter().filter_map(|run| run.metrics.value(metric)))
    }

    /// Sums one counter over all runs of the scenario. `selector` picks the counter from a run's [`Counts`], or returns
    /// `None` to skip the run. Returns `None` if all runs are skipped.
    pub(crate) fn sum_counter(&self, selector: impl Fn(&Counts) -> Option<u64>) -> Option<u64> {
        self.runs
            .iter()
            .filter_map(|run| selector(&run.check.counts))
            .reduce(|sum, count| sum + count)
    }

    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.runs.iter().flat_map(|run| run.check.violations())
    }

    /// The directory in which this scenario's files, such as its history, were saved. With several runs, this is the
    /// parent of the runs' directories. `None` if no files were saved.
    pub(crate) fn output_dir(&self) -> Option<PathBuf> {
        match self.runs.as_slice() {
            [only] => only.kept.clone(),
            runs => {
                let first = runs.iter().find_map(|run| run.kept.as_ref())?;
                first.parent().map(ToOwned::to_owned)
            }
        }
    }

    /// Returns the run that represents this scenario in summaries: the first run whose result equals the scenario's
    /// overall result.
    pub fn reported_run(&self) -> &RunReport {
        let conclusion = self.conclusion();
        self.runs
            .iter()
            .find(|run| run.conclusion == conclusion)
            .expect("the conclusion is that of a run")
    }
}

/// A scenario that `all` stands for, but that cannot run on the user's cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SkippedScenario {
    pub name: &'static str,
    pub why: &'static str,
}

/// The results of one `scenario` command.
#[derive(Debug, Clone)]
pub struct Report {
    /// The seed from which the seeds of the runs are derived.
    pub seed: u64,
    pub scenarios: Vec<ScenarioReport>,
    pub skipped: Vec<SkippedScenario>,
    /// Whether the command was interrupted before all requested runs had ended.
    pub interrupted: bool,
}

impl Report {
    /// The worst conclusion of all scenarios, or `Unknown` if there are none. Any interruption makes it `Interrupted`,
    /// even if a scenario failed.
    pub fn conclusion(&self) -> Conclusion {
        let all = || self.scenarios.iter().map(ScenarioReport::conclusion);
        let stopped = all().any(|one| one == Conclusion::Interrupted);
        if self.interrupted || stopped {
            return Conclusion::Interrupted;
        }
        all().max().unwrap_or(Conclusion::Unknown)
    }

    /// The user's settings that no scenario has tested.
    pub fn untested(&self) -> Vec<&UntestedSetting> {
        let lists = || {
            self.scenarios
                .iter()
                .map(|scenario| &scenario.reported_run().header.untested)
        };
        lists()
            .take(1)
            .flatten()
            .filter(|setting| lists().all(|list| list.contains(setting)))
            .collect()
    }

    /// The number of scenarios with this conclusion.
    pub fn number_of(&self, conclusion: Conclusion) -> usize {
        self.scenarios
            .iter()
            .filter(|one| one.conclusion() == conclusion)
            .count()
    }
}

/// An interruption replaces the checker's verdict, unless the checker has already found a violation.
fn conclusion(history: &History, verdict: Conclusion) -> Conclusion {
    match history.end {
        Some(end) if end.how == EndReason::Interrupted => verdict.max(Conclusion::Interrupted),
        _ => verdict,
    }
}
