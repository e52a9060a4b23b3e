//! Waits until the service has worked off its input, and judges it by the rules.

use std::time::Duration;

use chronik_report::Conclusion;
use tokio::time::Instant;

use super::early_commits::EarlyCommits;
use super::{CrashTest, CrashTestError, Load, Result};
use crate::Recording;
use crate::finding::{FindingKind, Severity};
use crate::report::ApplicationReport;
use crate::round::RoundStatus;

/// The time between two checks of the rules. It grows while a service makes no progress.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// A service that exits this often without a new output does not recover.
const MAX_EXITS: u32 = 5;

impl CrashTest<'_> {
    /// Feeds each partition, and waits for the rules.
    pub(super) async fn catch_up(&mut self) -> Result<RoundStatus> {
        // A service repeats its work before it reaches newer records, so their outputs follow all duplicates.
        self.feed.push_to_each_partition()?;
        self.wait_for_rules().await
    }

    /// Waits for the feed, and checks the rules until they hold, or until no new output has come for long enough to decide.
    pub(super) async fn wait_for_rules(&mut self) -> Result<RoundStatus> {
        self.wait_for_rules_or(|_| false).await
    }

    /// Like [`Self::wait_for_rules`], but passes as soon as `is_interrupted` returns true.
    pub(super) async fn wait_for_rules_or(
        &mut self,
        is_interrupted: impl Fn(&Self) -> bool,
    ) -> Result<RoundStatus> {
        let is_fed = |test: &Self| test.feed.is_idle() || is_interrupted(test);
        if !self.wait(Load::Idle, self.step_timeout(), is_fed).await? {
            let why = self
                .feed
                .take_failure()
                .map_or("raise --timeout".into(), |error| error.to_string());
            return Ok(RoundStatus::Undecided(format!(
                "the feed did not end: {why}"
            )));
        }
        let mut done = 0;
        let mut since = Instant::now();
        let mut exits = self.service.exits;
        while !is_interrupted(self) {
            let report = self.check().await?;
            let now_done = report.rules.iter().map(|rule| rule.done).sum();
            if now_done > done {
                done = now_done;
                since = Instant::now();
                exits = self.service.exits;
            }
            let status = self.decision(&report, since.elapsed()).or_else(|| {
                (self.service.exits - exits >= MAX_EXITS).then(|| {
                    RoundStatus::Failed(format!(
                        "the service exited {MAX_EXITS} times without a new output"
                    ))
                })
            });
            if status.as_ref().is_some_and(RoundStatus::ends_the_test) && self.rounds.is_empty() {
                self.check_samples(&report)?;
            }
            self.recording = report.recording;
            if let Some(status) = status {
                return Ok(status);
            }
            self.wait(
                Load::Idle,
                CHECK_EVERY + since.elapsed() / 10,
                &is_interrupted,
            )
            .await?;
        }
        Ok(RoundStatus::Passed)
    }

    /// Fails if the feed may have caused the failure of the first round. It numbers some fields of a sample and repeats
    /// the others, and a correct service may have a foreign key or a unique column for either.
    fn check_samples(&self, report: &ApplicationReport) -> Result<()> {
        let has_samples = self
            .plan
            .feed
            .topics
            .values()
            .any(|samples| !samples.is_empty());
        let rejects_records =
            report.has(FindingKind::MissingOutput) || self.service.exits >= MAX_EXITS;
        if !has_samples || !rejects_records {
            return Ok(());
        }
        let has_done = |count| report.rules.iter().any(|rule| rule.done == count);
        if has_done(1) || has_done(self.feed.sample_count()) {
            return Err(CrashTestError::RepeatedSamples);
        }
        self.feed
            .event_id_path()
            .map_or(Ok(()), |path| Err(CrashTestError::ChangedSamples(path)))
    }

    pub(super) async fn check(&mut self) -> Result<ApplicationReport> {
        let mut traffic = self.handle.traffic().await?;
        let mut options = self.plan.options.clone();
        if !options.strict {
            // The rounds show whether these lose anything.
            options
                .allowed
                .extend([FindingKind::EarlyCommit, FindingKind::Unacked]);
        }
        self.reader
            .update(&mut self.topics, &mut traffic, &options.rules)
            .await?;
        let report = ApplicationReport::new(Recording {
            broker: crate::describe_broker(self.spec),
            traffic,
            topics: self.topics.clone(),
            options,
            crash_test: None,
        });
        let early = FindingKind::EarlyCommit;
        if self.service.early_commits == EarlyCommits::NotSeen
            && report.has(early)
            && !self.plan.options.allowed.contains(&early)
        {
            self.service.early_commits = EarlyCommits::Seen;
        }
        Ok(report)
    }

    /// `None` while the service may still do its work. One that commits first writes its outputs later.
    fn decision(
        &self,
        report: &ApplicationReport,
        without_progress: Duration,
    ) -> Option<RoundStatus> {
        if report.conclusion() == Conclusion::Pass {
            return Some(RoundStatus::Passed);
        }
        let worst = report.findings.first()?;
        let limit = self.wait_limits().for_finding(worst.kind);
        let status = if worst.severity == Severity::Error {
            RoundStatus::Failed
        } else {
            RoundStatus::Undecided
        };
        (without_progress >= limit).then(|| status(worst.message.clone()))
    }
}
