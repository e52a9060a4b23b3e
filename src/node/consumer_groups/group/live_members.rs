//! Keeps removed members out of a group whose coordinator loads the log again.
//!
//! A node that was paused takes no appends for a moment, so it cannot store that sessions have expired meanwhile. The
//! clients join with new member ids, and would wait a whole session timeout for their old ones.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::ConsumerGroup;

/// The members of a group when its coordinator stopped serving.
#[derive(Debug, Default)]
pub(crate) struct LiveMembers {
    ids: BTreeSet<String>,
    /// The log may have a static member under its previous member id.
    instances: BTreeSet<String>,
}

impl LiveMembers {
    fn insert(&mut self, id: &str, instance: Option<&str>) {
        self.ids.insert(id.to_owned());
        self.instances.extend(instance.map(String::from));
    }

    fn contains(&self, id: &str, instance: Option<&str>) -> bool {
        self.ids.contains(id) || instance.is_some_and(|instance| self.instances.contains(instance))
    }
}

impl ConsumerGroup {
    pub(crate) fn live_members(&self) -> LiveMembers {
        let mut live = LiveMembers::default();
        for (id, member) in &self.members {
            live.insert(id, member.instance.as_deref());
        }
        for (id, member) in self.server_assigned.iter().flat_map(|group| &group.members) {
            live.insert(id, member.instance.as_deref());
        }
        live
    }

    /// Makes the next call of [`ConsumerGroup::expire`] remove all other members.
    pub(crate) fn end_sessions_except(&mut self, live: &LiveMembers, now: Instant) {
        for (id, member) in &mut self.members {
            if !live.contains(id, member.instance.as_deref()) {
                member.expires = now;
            }
        }
        for (id, member) in self
            .server_assigned
            .iter_mut()
            .flat_map(|group| &mut group.members)
        {
            if !live.contains(id, member.instance.as_deref()) {
                member.end_session(now);
            }
        }
    }
}
