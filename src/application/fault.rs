//! The faults of `run --faults`. A round of `crash-test` with the same name has the same fault.

use std::fmt;
use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi, RequestFilter};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

/// The default of Apache Kafka's `broker.session.timeout.ms`.
pub(crate) const KAFKA_OUTAGE: Duration = Duration::from_secs(9);

/// The steps that most often hide a loss come first.
pub(crate) const STEPS: [FaultApi; 6] = [
    FaultApi::Produce,
    FaultApi::OffsetCommit,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
    FaultApi::Fetch,
    FaultApi::JoinGroup,
];

/// docs/applications.md explains each. None needs control of the application's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunFault {
    LeaderKill,
    LeaderPause,
    DiskFull,
    RollingRestart,
    NetworkPartition,
    LongOutage,
    Chaos,
    AppKill,
    LateEndTxn,
    LostResponse(FaultApi),
    Retry(FaultApi),
}

impl RunFault {
    pub fn all() -> Vec<Self> {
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
        for step in STEPS
            .into_iter()
            .filter(|step| *step != FaultApi::JoinGroup)
        {
            all.extend([Self::LostResponse(step), Self::Retry(step)]);
        }
        all
    }

    /// Whether the fault hits one request, and so takes no time.
    pub(crate) fn is_of_request(self) -> bool {
        matches!(self, Self::LostResponse(_) | Self::Retry(_))
    }
}

impl fmt::Display for RunFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaderKill => f.write_str("leader-kill"),
            Self::LeaderPause => f.write_str("leader-pause"),
            Self::DiskFull => f.write_str("disk-full"),
            Self::RollingRestart => f.write_str("rolling-restart"),
            Self::NetworkPartition => f.write_str("network-partition"),
            Self::LongOutage => f.write_str("long-outage"),
            Self::Chaos => f.write_str("chaos"),
            Self::AppKill => f.write_str("app-kill"),
            Self::LateEndTxn => f.write_str("late-end-txn"),
            Self::LostResponse(step) => write!(f, "lost-{step}-response"),
            Self::Retry(step) => write!(f, "retry-{step}"),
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
