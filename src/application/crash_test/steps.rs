//! Learns the steps and the outputs of the service from its traffic.

use std::collections::BTreeMap;

use chronik_model::NodeId;
use chronik_supervisor::FaultApi;
use tokio::time::Instant;

use super::faults::{AUTO_COMMIT, MOMENT};
use super::round_choice::{DependencyUse, InputKind, ServiceFacts};
use super::{CrashTest, Load, Result};

impl CrashTest<'_> {
    pub(super) fn facts(&self) -> ServiceFacts {
        let mut inputs = self
            .topics
            .logs
            .keys()
            .filter(|partition| self.recording.is_input(partition));
        ServiceFacts {
            steps: self.activity.steps.clone(),
            has_one_partition: inputs.clone().next().is_some()
                && inputs.all(|partition| partition.index == 0),
            input: match self.plan.feed.command {
                Some(_) => InputKind::Command,
                None if self.feed.has_schema() => InputKind::WithSchema,
                None => InputKind::Plain,
            },
            dependencies: match self.plan.dependencies.first() {
                None => DependencyUse::NoneNamed,
                Some(_) if self.relays.iter().any(|relay| relay.message_count() > 0) => {
                    DependencyUse::Relayed
                }
                Some(first) => DependencyUse::Bypassed(first.address()),
            },
        }
    }

    /// Estimates the time between two commits, if the service commits.
    pub(super) async fn measure_commit_interval(&mut self) -> Result<()> {
        let within = if self.activity.steps.contains(&FaultApi::JoinGroup) {
            self.plan.timeout
        } else if self.activity.steps.contains(&FaultApi::Fetch) {
            // A consumer without a group may keep its offsets elsewhere.
            AUTO_COMMIT + MOMENT
        } else {
            return Ok(());
        };
        let waiting = Instant::now();
        if !self.wait(Load::Steady, within, Self::has_committed).await? {
            return Ok(());
        }
        // A client starts its timers at about the time when it connects.
        self.commit_interval = self.first_connected.elapsed();
        if waiting.elapsed() < MOMENT {
            // Some services commit their first records at once, and later ones rarely.
            self.pass_time(Load::Idle, MOMENT).await?;
            let commits = self.activity.commits;
            self.wait(Load::Steady, self.step_timeout(), |test| {
                test.activity.commits > commits
            })
            .await?;
            self.commit_interval = waiting.elapsed();
        }
        Ok(())
    }

    pub(super) fn has_committed(&self) -> bool {
        self.facts().has_committed()
    }

    /// The number of batches that the service has sent to each output topic of the rules.
    pub(super) fn outputs(&self) -> BTreeMap<&str, usize> {
        let mut batches = BTreeMap::<&str, usize>::new();
        for batch in &self.recording.traffic.batches {
            if self.recording.is_output(&batch.partition) {
                *batches.entry(&batch.partition.topic).or_default() += 1;
            }
        }
        batches
    }

    /// The leaders of the partitions of the main output that the service has written to, or else those of its inputs.
    pub(super) async fn used_leaders(&self) -> Result<Vec<NodeId>> {
        let recording = &self.recording;
        let view = self.reader.fetch_metadata().await?;
        let output = self.main_output();
        let written = recording
            .traffic
            .batches
            .iter()
            .rev()
            .map(|batch| &batch.partition)
            .filter(|partition| Some(&*partition.topic) == output);
        let inputs = self
            .topics
            .logs
            .keys()
            .filter(|partition| recording.is_input(partition));
        let mut used: Vec<_> = written.collect();
        if used.is_empty() {
            used.extend(inputs);
        }
        Ok(used
            .iter()
            .filter_map(|partition| view.leader(&partition.topic, partition.index as u32))
            .collect())
    }

    pub(super) fn main_output(&self) -> Option<&str> {
        let batches = self.outputs();
        batches.keys().copied().max_by_key(|topic| batches[topic])
    }
}
