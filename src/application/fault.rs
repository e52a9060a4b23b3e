//! The faults of `run --faults` and `crash-test`. A name means the same fault in both commands.

use std::fmt;
use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi, RequestFilter};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

/// The default of Apache Kafka's `broker.session.timeout.ms`.
pub(crate) const KAFKA_OUTAGE: Duration = Duration::from_secs(9);

/// The steps that most often hide a loss come first.
const STEPS: [FaultApi; 6] = [
    FaultApi::Produce,
    FaultApi::OffsetCommit,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
    FaultApi::Fetch,
    FaultApi::JoinGroup,
];

/// docs/crash-test.md and docs/applications.md explain each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplicationFault {
    NoFault,
    KillBefore(FaultApi),
    KillAfter(FaultApi),
    LostResponse(FaultApi),
    Retry(FaultApi),
    Write(WriteFault),
    DependencyOutage,
    Input(InputFault),
    LateEndTxn,
    Sigterm,
    AbortedInput,
    SecondInstance,
    FrozenInstance,
    NoOffsets,
    LeaderKill,
    LeaderPause,
    DiskFull,
    RollingRestart,
    NetworkPartition,
    LongOutage,
    Chaos,
    AppKill,
}

/// What happens at each message that the service sends to a dependency for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteFault {
    KillBefore,
    KillAfter,
    Fail,
    LoseResponse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputFault {
    Repeated,
    Malformed,
    Tombstone,
    UnknownSchema,
}

impl WriteFault {
    const ALL: [Self; 4] = [
        Self::KillBefore,
        Self::KillAfter,
        Self::Fail,
        Self::LoseResponse,
    ];

    /// Whether the message reaches the dependency.
    pub(crate) fn delivers(self) -> bool {
        matches!(self, Self::KillAfter | Self::LoseResponse)
    }

    fn name(self) -> &'static str {
        match self {
            Self::KillBefore => "kill-before-write",
            Self::KillAfter => "kill-after-write",
            Self::Fail => "failed-write",
            Self::LoseResponse => "lost-write-response",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::KillBefore => {
                "The service was killed while a message to its dependency was on its way."
            }
            Self::KillAfter => {
                "The service was killed right after its dependency had executed a message."
            }
            Self::Fail => "A connection to the dependency was reset before a message arrived.",
            Self::LoseResponse => "The dependency executed a message, and its response was lost.",
        }
    }
}

impl InputFault {
    const ALL: [Self; 4] = [
        Self::Repeated,
        Self::Malformed,
        Self::Tombstone,
        Self::UnknownSchema,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Repeated => "repeated-input",
            Self::Malformed => "malformed-input",
            Self::Tombstone => "tombstone",
            Self::UnknownSchema => "unknown-schema",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Repeated => "Each input partition had a copy of a record.",
            Self::Malformed => "Each input partition had a record that cannot be parsed.",
            Self::Tombstone => "Each input partition had a record without a value.",
            Self::UnknownSchema => "Each input partition had a record with an unknown schema id.",
        }
    }
}

impl ApplicationFault {
    /// The rounds of `crash-test`, in the order in which they run.
    pub fn of_crash_test() -> Vec<Self> {
        let mut all = vec![Self::NoFault];
        all.extend(WriteFault::ALL.map(Self::Write));
        all.push(Self::DependencyOutage);
        for step in STEPS {
            all.extend([Self::KillBefore(step), Self::KillAfter(step)]);
        }
        all.extend(Self::of_requests());
        all.extend([
            Self::Sigterm,
            Self::AbortedInput,
            Self::SecondInstance,
            Self::FrozenInstance,
            Self::LeaderKill,
            Self::NoOffsets,
        ]);
        // After a bad input, the rules accept outputs without an input.
        all.extend(InputFault::ALL.map(Self::Input));
        all
    }

    /// The faults of `run --faults`. They need no control of the application's input.
    pub fn of_run() -> Vec<Self> {
        let mut all = vec![
            Self::LeaderKill,
            Self::LeaderPause,
            Self::DiskFull,
            Self::RollingRestart,
            Self::NetworkPartition,
            Self::LongOutage,
            Self::Chaos,
            Self::AppKill,
            Self::LateEndTxn,
        ];
        // Faults begin when records flow, and by then a consumer has joined its group.
        let can_hit = |fault: &Self| fault.required_api() != Some(FaultApi::JoinGroup);
        all.extend(Self::of_requests().filter(can_hit));
        all
    }

    fn of_requests() -> impl Iterator<Item = Self> {
        STEPS
            .into_iter()
            .flat_map(|step| [Self::LostResponse(step), Self::Retry(step)])
    }

    /// Whether the fault hits one request, and so takes no time.
    pub(crate) fn is_of_request(self) -> bool {
        matches!(self, Self::LostResponse(_) | Self::Retry(_))
    }

