//! Model of one Raft group whose processes are killed and whose disks are lost.
//!
//! The model does not store single messages. Each simplification keeps the worst case:
//! - A vote counts for its candidate as soon as it is granted. The candidate becomes leader at any
//!   later time, or never.
//! - An acknowledgement counts as soon as it is sent. An early commit is the strictest case,
//!   because all later leaders must have the entry.
//! - A leader's log stays in flight forever. Each replica may receive its next entry at any time,
//!   even after that leader was deposed or killed, or lost its disk.
//! - A replica never votes in a term that it has already reached, not even for the same candidate.
//!   A vote without effect could only prevent another vote.

use std::array;

use super::log::{End, Log, Term};
use super::recovery::{Flaw, Recovery};

/// The highest term that the checker explores.
pub(super) const TERMS: Term = 2;
/// The longest log that the checker explores. The first entry is the membership.
pub(super) const ENTRIES: u8 = 4;

/// Index of a replica. Replica 0 initializes the group.
pub(super) type Node = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role<const N: usize> {
    Follower,
    Candidate {
        votes: [bool; N],
    },
    /// Log length that each replica has acknowledged. For the leader itself, its synced length.
    Leader {
        acked: [u8; N],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica<const N: usize> {
    pub(super) term: Term,
    pub(super) log: Log,
    pub(super) role: Role<N>,
    pub(super) recovery: Recovery<N>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Group<const N: usize> {
    pub(super) replicas: [Replica<N>; N],
    /// The log that the leader of each term has sent.
    pub(super) sent: [Log; TERMS as usize],
    /// The log up to the last entry acknowledged to a client, and the term of that leader.
    pub(super) acknowledged: (Term, Log),
    pub(super) bounds: Bounds,
    /// True if any term had two leaders.
    pub(super) two_leaders: bool,
}

/// Limits of the exploration: the log length, and how many faults may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bounds {
    pub(super) entries: u8,
    pub(super) kills: u8,
    pub(super) lost_disks: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Campaign(Node),
    Vote {
        voter: Node,
        candidate: Node,
    },
    Win(Node),
    Propose(Node),
    /// The leader has synced its own log.
    Sync(Node),
    Append {
        term: Term,
        to: Node,
    },
    Kill(Node),
    /// The node restarts with an empty disk.
    LoseDisk(Node),
    /// A voter sends its term and its log end to a recovering replica.
    Answer {
        from: Node,
        to: Node,
    },
}

impl<const N: usize> Group<N> {
    pub(super) fn new(bounds: Bounds) -> Self {
        let replica = Replica {
            term: 0,
            log: Log::default(),
            role: Role::Follower,
            recovery: Recovery::Complete,
        };
        Self {
            replicas: [replica; N],
            sent: [Log::default(); TERMS as usize],
            acknowledged: (0, Log::default()),
            bounds,
            two_leaders: false,
        }
    }

    /// Applies a step. `None` if the step is not possible in this state.
    pub(super) fn take(&mut self, step: Step, flaw: Option<Flaw>) -> Option<()> {
        match step {
            Step::Campaign(node) => self.campaign(node),
            Step::Vote { voter, candidate } => self.vote(voter, candidate, flaw),
            Step::Win(node) => self.win(node),
            Step::Propose(node) => self.propose(node),
            Step::Sync(node) => self.acknowledge(node, node, self.replicas[node].log.len()),
            Step::Append { term, to } => self.append(term, to, flaw),
            Step::Kill(node) => self.kill(node, flaw),
            Step::LoseDisk(node) => self.lose_disk(node),
            Step::Answer { from, to } => self.answer(from, to, flaw),
        }
    }

    fn campaign(&mut self, node: Node) -> Option<()> {
        let replica = &mut self.replicas[node];
        let leads = matches!(replica.role, Role::Leader { .. });
        if leads || replica.term == TERMS || replica.recovery != Recovery::Complete {
            return None;
        }
        if replica.log.is_empty() {
            // Only replica 0 may write the first membership.
            (node == 0).then(|| replica.log.push(0))?;
        }
        replica.term += 1;
        let votes = array::from_fn(|voter| voter == node);
        replica.role = Role::Candidate { votes };
        Some(())
    }

    fn vote(&mut self, voter: Node, candidate: Node, flaw: Option<Flaw>) -> Option<()> {
        let Replica {
            term, log, role, ..
        } = self.replicas[candidate];
        let Role::Candidate { mut votes } = role else {
            return None;
        };
        let replica = &mut self.replicas[voter];
        let may_win = replica.term < term && log.end() >= replica.log.end();
        if !may_win || !replica.recovery.may_vote_for(log.end(), flaw) {
            return None;
        }
        replica.term = term;
        replica.role = Role::Follower;
        votes[voter] = true;
        self.replicas[candidate].role = Role::Candidate { votes };
        Some(())
    }

    /// A candidate with a majority of the votes becomes leader and appends its first entry.
    fn win(&mut self, node: Node) -> Option<()> {
        let replica = &mut self.replicas[node];
        let Role::Candidate { votes } = replica.role else {
            return None;
        };
        if votes.iter().filter(|vote| **vote).count() <= N / 2 {
            return None;
        }
        let synced = replica.log.len();
        let acked = array::from_fn(|voter| if voter == node { synced } else { 0 });
        replica.role = Role::Leader { acked };
        self.two_leaders |= !self.sent[replica.term as usize - 1].is_empty();
        self.sent[replica.term as usize - 1] = replica.log;
        // A full log has no space for an entry of the new term.
        let _full = self.propose(node);
        Some(())
    }

    fn propose(&mut self, node: Node) -> Option<()> {
        let replica = &mut self.replicas[node];
        if !matches!(replica.role, Role::Leader { .. }) || replica.log.len() == self.bounds.entries
        {
            return None;
        }
        replica.log.push(replica.term);
        self.sent[replica.term as usize - 1] = replica.log;
        Some(())
    }

    /// A replica receives and stores the next entry that the leader of `term` has sent.
    fn append(&mut self, term: Term, to: Node, flaw: Option<Flaw>) -> Option<()> {
        let sent = self.sent[term as usize - 1];
        let replica = &mut self.replicas[to];
        let leads = matches!(replica.role, Role::Leader { .. });
        if sent.is_empty() || replica.term > term || (replica.term == term && leads) {
            return None;
        }
        replica.recovery.accept_append(sent, flaw)?;
        let matched = replica.log.follow(sent);
        replica.term = term;
        replica.role = Role::Follower;
        replica.recovery.check_complete(replica.log.end(), flaw);
        let leads = |node: &Node| {
            let replica = &self.replicas[*node];
            replica.term == term && matches!(replica.role, Role::Leader { .. })
        };
        if let Some(leader) = (0..N).find(leads) {
            let _known = self.acknowledge(leader, to, matched);
        }
        Some(())
    }

    /// Records that `node` has the leader's log up to `matched`. Entries on a majority are
    /// acknowledged to clients once they end with an entry of the leader's own term.
    fn acknowledge(&mut self, leader: Node, node: Node, matched: u8) -> Option<()> {
        let replica = &mut self.replicas[leader];
        let Role::Leader { acked } = &mut replica.role else {
            return None;
        };
        let own_term = node == leader || replica.log.up_to(matched).end().0 == replica.term;
        if acked[node] >= matched || !own_term {
            return None;
        }
        acked[node] = matched;
        let mut sorted = *acked;
        sorted.sort_unstable();
        let committed = replica.log.up_to(sorted[(N - 1) / 2]);
        let is_news = !self.acknowledged.1.contains(committed);
        if committed.end().0 == replica.term && is_news {
            self.acknowledged = (replica.term, committed);
        }
        Some(())
    }

    /// A killed leader loses the entries that it has sent but not synced. Killing another replica
    /// has the same effect as losing its messages.
    fn kill(&mut self, node: Node, flaw: Option<Flaw>) -> Option<()> {
        self.bounds.kills = self.bounds.kills.checked_sub(1)?;
        self.stop(node)?;
        for replica in &mut self.replicas {
            replica.recovery.see_restart(flaw);
        }
        Some(())
    }

    fn stop(&mut self, node: Node) -> Option<()> {
        let replica = &mut self.replicas[node];
        let Role::Leader { acked } = replica.role else {
            replica.role = Role::Follower;
            return None;
        };
        replica.log = replica.log.up_to(acked[node]);
        replica.role = Role::Follower;
        Some(())
    }

    /// Only one disk is lost at a time: all other replicas must be complete.
    fn lose_disk(&mut self, node: Node) -> Option<()> {
        self.bounds.lost_disks = self.bounds.lost_disks.checked_sub(1)?;
        let complete = (0..N)
            .filter(|other| *other != node)
            .all(|other| self.replicas[other].recovery == Recovery::Complete);
        let emptied = Self::new(self.bounds).replicas[node];
        complete.then(|| {
            self.replicas[node] = Replica {
                recovery: Recovery::start(),
                ..emptied
            };
        })
    }

    fn answer(&mut self, from: Node, to: Node, flaw: Option<Flaw>) -> Option<()> {
        let Replica {
            term,
            log,
            role,
            recovery,
            ..
        } = self.replicas[from];
        let end = match role {
            Role::Leader { acked } if flaw == Some(Flaw::SyncedEnd) => log.up_to(acked[from]).end(),
            _ => log.end(),
        };
        (recovery == Recovery::Complete).then_some(())?;
        self.replicas[to].recovery.hear(from, term, end)?;
        self.recover(to, flaw);
        Some(())
    }

    /// Sets the term and the log end to reach, once enough voters have answered.
    fn recover(&mut self, node: Node, flaw: Option<Flaw>) {
        let replica = &mut self.replicas[node];
        if let Some((term, end)) = replica.recovery.outcome(node) {
            let is_new = flaw == Some(Flaw::EmptyIsNew) && end == End::default();
            replica.term = if is_new { 0 } else { term };
            replica.recovery = Recovery::Refilling { until: end };
            replica.recovery.check_complete(replica.log.end(), flaw);
        }
    }
}
