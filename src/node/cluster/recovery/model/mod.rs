//! Model checks of one Raft group: votes, leaders, lost disks and recovery, in every possible
//! order.
//!
//! [`stateright`] visits all states within the bounds. A failure prints the shortest path to it.

mod group;
mod log;
mod recovery;

use group::{Bounds, Group, Role, Step, TERMS};
use recovery::{Flaw, Recovery};
use stateright::{Checker, HasDiscoveries, Model, Property};

const ONE_LEADER: &str = "a term has one leader";
const NOTHING_LOST: &str = "a leader has every entry that was acknowledged before its term";
const RECOVERS: &str = "a replica without a disk becomes complete";

#[derive(Clone, Copy)]
struct Voters<const N: usize> {
    flaw: Option<Flaw>,
    bounds: Bounds,
}

impl<const N: usize> Model for Voters<N> {
    type State = Group<N>;
    type Action = Step;

    fn init_states(&self) -> Vec<Group<N>> {
        vec![Group::new(self.bounds)]
    }

    fn actions(&self, _: &Group<N>, steps: &mut Vec<Step>) {
        for node in 0..N {
            steps.extend([
                Step::Campaign(node),
                Step::Win(node),
                Step::Propose(node),
                Step::Sync(node),
                Step::Kill(node),
                Step::LoseDisk(node),
            ]);
            steps.extend((1..=TERMS).map(|term| Step::Append { term, to: node }));
            for other in (0..N).filter(|other| *other != node) {
                steps.push(Step::Vote {
                    voter: other,
                    candidate: node,
                });
                steps.push(Step::Answer {
                    from: other,
                    to: node,
                });
            }
        }
    }

    fn next_state(&self, group: &Group<N>, step: Step) -> Option<Group<N>> {
        let mut next = *group;
        next.take(step, self.flaw).map(|()| next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_LEADER, |_, group: &Group<N>| !group.two_leaders),
            Property::always(NOTHING_LOST, |_, group| leaders_are_complete(group)),
            Property::sometimes(RECOVERS, |_, group| has_recovered(group)),
        ]
    }
}

fn leaders_are_complete<const N: usize>(group: &Group<N>) -> bool {
    let (term, acknowledged) = &group.acknowledged;
    let mut leaders = group.replicas.iter().filter(|replica| {
        let leads = matches!(replica.role, Role::Leader { .. });
        leads && replica.term > *term
    });
    leaders.all(|leader| leader.log.contains(*acknowledged))
}

fn has_recovered<const N: usize>(group: &Group<N>) -> bool {
    let mut replicas = group.replicas.iter();
    let (term, acknowledged) = &group.acknowledged;
    group.bounds.lost_disks == 0
        && *term == TERMS
        && replicas.all(|one| one.recovery == Recovery::Complete && one.log.contains(*acknowledged))
}

fn check(flaw: Option<Flaw>, entries: u8, kills: u8) -> impl Checker<Voters<3>> {
    let bounds = Bounds {
        entries,
        kills,
        lost_disks: 1,
    };
    let voters = Voters::<3> { flaw, bounds };
    let stop = HasDiscoveries::AnyFailures;
    voters.checker().finish_when(stop).spawn_bfs().join()
}

#[test]
fn recovery_keeps_all_acked_entries_after_a_disk_loss() {
    check(None, 4, 0).assert_properties();
}

#[test]
fn recovery_keeps_all_acked_entries_after_a_disk_loss_and_a_leader_crash() {
    check(None, 3, 1).assert_properties();
}

/// Each flaw leaves out one part of the recovery rule. The checker must find a violation.
#[test]
fn the_model_checker_finds_each_planted_bug_in_the_recovery_algorithm() {
    check(Some(Flaw::GuessedEnd), 4, 0).assert_any_discovery(NOTHING_LOST);
    check(Some(Flaw::OldAnswers), 3, 1).assert_any_discovery(NOTHING_LOST);
    check(Some(Flaw::SyncedEnd), 3, 0).assert_any_discovery(NOTHING_LOST);
    check(Some(Flaw::EmptyIsNew), 3, 0).assert_any_discovery(ONE_LEADER);
}
