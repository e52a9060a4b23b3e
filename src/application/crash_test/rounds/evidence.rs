//! The state that each round aims at, as the recorded traffic shows it. A round passes only with its evidence.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_supervisor::traffic::{FaultPeriod, FetchedRange, IncidentKind, Traffic};
use chronik_supervisor::{
    ClientEffect, DependencyFault, Fault, FaultApi, ProcessFault, ServiceFault,
};
use kafka_protocol::ResponseError;

use crate::Recording;
use crate::outcome::BatchState;

/// The errors with which a coordinator tells a member that it has lost its partitions.
const LOST_MEMBERSHIP: [ResponseError; 5] = [
    ResponseError::UnknownMemberId,
    ResponseError::IllegalGeneration,
    ResponseError::FencedMemberEpoch,
    ResponseError::StaleMemberEpoch,
    ResponseError::FencedInstanceId,
];

/// A held commit gets one of these instead if its transaction has timed out before another instance has taken over. Kafka
/// Streams has a timeout of only 10 s.
const FENCED_PRODUCER: [ResponseError; 2] = [
    ResponseError::InvalidProducerEpoch,
    ResponseError::ProducerFenced,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// No evidence beyond the check of the rules, which passes only if there are inputs and outputs.
    Outputs,
    RequestHit,
    /// A request has got an injected error.
    RequestFailed,
    /// A fault has held or dropped a message to a dependency, or its response.
    DependencyHit,
    /// An outage has failed a connection or a request to a dependency.
    DependencyFailed,
    /// [`Self::RequestFailed`] or [`Self::DependencyFailed`].
    WriteFailed,
    /// When the service was killed or got SIGTERM, it had not yet committed some fetched inputs.
    UnfinishedInputs,
    AbortedInputFetched,
    BadInputFetched,
    /// Another member has joined the group, or another instance without a group has started.
    OtherInstance,
    LostMembership,
    RefusedCommit,
    /// The service has produced or fetched while a killed node was down.
    ProgressWithoutNode,
    /// The service has committed offsets while a killed node was down.
    CommitWithoutNode,
    /// The service has ended a transaction while a killed node was down.
    TransactionWithoutNode,
    /// The service has asked where a partition begins or ends.
    OffsetReset,
}

/// The part of a recording that belongs to one round.
pub(crate) struct RoundTraffic<'a> {
    pub recording: &'a Recording,
    pub began: Duration,
    /// The connections and requests to dependencies that faults have failed in this round.
    pub dependency_failures: u64,
}

impl Evidence {
    pub(crate) fn is_in(self, round: &RoundTraffic<'_>) -> bool {
        let mut faults = round.faults();
        match self {
            Self::Outputs => true,
            Self::RequestHit => faults.any(|period| matches!(period.fault, Fault::Client(_))),
            Self::RequestFailed => faults.any(is_injected_error),
            Self::DependencyHit => faults.any(is_fault_of_message),
            Self::DependencyFailed => round.dependency_failures > 0,
            Self::WriteFailed => round.dependency_failures > 0 || faults.any(is_injected_error),
            Self::UnfinishedInputs => faults.any(|period| round.has_interrupted_work(period)),
            Self::AbortedInputFetched => round.has_fetched_aborted_input(),
            Self::BadInputFetched => round.has_fetched_bad_input(),
            Self::OtherInstance => faults.any(|period| round.has_shared_work(period)),
            Self::LostMembership => round.has_error(&LOST_MEMBERSHIP, |_| true),
            Self::RefusedCommit => [&LOST_MEMBERSHIP[..], &FENCED_PRODUCER]
                .iter()
                .any(|errors| {
                    round.has_error(errors, |api| {
                        [FaultApi::OffsetCommit, FaultApi::TxnOffsetCommit].contains(&api)
                    })
                }),
            Self::ProgressWithoutNode => round.down_times().any(|down| round.has_worked_in(&down)),
            Self::CommitWithoutNode => round.down_times().any(|down| {
                let commits = &round.traffic().commits;
                commits.iter().any(|commit| down.contains(&commit.at))
            }),
            Self::TransactionWithoutNode => round.down_times().any(|down| {
                let ends = &round.traffic().transaction_ends;
                ends.iter()
                    .any(|end| end.is_acked && down.contains(&end.sent))
            }),
            Self::OffsetReset => round.has_succeeded(FaultApi::ListOffsets),
        }
    }

