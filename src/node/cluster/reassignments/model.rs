//! Model check of a partition that moves from three nodes to one and back, with a cancellation at any moment.
//!
//! The metadata is the product's [`PartitionImage`], and the leader takes the product's [`next_step`]. Only Raft
//! itself is modeled. A node that is down is one that takes no step, also for the whole of both moves.

use chronik_model::Voters;
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::*;
use crate::metadata::{Reassignment, RecordLoss};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const TARGETS: [&[NodeId]; 2] = [&[NodeId(1)], &NODES];
/// The highest term. Node 1 leads in term 1.
const TERMS: u8 = 2;

const NOTHING_LOST: &str = "a leader has every entry that was committed before its term";
const MAJORITY_HAS_IT: &str =
    "without a move, a majority of the replicas has every committed entry";
const RETURNS: &str = "a replica that has returned becomes the leader";

/// Whether each majority of one configuration has a voter in common with each majority of the other.
fn majorities_intersect(one: &BTreeSet<MemberId>, other: &BTreeSet<MemberId>) -> bool {
    let shared = one.intersection(other).count();
    let needed_of_shared = |size: usize| (size / 2 + 1).saturating_sub(size - shared);
    needed_of_shared(one.len()) + needed_of_shared(other.len()) > shared
}

/// Each entry repeats the membership that is in effect with it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Entry {
    term: u8,
    configurations: Vec<BTreeSet<MemberId>>,
    learners: BTreeSet<MemberId>,
}

impl Entry {
    fn members(&self) -> Members {
        Members {
            voters: self.configurations.iter().flatten().copied().collect(),
            learners: self.learners.clone(),
            is_joint: self.configurations.len() > 1,
            entry: None,
        }
    }

