//! The state that each round aims at, as the recorded traffic shows it. A round passes only with its evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_supervisor::traffic::{FaultPeriod, FetchedRange, IncidentKind, Traffic};
use chronik_supervisor::{Fault, FaultApi, ProcessFault, ServiceFault};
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The rules hold, which needs inputs and outputs. The check at the end of each round shows that.
    Outputs,
    RequestHit,
    DependencyHit,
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
    /// The service has asked where a partition begins or ends.
    OffsetReset,
}

/// The part of a recording that belongs to one round.
pub(crate) struct RoundTraffic<'a> {
    pub recording: &'a Recording,
    pub began: Duration,
}

impl Evidence {
    pub(crate) fn is_in(self, round: &RoundTraffic<'_>) -> bool {
        let mut faults = round.faults();
        match self {
            Self::Outputs => true,
            Self::RequestHit => faults.any(|period| matches!(period.fault, Fault::Client(_))),
            Self::DependencyHit => faults.any(|period| {
                matches!(
                    period.fault,
                    Fault::Application(ServiceFault::Dependency(..))
                )
            }),
            Self::UnfinishedInputs => faults.any(|period| round.has_interrupted_work(period)),
            Self::AbortedInputFetched => round.has_fetched_aborted_input(),
            Self::BadInputFetched => round.has_fetched_bad_input(),
            Self::OtherInstance => faults.any(|period| round.has_shared_work(period)),
            Self::LostMembership => round.has_lost_membership(|_| true),
            Self::RefusedCommit => round.has_lost_membership(|api| {
                [FaultApi::OffsetCommit, FaultApi::TxnOffsetCommit].contains(&api)
            }),
            Self::ProgressWithoutNode => faults.any(|period| round.has_worked_during_kill(period)),
            Self::OffsetReset => round.has_succeeded(FaultApi::ListOffsets),
        }
    }

    /// Says what did not happen, for a round without this evidence.
    pub(crate) fn describe_absence(self) -> &'static str {
        match self {
            Self::Outputs => "the service wrote no output",
            Self::RequestHit => "the fault hit no request",
            Self::DependencyHit => "the fault hit no request to the dependency",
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
            Self::OffsetReset => {
                "the service never asked where a partition begins, so it may keep its offsets itself"
            }
        }
    }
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

    /// A service without an input topic has no commits, and the rounds hold its writes instead.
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

    fn has_lost_membership(&self, is_relevant: impl Fn(FaultApi) -> bool) -> bool {
        let mut incidents = self
            .traffic()
            .incidents
            .iter()
            .filter(|incident| incident.at >= self.began);
        incidents.any(|incident| match incident.kind {
            IncidentKind::Error(api, code) => {
                is_relevant(api) && LOST_MEMBERSHIP.iter().any(|error| error.code() == code)
            }
            IncidentKind::NoResponse | IncidentKind::Rebalance => false,
        })
    }

    fn has_worked_during_kill(&self, period: &FaultPeriod) -> bool {
        let traffic = self.traffic();
        let down = period.began..=period.ended.unwrap_or(traffic.now);
        let has_produced = traffic.batches.iter().any(|batch| {
            down.contains(&batch.sent) && (batch.acks == 0 || batch.acked_offset().is_some())
        });
        let has_fetched = traffic
            .fetches
            .iter()
            .any(|fetch| down.contains(&fetch.at) && fetch.records > 0);
        matches!(period.fault, Fault::Process(_, ProcessFault::Kill))
            && (has_produced || has_fetched)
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
