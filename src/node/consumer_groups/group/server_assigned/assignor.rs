//! Computes the target assignment of a group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chronik_model::TopicId;
use serde::{Deserialize, Serialize};

use super::{AssignedMember, Partitions, SubscribedTopics};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Assignor {
    /// Gives all members about as many partitions, and moves few of them.
    #[default]
    Uniform,
    /// Gives a member the same partitions of all topics that have equally many, as a join needs.
    Range,
}

struct TopicSubscribers {
    partitions: u32,
    /// Indexes into the list of members.
    members: BTreeSet<usize>,
}

type Subscribers = BTreeMap<TopicId, TopicSubscribers>;

impl Assignor {
    /// The value of `group.remote.assignor` that selects this assignor.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// `None` if no assignor has this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range]
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }

    /// Replaces the targets of the members.
    pub(super) fn assign(self, mut members: Vec<&mut AssignedMember>, topics: &SubscribedTopics) {
        // A static member keeps its range when its member id changes.
        members.sort_by_key(|member| (member.instance.is_none(), member.instance.clone()));
        let mut subscribers = Subscribers::new();
        for (index, member) in members.iter().enumerate() {
            for topic in topics
                .names_in(&member.subscription)
                .filter_map(|name| topics.existing.get(name))
            {
                let first = TopicSubscribers {
                    partitions: topic.partitions,
                    members: BTreeSet::new(),
                };
                subscribers
                    .entry(topic.id)
                    .or_insert(first)
                    .members
                    .insert(index);
            }
        }
        let mut targets: Vec<_> = members
            .into_iter()
            .map(|member| &mut member.target)
            .collect();
        match self {
            Self::Uniform => assign_uniformly(&mut targets, &subscribers),
            Self::Range => assign_ranges(&mut targets, &subscribers),
        }
    }
}

fn assign_ranges(targets: &mut [&mut Partitions], subscribers: &Subscribers) {
    for target in &mut *targets {
        target.clear();
    }
    for (id, topic) in subscribers {
        let mut rest = 0..topic.partitions;
        for (served, member) in topic.members.iter().enumerate() {
            let count = rest.len().div_ceil(topic.members.len() - served);
            targets[*member].extend(rest.by_ref().take(count).map(|index| (*id, index)));
        }
    }
}

fn assign_uniformly(targets: &mut [&mut Partitions], subscribers: &Subscribers) {
    let mut unassigned: Partitions = subscribers
        .iter()
        .flat_map(|(id, topic)| (0..topic.partitions).map(|index| (*id, index)))
        .collect();
    for (member, target) in targets.iter_mut().enumerate() {
        let is_subscribed = |id| {
            subscribers
                .get(&id)
                .is_some_and(|topic| topic.members.contains(&member))
        };
        target.retain(|partition| is_subscribed(partition.0) && unassigned.remove(partition));
    }
    for partition in unassigned {
        targets[least_loaded(targets, &subscribers[&partition.0])].insert(partition);
    }
    while move_one(targets, subscribers) {}
}

fn least_loaded(targets: &[&mut Partitions], topic: &TopicSubscribers) -> usize {
    topic
        .members
        .iter()
        .copied()
        .min_by_key(|member| targets[*member].len())
        .expect("a listed topic has a subscriber")
}

/// Moves a partition to a subscriber that has at least two fewer than its owner. Returns false if there is none.
fn move_one(targets: &mut [&mut Partitions], subscribers: &Subscribers) -> bool {
    let mut owners: Vec<usize> = (0..targets.len()).collect();
    owners.sort_by_key(|owner| Reverse(targets[*owner].len()));
    let found = owners.into_iter().find_map(|owner| {
        targets[owner].iter().rev().find_map(|partition| {
            let receiver = least_loaded(targets, &subscribers[&partition.0]);
            (targets[receiver].len() + 1 < targets[owner].len())
                .then_some((*partition, owner, receiver))
        })
    });
    found.is_some_and(|(partition, owner, receiver)| {
        targets[owner].remove(&partition) && targets[receiver].insert(partition)
    })
}
