//! The faults of `run --faults`. A round of `crash-test` with the same name has the same fault.

use std::fmt;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_supervisor::{ClientEffect, FaultApi, KafkaError, RequestFilter};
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

/// The other requests that a running client sends again and again.
const FURTHER_STEPS: [FaultApi; 4] = [
    FaultApi::Heartbeat,
    FaultApi::ConsumerGroupHeartbeat,
    FaultApi::AddPartitionsToTxn,
    FaultApi::AddOffsetsToTxn,
];

/// One error, or the errors that one restart of a broker causes, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ErrorSequence(Vec<KafkaError>);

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
        all.extend(FURTHER_STEPS.map(Self::Retry));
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

impl ErrorSequence {
    /// Each error of a request alone, and then each with the errors that can follow it.
    pub(crate) fn all_of(step: FaultApi) -> Vec<Self> {
        let sequences = KafkaError::all_of(step).flat_map(|first| {
            first
                .follow_up_sequences()
                .into_iter()
                .map(move |follow_ups| Self([vec![first], follow_ups].concat()))
        });
        KafkaError::all_of(step)
            .map(Self::from)
            .chain(sequences)
            .collect()
    }

    pub(crate) fn first(&self) -> KafkaError {
        self.0[0]
    }

    pub(crate) fn all(&self) -> &[KafkaError] {
        &self.0
    }

    fn follow_ups(&self) -> &[KafkaError] {
        &self.0[1..]
    }

    /// Describes the fault for the report of a failure.
    pub(crate) fn describe(&self) -> String {
        let first = self.first();
        let name = |error: &KafkaError| ErrorCode(error.injected.code).name();
        let effect = if first.injected.is_executed {
            "was executed, but got"
        } else {
            "got"
        };
        let mut sentences = vec![format!(
            "One {} request {effect} {}. Kafka returns that when {}.",
            first.api,
            name(&first),
            first.situation
        )];
        sentences.extend(self.follow_ups().iter().map(|next| {
            format!(
                "The next {} request, if there was one, got {}.",
                next.api,
                name(next)
            )
        }));
        sentences.join(" ")
    }
}

impl From<KafkaError> for ErrorSequence {
    fn from(error: KafkaError) -> Self {
        Self(vec![error])
    }
}

impl fmt::Display for ErrorSequence {
    /// The names of the errors, with `+` between them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first())?;
        self.follow_ups()
            .iter()
            .try_for_each(|next| write!(f, "+{}", ErrorCode(next.injected.code).name()))
    }
}

/// Loses the response to one request of `step`. Of produce requests, it hits only those for the topic `output`.
pub(crate) fn lost_response(step: FaultApi, output: Option<&str>) -> ClientEffect {
    ClientEffect::LoseResponse(RequestFilter {
        topic: output
            .filter(|_| step == FaultApi::Produce)
            .map(String::from),
        count: Some(1),
        ..RequestFilter::all(step)
    })
}
