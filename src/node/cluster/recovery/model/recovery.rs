//! Recovery of a replica that lost its log. The product decides when it ends, and what the replica may do.

use chronik_model::{MemberId, NodeId};

use super::group::Node;
use super::log::{End, Log, Term};
use crate::cluster::recovery::reports::{RecoveringReplica, ReplicaReport};
use crate::raft::RecoveryState;
use crate::storage::LogPosition;

/// A mistake in the recovery rule. The model must find each of them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Flaw {
    /// The replica does not ask the other voters. It acknowledges appends at once, and votes again
    /// when its log reaches an index that it derives from the first append.
    GuessedEnd,
    /// Earlier answers still count after a voter was restarted.
    OldAnswers,
    /// A leader answers with the end of its synced log instead of the log that it has sent.
    SyncedEnd,
    /// A group without entries counts as new although its voters have voted.
    EmptyIsNew,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Recovery<const N: usize> {
    /// The replica has its whole log.
    Complete,
    /// The replica waits for the other voters' answers. It neither votes nor stores entries.
    Asking([Voter; N]),
    /// The replica stores entries, and votes only for logs that have reached `until`.
    Refilling { until: End },
}

/// What a recovering replica knows about another voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Voter {
    Unknown,
    Answered(Term, End),
}

impl<const N: usize> Recovery<N> {
    pub(super) fn start() -> Self {
        Self::Asking([Voter::Unknown; N])
    }

    fn state(&self) -> RecoveryState {
        match *self {
            Self::Complete => RecoveryState::Complete,
            Self::Asking(_) => RecoveryState::Empty,
            Self::Refilling { until } => position(until).map_or(RecoveryState::Complete, |to| {
                RecoveryState::CatchesUp { to }
            }),
        }
    }

    pub(super) fn may_vote_for(&self, candidate: End, flaw: Option<Flaw>) -> bool {
        let is_guessing = flaw == Some(Flaw::GuessedEnd) && *self != Self::Complete;
        !is_guessing && self.state().allows_vote(position(candidate))
    }

    /// `None` if the replica rejects the append.
    pub(super) fn accept_append(&mut self, sent: Log, flaw: Option<Flaw>) -> Option<()> {
        if self.state().needs_log_ends() {
            (flaw == Some(Flaw::GuessedEnd)).then_some(())?;
            // A new leader first sends entries from the middle of its log.
            let until = (0, sent.len().div_ceil(2));
            *self = Self::Refilling { until };
        }
        Some(())
    }

    /// Moves from `Refilling` to `Complete` once the log end `own` has reached the target.
    pub(super) fn check_complete(&mut self, own: End, flaw: Option<Flaw>) {
        let Self::Refilling { until } = *self else {
            return;
        };
        let by_index = flaw == Some(Flaw::GuessedEnd) && own.1 >= until.1;
        if own >= until || by_index {
            *self = Self::Complete;
        }
    }

    /// Records a voter's first response. Returns `None` if the state did not change.
    pub(super) fn hear(&mut self, from: Node, term: Term, end: End) -> Option<()> {
        let Self::Asking(voters) = self else {
            return None;
        };
        (voters[from] == Voter::Unknown).then(|| voters[from] = Voter::Answered(term, end))
    }

    /// A voter was restarted. After other voters had answered, its old process may have committed
    /// entries with acknowledgements of this replica's lost log. So all voters are asked again.
    pub(super) fn see_restart(&mut self, flaw: Option<Flaw>) {
        if matches!(self, Self::Asking(_)) && flaw != Some(Flaw::OldAnswers) {
            *self = Self::start();
        }
    }

    /// The term and the log end to reach, if the answers so far are enough for the replica `me`.
    pub(super) fn outcome(&self, me: Node) -> Option<(Term, End)> {
        let Self::Asking(voters) = self else {
            return None;
        };
        let id = |node: Node| NodeId(node as u64 + 1);
        let report = |node, term: Term, end, recovery| ReplicaReport {
            member: MemberId::new(id(node), 0),
            term: term.into(),
            last: position(end),
            recovery,
            leads: false,
            configurations: None,
        };
        let reports = voters
            .iter()
            .enumerate()
            .filter_map(|(node, voter)| match *voter {
                Voter::Answered(term, end) => {
                    Some((id(node), report(node, term, end, RecoveryState::Complete)))
                }
                Voter::Unknown => None,
            });
        let replica = RecoveringReplica {
            own: report(me, 0, End::default(), RecoveryState::Empty),
            others: (0..N).filter(|node| *node != me).map(id).collect(),
            are_changing: false,
            reports: reports.collect(),
            announced_term: 0,
        };
        let target = replica.recovery_target()?;
        let end = target
            .end
            .map(|end| (end.term as Term, end.index as u8 + 1));
        Some((target.term as Term, end.unwrap_or_default()))
    }
}

fn position((term, length): End) -> Option<LogPosition> {
    let index = u64::from(length.checked_sub(1)?);
    Some(LogPosition {
        term: term.into(),
        index,
    })
}