    /// Says what did not happen, for a round without this evidence.
    pub(crate) fn describe_absence(self) -> &'static str {
        match self {
            Self::Outputs => "the service wrote no output",
            Self::RequestHit | Self::RequestFailed | Self::WriteFailed => {
                "the fault hit no request"
            }
            Self::DependencyHit | Self::DependencyFailed => {
                "the fault hit no request to the dependency"
            }
            Self::UnfinishedInputs => {
                "the service had committed all its inputs each time that it was stopped"
            }
            Self::AbortedInputFetched => "the service did not fetch the aborted records",
            Self::BadInputFetched => "the service did not fetch the bad records",
            Self::OtherInstance => "the group did not rebalance",
            Self::LostMembership => {
                "the coordinator never told the service that it had lost its partitions"
            }
            Self::RefusedCommit => "the coordinator refused no commit of the service",
            Self::ProgressWithoutNode => {
                "the service neither produced nor fetched while the broker was down"
            }
            Self::CommitWithoutNode => {
                "the service committed no offset while its old coordinator was down"
            }
            Self::TransactionWithoutNode => {
                "the service ended no transaction while its old coordinator was down"
            }
            Self::OffsetReset => {
                "the service never asked where a partition begins, so it may keep its offsets itself"
            }
        }
    }
}

fn is_injected_error(period: &FaultPeriod) -> bool {
    matches!(&period.fault, Fault::Client(fault) if matches!(fault.effect, ClientEffect::Fail(..)))
}

/// The rounds record these faults only when they have a message.
fn is_fault_of_message(period: &FaultPeriod) -> bool {
    use DependencyFault::{FailMessage, HoldMessage, HoldResponse, LoseResponse};
    matches!(
        period.fault,
        Fault::Application(ServiceFault::Dependency(
            _,
            HoldMessage(_) | HoldResponse(_) | FailMessage(_) | LoseResponse(_)
        ))
    )
}