    /// The Kafka API that an application must use for this fault to apply, if any.
    pub(crate) fn required_api(self) -> Option<FaultApi> {
        match self {
            Self::KillBefore(step)
            | Self::KillAfter(step)
            | Self::LostResponse(step)
            | Self::Retry(step) => Some(step),
            Self::SecondInstance | Self::FrozenInstance => Some(FaultApi::JoinGroup),
            Self::AbortedInput | Self::NoOffsets | Self::Input(_) => Some(FaultApi::Fetch),
            _ => None,
        }
    }

    /// What a round of `crash-test` did, as a sentence. The faults that only `run` has get their name.
    pub fn description(self) -> String {
        match self {
            Self::NoFault => "None, so the rule or the service is wrong.".into(),
            Self::KillBefore(step) => {
                format!("The service was killed while its {step} request was on its way.")
            }
            Self::KillAfter(step) => {
                format!("The service was killed right after its {step} request had succeeded.")
            }
            Self::LostResponse(step) => {
                format!("The broker executed one {step} request, and its response was lost.")
            }
            Self::Retry(step) => {
                format!("One {step} request got a retriable error, and later ones succeeded.")
            }
            Self::Write(fault) => fault.description().into(),
            Self::Input(fault) => format!(
                "{} The service must skip it, or send it to a dead-letter topic.",
                fault.description()
            ),
            Self::DependencyOutage => "The dependency was unreachable for some seconds.".into(),
            Self::Sigterm => "The service got SIGTERM while it was processing records.".into(),
            Self::AbortedInput => "The input had records of an aborted transaction.".into(),
            Self::SecondInstance => {
                "A second member of the group took over partitions, and gave them back.".into()
            }
            Self::FrozenInstance => {
                "An instance was paused, and went on after its partitions had moved.".into()
            }
            Self::LeaderKill => {
                "A leader was killed, and its partitions had none for as long as in Kafka.".into()
            }
            Self::LeaderPause
            | Self::DiskFull
            | Self::RollingRestart
            | Self::NetworkPartition
            | Self::LongOutage
            | Self::Chaos
            | Self::LateEndTxn
            | Self::AppKill => self.to_string(),
            Self::NoOffsets => {
                "The service was killed before its first commit, and more records arrived.".into()
            }
        }
    }
}

impl fmt::Display for ApplicationFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoFault => f.write_str("no-fault"),
            Self::KillBefore(step) => write!(f, "kill-before-{step}"),
            Self::KillAfter(step) => write!(f, "kill-after-{step}"),
            Self::LostResponse(step) => write!(f, "lost-{step}-response"),
            Self::Retry(step) => write!(f, "retry-{step}"),
            Self::Write(fault) => f.write_str(fault.name()),
            Self::Input(fault) => f.write_str(fault.name()),
            Self::DependencyOutage => f.write_str("dependency-outage"),
            Self::LateEndTxn => f.write_str("late-end-txn"),
            Self::Sigterm => f.write_str("sigterm"),
            Self::AbortedInput => f.write_str("aborted-input"),
            Self::SecondInstance => f.write_str("second-instance"),
            Self::FrozenInstance => f.write_str("frozen-instance"),
            Self::LeaderKill => f.write_str("leader-kill"),
            Self::LeaderPause => f.write_str("leader-pause"),
            Self::DiskFull => f.write_str("disk-full"),
            Self::RollingRestart => f.write_str("rolling-restart"),
            Self::NetworkPartition => f.write_str("network-partition"),
            Self::LongOutage => f.write_str("long-outage"),
            Self::Chaos => f.write_str("chaos"),
            Self::AppKill => f.write_str("app-kill"),
            Self::NoOffsets => f.write_str("no-offsets"),
        }
    }
}

/// Loses the response to one request of `step`. Of produce requests, it hits only those for the topic `output`.
pub(crate) fn lost_response(step: FaultApi, output: Option<&str>) -> ClientEffect {
    ClientEffect::LoseResponse(one_request(step, output))
}

/// Fails one request with an error that Apache Kafka returns for `step` during a failover, without executing it.
pub(crate) fn retriable_error(step: FaultApi, output: Option<&str>) -> ClientEffect {
    let error = match step {
        FaultApi::Produce => ResponseError::NotEnoughReplicas,
        FaultApi::Fetch => ResponseError::NotLeaderOrFollower,
        _ => ResponseError::CoordinatorLoadInProgress,
    };
    ClientEffect::Fail(one_request(step, output), error.code())
}

fn one_request(api: FaultApi, output: Option<&str>) -> RequestFilter {
    RequestFilter {
        api,
        topic: output
            .filter(|_| api == FaultApi::Produce)
            .map(String::from),
        count: Some(1),
    }
}
