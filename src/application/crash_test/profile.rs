//! The measured behavior of the service. The feed and the time limits adapt to it.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_supervisor::FaultApi;

use super::feed::BadInput;
use super::progress::Pace;
use super::wait_limits::{MOMENT, with_margin};

#[derive(Debug, Default)]
pub(super) struct ServiceProfile {
    /// How long the first start took; `None` until then.
    pub start_time: Option<Duration>,
    /// How long the service took for a record in the first round. Zero for a fast service.
    pub time_per_record: Duration,
    /// How long the service has needed for each burst of inputs.
    pub catch_up_times: Vec<Duration>,
    /// Zero until the service has committed.
    pub commit_interval: Duration,
    /// The output topics to which the test can make the service write.
    pub output_topics: Vec<OutputTopic>,
    /// Whether the records of the first round have caused a request to a dependency.
    pub uses_dependencies_regularly: bool,
    pub has_begun_fault_round: bool,
    pub second_instance: SecondInstance,
    /// The steps that the service has taken only under a fault, such as the Produce for a dead letter.
    pub triggers: BTreeMap<FaultApi, Trigger>,
}

#[derive(Debug, Clone)]
pub(super) struct OutputTopic {
    pub name: String,
    /// The fault that causes a write, if this is a topic for dead letters.
    pub trigger: Option<Trigger>,
}

/// A fault that makes a service take a step which it otherwise does not take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    DependencyOutage,
    ErrorResponses,
    BadInput(BadInput),
}

/// The result of starting a second instance of the service beside the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SecondInstance {
    #[default]
    Untried,
    Runs,
    Exits,
    DoesNotJoin,
    /// It has the transactional id or the group instance id of the first one.
    SharesIds,
}

impl ServiceProfile {
    /// How long a round waits for a commit that a correct service may never send.
    pub(super) fn time_to_commit(&self) -> Duration {
        with_margin(self.commit_interval) + MOMENT
    }

    pub(super) fn pace(&self) -> Pace {
        // Some catch-ups include a start or a back-off, so the median fits better than the mean.
        let mut times = self.catch_up_times.clone();
        times.sort_unstable();
        Pace {
            start: self.start_time.unwrap_or_default(),
            catch_up: times.get(times.len() / 2).copied().unwrap_or_default(),
            commit_interval: self.commit_interval,
        }
    }

    pub(super) fn forget_trigger_of(&mut self, name: &str) {
        if let Some(topic) = self
            .output_topics
            .iter_mut()
            .find(|topic| topic.name == name)
        {
            topic.trigger = None;
        }
    }

    /// Whether the service has written to this topic without a fault.
    pub(super) fn is_regular_output(&self, name: &str) -> bool {
        self.output_topics
            .iter()
            .any(|topic| topic.name == name && topic.trigger.is_none())
    }

    pub(super) fn is_for_dead_letters(&self, name: &str) -> bool {
        self.output_topics
            .iter()
            .any(|topic| topic.name == name && topic.trigger.is_some())
    }
}

impl SecondInstance {
    /// Why two instances cannot run, and what would help; `None` unless that is known.
    pub(super) fn obstacle(self) -> Option<String> {
        let why = match self {
            Self::Untried | Self::Runs => return None,
            Self::Exits => "exits",
            Self::DoesNotJoin => {
                "does not join the group, or waits for a lock that the first instance holds"
            }
            Self::SharesIds => "has the same transactional.id or group.instance.id",
        };
        Some(format!(
            "a second instance {why}: use $CHRONIK_INSTANCE in its ids and directories, and $CHRONIK_INSTANCE_PORT as its port"
        ))
    }
}