impl RoundTraffic<'_> {
    fn traffic(&self) -> &Traffic {
        &self.recording.traffic
    }

    fn faults(&self) -> impl Iterator<Item = &FaultPeriod> {
        self.traffic()
            .faults
            .iter()
            .filter(|period| period.began >= self.began)
    }

    fn fetches(&self) -> impl Iterator<Item = &FetchedRange> {
        self.traffic()
            .fetches
            .iter()
            .filter(|fetch| fetch.at >= self.began)
    }

    /// Whether a kill or a stop met fetched inputs without a commit. Always true for a service that reads no topic.
    fn has_interrupted_work(&self, period: &FaultPeriod) -> bool {
        if !matches!(
            period.fault,
            Fault::Application(ServiceFault::Kill | ServiceFault::Stop)
        ) {
            return false;
        }
        let traffic = self.traffic();
        let mut fetched = BTreeMap::new();
        for fetch in traffic
            .fetches
            .iter()
            .filter(|fetch| fetch.records > 0 && fetch.at <= period.began)
        {
            fetched.insert(&fetch.partition, fetch.offsets.end);
        }
        let has_inputs = !fetched.is_empty();
        for commit in traffic
            .commits
            .iter()
            .filter(|commit| commit.at < period.began)
        {
            if fetched
                .get(&commit.partition)
                .is_some_and(|end| *end <= commit.offset)
            {
                fetched.remove(&commit.partition);
            }
        }
        !has_inputs || !fetched.is_empty()
    }

    fn has_fetched_aborted_input(&self) -> bool {
        self.fetches().any(|fetch| {
            let log = self.recording.topics.logs.get(&fetch.partition);
            let mut batches = log.into_iter().flat_map(|log| &log.batches);
            batches.any(|batch| {
                batch.state == BatchState::Aborted && fetch.offsets.contains(&batch.offset)
            })
        })
    }

    fn has_fetched_bad_input(&self) -> bool {
        self.fetches().any(|fetch| {
            let bad = self.recording.topics.bad_inputs.get(&fetch.partition);
            bad.is_some_and(|offsets| offsets.range(fetch.offsets.clone()).next().is_some())
        })
    }

    fn has_shared_work(&self, period: &FaultPeriod) -> bool {
        let traffic = self.traffic();
        let is_arrival = matches!(
            period.fault,
            Fault::Application(ServiceFault::SecondInstance | ServiceFault::ExtraMember)
        );
        let has_group = traffic
            .clients
            .iter()
            .any(|client| client.last_success.contains_key(&FaultApi::JoinGroup));
        let has_rebalanced = traffic.incidents.iter().any(|incident| {
            incident.kind == IncidentKind::Rebalance && incident.at >= period.began
        });
        is_arrival && (has_rebalanced || !has_group)
    }

    fn has_error(&self, errors: &[ResponseError], is_relevant: impl Fn(FaultApi) -> bool) -> bool {
        let mut incidents = self
            .traffic()
            .incidents
            .iter()
            .filter(|incident| incident.at >= self.began);
        incidents.any(|incident| match incident.kind {
            IncidentKind::Error(api, code) => {
                is_relevant(api) && errors.iter().any(|error| error.code() == code)
            }
            IncidentKind::NoResponse | IncidentKind::Rebalance => false,
        })
    }

    /// The times in which a killed node was down.
    fn down_times(&self) -> impl Iterator<Item = RangeInclusive<Duration>> {
        self.faults()
            .filter(|period| matches!(period.fault, Fault::Process(_, ProcessFault::Kill)))
            .map(|kill| kill.began..=kill.ended.unwrap_or(self.traffic().now))
    }

    fn has_worked_in(&self, down: &RangeInclusive<Duration>) -> bool {
        let traffic = self.traffic();
        let has_produced = traffic.batches.iter().any(|batch| {
            down.contains(&batch.sent) && (batch.acks == 0 || batch.acked_offset().is_some())
        });
        let has_fetched = traffic
            .fetches
            .iter()
            .any(|fetch| down.contains(&fetch.at) && fetch.records > 0);
        has_produced || has_fetched
    }

    fn has_succeeded(&self, api: FaultApi) -> bool {
        let mut successes = self
            .traffic()
            .clients
            .iter()
            .filter_map(|client| client.last_success.get(&api));
        successes.any(|success| success.at >= self.began)
    }
}

#[cfg(test)]
mod tests {
    use chronik_supervisor::traffic::Incident;

    use super::*;

    fn is_refused_commit(api: FaultApi, error: ResponseError) -> bool {
        let mut recording = Recording::default();
        recording.traffic.incidents.push(Incident {
            client: 0,
            at: Duration::ZERO,
            kind: IncidentKind::Error(api, error.code()),
        });
        Evidence::RefusedCommit.is_in(&RoundTraffic {
            recording: &recording,
            began: Duration::ZERO,
            dependency_failures: 0,
        })
    }

    #[test]
    fn a_commit_is_refused_if_its_member_or_its_producer_is_gone() {
        use ResponseError::{InvalidProducerEpoch, NotCoordinator, UnknownMemberId};
        assert!(is_refused_commit(FaultApi::OffsetCommit, UnknownMemberId));
        assert!(is_refused_commit(
            FaultApi::TxnOffsetCommit,
            InvalidProducerEpoch
        ));
        assert!(!is_refused_commit(
            FaultApi::TxnOffsetCommit,
            NotCoordinator
        ));
        assert!(!is_refused_commit(FaultApi::Produce, InvalidProducerEpoch));
    }
}
