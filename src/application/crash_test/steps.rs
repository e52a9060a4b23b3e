//! Learns the steps and the outputs of the service from its traffic.

use std::collections::BTreeMap;

use chronik_model::NodeId;
use chronik_supervisor::FaultApi;
use tokio::time::Instant;

use super::faults::{AUTO_COMMIT, MOMENT};
use super::{ApplicationFault, CrashTest, Load, Result, STEP_TIMEOUT};

impl CrashTest<'_> {
    /// Why a round does not apply; `None` if it does.
    pub(super) fn obstacle(&self, round: ApplicationFault) -> Option<String> {
        if let Some(step) = round
            .required_api()
            .filter(|step| !self.activity.steps.contains(step))
        {
            return Some(format!("the service has no {step} step"));
        }
        let why = match round {
            ApplicationFault::AbortedInput if self.plan.feed.topics.is_empty() => {
                "a command feeds the service"
            }
            ApplicationFault::NoOffsets if !self.has_committed() => {
                "the service commits no offsets"
            }
            ApplicationFault::SecondInstance | ApplicationFault::FrozenInstance
                if self.has_fixed_id() && !self.plan.only.contains(&round) =>
            {
                "it kept its transactional.id or group.instance.id after a restart, so two instances may share it; \
                 if each has its own, run this round with --only"
            }
            _ => return None,
        };
        Some(why.to_owned())
    }

    /// Estimates the time between two commits, if the service commits.
    pub(super) async fn measure_commit_interval(&mut self) -> Result<()> {
        let within = if self.activity.steps.contains(&FaultApi::JoinGroup) {
            STEP_TIMEOUT
        } else {
            // A consumer without a group may keep its offsets elsewhere.
            AUTO_COMMIT + MOMENT
        };
        let waiting = Instant::now();
        if !self.wait(Load::Steady, within, Self::has_committed).await? {
            return Ok(());
        }
        // A timer of the service cannot have started before the service.
        self.commit_interval = self.started.elapsed();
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
        [FaultApi::OffsetCommit, FaultApi::TxnOffsetCommit]
            .iter()
            .any(|step| self.activity.steps.contains(step))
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