    fn has_majority(&self, counts: impl Fn(MemberId) -> bool) -> bool {
        let ids =
            |voters: &BTreeSet<MemberId>| voters.iter().map(|voter| NodeId(voter.0)).collect();
        let voters = Voters::new(&[], self.configurations.iter().map(ids).collect());
        voters.have_majority(|voter| counts(MemberId(voter.0)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Replica {
    member: MemberId,
    term: u8,
    leads: bool,
    log: Vec<Entry>,
}

impl Replica {
    fn end(&self) -> (Option<u8>, usize) {
        (self.log.last().map(|last| last.term), self.log.len())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    partition: PartitionImage,
    /// The number of [`TARGETS`] that were requested.
    moves: usize,
    replicas: [Option<Replica>; 3],
    committed: Vec<Entry>,
}

/// Nodes are indexes of [`NODES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Move,
    Cancel,
    /// A node starts, deletes or replaces its replica, as the metadata requires.
    Reconcile(usize),
    /// A candidate asks all nodes, or all but one.
    Campaign(usize, Option<usize>),
    Append(usize, usize),
    Step(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberIds {
    New,
    /// The bug `returning-replica-votes`.
    Reused,
}

impl State {
    fn request(&mut self, target: &Assignment, ids: MemberIds) {
        let at = self.partition.reassignment.version + 1 + self.moves as u64;
        self.partition.start_reassignment(target, at);
        if ids == MemberIds::Reused {
            self.partition.reassignment.members.clear();
        }
    }

    fn reconcile(&mut self, node: usize) -> Option<()> {
        let is_wanted = self.partition.nodes().any(|other| other == NODES[node]);
        let wanted = is_wanted.then(|| self.partition.member(NODES[node]));
        (self.replicas[node].as_ref().map(|replica| replica.member) != wanted).then_some(())?;
        self.replicas[node] = wanted.map(|member| Replica {
            member,
            term: 0,
            leads: false,
            log: Vec::new(),
        });
        Some(())
    }

    fn campaign(&mut self, node: usize, absent: Option<usize>) -> Option<()> {
        let candidate = self.replicas[node]
            .clone()
            .filter(|one| !one.leads && one.term < TERMS)?;
        let last = candidate.log.last()?;
        let term = candidate.term + 1;
        let voters = last.members().voters;
        voters.contains(&candidate.member).then_some(())?;
        let mut granted = Vec::new();
        for (other, voter) in self.replicas.iter_mut().enumerate() {
            let Some(voter) = voter.as_mut().filter(|_| Some(other) != absent) else {
                continue;
            };
            if voters.contains(&voter.member) && voter.term < term && voter.end() <= candidate.end()
            {
                voter.term = term;
                voter.leads = false;
                granted.push(voter.member);
            }
        }
        (granted.contains(&candidate.member)
            && last.has_majority(|voter| granted.contains(&voter)))
        .then_some(())?;
        let leader = self.replicas[node].as_mut()?;
        leader.leads = true;
        leader.log.push(Entry {
            term,
            ..last.clone()
        });
        Some(())
    }

    /// A follower stores the next entry of the leader's log.
    fn append(&mut self, from: usize, to: usize) -> Option<()> {
        let leader = self.replicas[from].clone().filter(|one| one.leads)?;
        let members = leader.log.last()?.members();
        let follower = self.replicas[to]
            .as_mut()
            .filter(|one| members.contains(one.member) && one.term <= leader.term)?;
        let common = leader
            .log
            .iter()
            .zip(&follower.log)
            .take_while(|(own, other)| own == other)
            .count();
        follower.log = leader.log.get(..=common)?.to_vec();
        follower.term = leader.term;
        follower.leads = false;
        Some(())
    }

    /// Whether a member has acknowledged the whole log of a leader.
    fn has_all(&self, leader: &Replica, member: MemberId) -> bool {
        self.replicas
            .iter()
            .flatten()
            .any(|one| (one.member, one.term) == (member, leader.term) && one.log == leader.log)
    }

    /// A leader commits its log, and takes the next step of the move.
    fn step(&mut self, node: usize) -> Option<()> {
        let leader = self.replicas[node].clone().filter(|one| one.leads)?;
        let mut next = leader.log.last()?.clone();
        next.has_majority(|voter| self.has_all(&leader, voter))
            .then_some(())?;
        if leader.log.len() > self.committed.len() {
            self.committed.clone_from(&leader.log);
        }
        let members = next.members();
        let required = required_nodes(&self.partition, &members, |node| {
            self.has_all(&leader, self.partition.member(node))
        });
        match next_step(&self.partition, &members, NODES[node]) {
            Step::Change(MembershipChange::AddLearners(new)) => next.learners.extend(new),
            Step::Change(MembershipChange::RemoveLearners(old)) => {
                next.learners = &next.learners - &old;
            }
            // openraft ends a joint membership without waiting for the followers.
            _ if required.is_err() && !members.is_joint => return Some(()),
            Step::Change(MembershipChange::SetVoters(voters)) => {
                next.learners = &next.learners - &voters;
                // openraft needs no joint membership if the new majorities intersect those of a current configuration.
                if next
                    .configurations
                    .iter()
                    .any(|old| majorities_intersect(old, &voters))
                {
                    next.configurations.clear();
                }
                next.configurations.push(voters);
            }
            Step::TransferLeadership => return Some(()),
            Step::End => {
                self.partition.complete_reassignment();
                return Some(());
            }
        }
        self.replicas[node].as_mut()?.log.push(next);
        Some(())
    }

    fn leaders_are_complete(&self) -> bool {
        let term = self.committed.last().map_or(0, |last| last.term);
        self.replicas
            .iter()
            .flatten()
            .filter(|one| one.leads && one.term > term)
            .all(|leader| leader.log.starts_with(&self.committed))
    }

    fn majority_is_complete(&self) -> bool {
        let members = target_members(&self.partition);
        let complete = self
            .replicas
            .iter()
            .flatten()
            .filter(|one| members.contains(&one.member))
            .filter(|one| one.log.starts_with(&self.committed));
        self.partition.reassignment.is_active() || complete.count() > members.len() / 2
    }
}

impl Model for MemberIds {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = NODES.map(|node| MemberId::new(node, 0));
        let log = vec![Entry {
            term: 1,
            configurations: vec![members.into()],
            learners: BTreeSet::new(),
        }];
        let replica = |member| {
            Some(Replica {
                member,
                term: 1,
                leads: member == members[0],
                log: log.clone(),
            })
        };
        let partition = PartitionImage {
            replicas: NODES.to_vec(),
            extra_voter: None,
            initializer: NODES[0],
            added_at: 0,
            loss: RecordLoss::default(),
            reassignment: Reassignment::default(),
        };
        vec![State {
            partition,
            moves: 0,
            replicas: members.map(replica),
            committed: log,
        }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend([Action::Move, Action::Cancel]);
        for node in 0..NODES.len() {
            actions.extend([
                Action::Reconcile(node),
                Action::Campaign(node, None),
                Action::Step(node),
            ]);
            for other in (0..NODES.len()).filter(|other| *other != node) {
                actions.extend([
                    Action::Campaign(node, Some(other)),
                    Action::Append(node, other),
                ]);
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let is_moving = state.partition.reassignment.is_active();
        match action {
            Action::Move => {
                let replicas = TARGETS.get(state.moves).filter(|_| !is_moving)?.to_vec();
                next.moves += 1;
                next.request(
                    &Assignment {
                        replicas,
                        extra_voter: None,
                    },
                    *self,
                );
            }
            Action::Cancel if is_moving && !state.partition.is_move_cancelled() => {
                next.request(&state.partition.original_assignment(), *self);
            }
            Action::Cancel => return None,
            Action::Reconcile(node) => next.reconcile(node)?,
            Action::Campaign(node, absent) => next.campaign(node, absent)?,
            Action::Append(from, to) => next.append(from, to)?,
            Action::Step(node) => next.step(node)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOTHING_LOST, |_, state: &State| {
                state.leaders_are_complete()
            }),
            Property::always(MAJORITY_HAS_IT, |_, state: &State| {
                state.majority_is_complete()
            }),
            Property::sometimes(RETURNS, |_, state: &State| {
                state
                    .replicas
                    .iter()
                    .flatten()
                    .any(|one| one.leads && one.member.joined_at() > 0)
            }),
        ]
    }
}

fn check(ids: MemberIds) -> impl Checker<MemberIds> {
    ids.checker()
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join()
}

#[test]
fn reassigning_a_replica_away_and_back_loses_no_committed_entry() {
    check(MemberIds::New).assert_properties();
}

#[test]
fn the_model_checker_finds_data_loss_if_a_reassignment_reuses_a_raft_member_id() {
    check(MemberIds::Reused).assert_any_discovery(NOTHING_LOST);
}
