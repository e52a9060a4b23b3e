//! The running instances of the service, and the group members that belong to each.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::process::ExitStatus;

use chronik_supervisor::GRACE_PERIOD;
use nix::sys::signal::Signal;
use tokio::time::{Instant, timeout};

use super::launcher::Process;
use crate::service_history::InstanceLife;

pub(super) struct Instances {
    /// The times in `lives` count from here.
    cluster_started: Instant,
    /// All instances so far, in the order of their starts.
    lives: Vec<InstanceLife>,
    /// The oldest first. Empty while the service is to stay down.
    running: Vec<Instance>,
    /// How often an instance has exited without being killed.
    pub exits: u32,
    pub has_newest_exited: bool,
    /// Whether [`Process::has_exited_before_children`] was true for an instance that has ended in this round.
    pub has_exited_before_children: bool,
    /// The same for [`Process::may_have_killed_children`].
    pub may_have_killed_children: bool,
}

struct Instance {
    process: Box<dyn Process>,
    /// From 1. A number is used again when its instance has exited.
    number: u32,
    /// Its member ids, as far as they are known. They stay in their groups when another instance exits.
    members: BTreeSet<String>,
}

/// One of up to two running instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    Older,
    Newer,
}

pub(super) struct ExitedInstance {
    pub status: ExitStatus,
    pub members: BTreeSet<String>,
}

impl Instances {
    pub(super) fn new(cluster_started: Instant) -> Self {
        Self {
            cluster_started,
            lives: Vec::new(),
            running: Vec::new(),
            exits: 0,
            has_newest_exited: false,
            has_exited_before_children: false,
            may_have_killed_children: false,
        }
    }

    pub(super) fn lives(&self) -> &[InstanceLife] {
        &self.lives
    }

    pub(super) fn count(&self) -> usize {
        self.running.len()
    }

    /// Whether an instance runs that was started as a second one, and so has other ports and ids.
    pub(super) fn has_second(&self) -> bool {
        self.running.iter().any(|instance| instance.number > 1)
    }

    pub(super) fn next_number(&self) -> u32 {
        (1..u32::MAX)
            .find(|number| self.running.iter().all(|other| other.number != *number))
            .expect("only a few instances run")
    }

    /// Adds the instance that has been started with [`Self::next_number`].
    pub(super) fn add(&mut self, process: Box<dyn Process>, life: InstanceLife) {
        self.lives.push(life);
        self.running.push(Instance {
            process,
            number: life.number,
            members: BTreeSet::new(),
        });
        self.has_newest_exited = false;
    }

    /// See [`Process::connected_servers`]. Also `None` while no instance runs.
    pub(super) async fn connected_servers(&self) -> Option<Vec<SocketAddr>> {
        self.running.last()?.process.connected_servers().await
    }

    /// Does nothing if no such instance runs.
    pub(super) async fn signal(&self, age: Age, signal: Signal) -> io::Result<()> {
        match self.running.get(age as usize) {
            Some(instance) => instance.process.signal(signal).await,
            None => Ok(()),
        }
    }

    pub(super) async fn signal_all(&self, signal: Signal) -> io::Result<()> {
        for instance in &self.running {
            instance.process.signal(signal).await?;
        }
        Ok(())
    }

    /// Sends SIGTERM to each instance, and SIGKILL after [`GRACE_PERIOD`].
    pub(super) async fn terminate_all(&mut self) -> io::Result<()> {
        self.signal_all(Signal::SIGTERM).await?;
        for instance in &mut self.running {
            drop(timeout(GRACE_PERIOD, instance.process.wait()).await);
        }
        self.kill_all().await
    }

    pub(super) async fn kill_all(&mut self) -> io::Result<()> {
        self.signal_all(Signal::SIGKILL).await?;
        for mut instance in std::mem::take(&mut self.running) {
            instance.process.wait().await?;
            self.note_end(instance.number);
            self.has_exited_before_children |= instance.process.has_exited_before_children();
        }
        Ok(())
    }

    /// Removes one instance that has exited by itself, if there is any.
    pub(super) async fn take_exited(&mut self) -> io::Result<Option<ExitedInstance>> {
        for index in (0..self.running.len()).rev() {
            if let Some(status) = self.running[index].process.try_wait().await? {
                let Instance {
                    process,
                    number,
                    members,
                } = self.running.remove(index);
                self.note_end(number);
                self.has_exited_before_children |= process.has_exited_before_children();
                self.may_have_killed_children |= process.may_have_killed_children();
                self.exits += 1;
                let was_newest = index == self.running.len();
                self.has_newest_exited |= was_newest;
                if !was_newest && members.is_empty() {
                    // The test has removed this instance's members. If the instance rejoined while the newer one started,
                    // its member counts as the newer one's, and would block its partitions until the session timeout.
                    self.forget_members();
                }
                return Ok(Some(ExitedInstance { status, members }));
            }
        }
        Ok(None)
    }

    fn note_end(&mut self, number: u32) {
        if let Some(life) = self.lives.iter_mut().rfind(|life| life.number == number) {
            life.ended = Some(self.cluster_started.elapsed());
        }
    }

    pub(super) fn has_member(&self, member: &str) -> bool {
        self.running
            .iter()
            .any(|instance| instance.members.contains(member))
    }

    pub(super) fn assign_to_newest(&mut self, members: impl IntoIterator<Item = String>) {
        if let Some(newest) = self.running.last_mut() {
            newest.members.extend(members);
        }
    }

    pub(super) fn forget_members(&mut self) {
        for instance in &mut self.running {
            instance.members.clear();
        }
    }
}
