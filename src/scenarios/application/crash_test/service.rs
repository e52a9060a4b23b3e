//! Starts, signals and restarts the processes of the service.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::{CrashTest, CrashTestError, Load, Result};
use crate::client::admin::CoordinatorOf;
use crate::scenarios::error::poll_until;
use crate::supervisor::traffic::Activity;
use crate::supervisor::{Fault, ProcessGroup, ServiceFault, StdoutTarget, UserCommand};

/// The time from SIGTERM to SIGKILL, as in Kubernetes.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Service {
    /// The oldest first. Empty while the service is to stay down.
    pub instances: Vec<Instance>,
    /// How often an instance has exited without being killed.
    pub exits: u32,
    pub has_newest_exited: bool,
    /// Whether a connection has stayed open after a kill.
    pub has_survived: bool,
    /// What the relays had seen when the newest instance started.
    pub before_start: Activity,
    pub ids: InstanceIds,
}

/// What is known about the transactional ids and group instance ids of two instances.
#[derive(Default, PartialEq, Eq)]
pub enum InstanceIds {
    #[default]
    Unknown,
    /// An id has stayed the same after a restart.
    PossiblyShared,
    Distinct,
}

pub struct Instance {
    pub command: UserCommand,
    /// Its member ids, as far as they are known. They stay in their groups when another instance exits.
    pub members: BTreeSet<String>,
}

impl Service {
    /// Sends `signal` to every instance of the application under test. Fails if the shell that sends the signal cannot
    /// run.
    pub async fn signal(&self, signal: Signal) -> io::Result<()> {
        for instance in &self.instances {
            instance.command.signal_all(signal).await?;
        }
        Ok(())
    }

    /// Stops the application under test: sends SIGTERM to each instance, and SIGKILL after [`GRACE_PERIOD`]. Fails if a
    /// signal cannot be sent.
    pub async fn terminate(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGTERM).await?;
        for instance in &mut self.instances {
            drop(timeout(GRACE_PERIOD, instance.command.wait()).await);
        }
        self.kill().await
    }

    async fn kill(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGKILL).await?;
        for mut instance in self.instances.drain(..) {
            instance.command.wait().await?;
        }
        Ok(())
    }
}

impl CrashTest<'_> {
    pub(super) async fn first_start(&mut self) -> Result<()> {
        self.spawn().await?;
        if self.wait_until_started().await? {
            return Ok(());
        }
        Err(if self.activity.connections == 0 {
            CrashTestError::NotConnected
        } else {
            CrashTestError::NotFetching
        })
    }

    pub(super) async fn spawn(&mut self) -> Result<()> {
        self.service.before_start = self.handle.activity().await?;

        let command = UserCommand::spawn(
            &self.plan.command,
            &self.plan.variables,
            StdoutTarget::File(self.plan.log.try_clone()?),
            ProcessGroup::New,
        )
        .await?;
        self.service.instances.push(Instance {
            command,
            members: BTreeSet::new(),
        });
        self.service.has_newest_exited = false;
        Ok(())
    }

    /// Whether the newest instance has fetched an input. A service that reads no topic only has to connect.
    pub(super) fn has_started(&self) -> bool {
        let (plan, readers) = (self.plan, &self.activity.newest_readers);
        let rules = plan.options.rules.iter();
        let mut inputs: Vec<_> = rules
            .filter_map(|rule| rule.input.topic(|name| plan.topics.contains_key(name)))
            .collect();
        inputs.extend(plan.feed.topics.keys().map(String::as_str));
        let newest = if inputs.is_empty() {
            readers.values().max().or(Some(&self.activity.connections))
        } else {
            inputs.iter().filter_map(|topic| readers.get(*topic)).max()
        };
        newest > Some(&self.service.before_start.connections)
    }

    pub(super) async fn wait_until_started(&mut self) -> Result<bool> {
        self.wait(Load::Idle, self.step_timeout(), Self::has_started)
            .await
    }

    /// Stops all instances with SIGTERM.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.note(ServiceFault::Stop).await?;
        self.service.terminate().await?;
        self.remove_members().await
    }

    pub(super) async fn kill(&mut self) -> Result<()> {
        self.service.kill().await?;
        self.note(ServiceFault::Kill).await?;
        let is_gone = self
            .wait(Load::Idle, self.reader.timeout, |test| {
                test.activity.open_connections == 0
            })
            .await?;
        self.service.has_survived |= !is_gone;
        self.remove_members().await
    }

    /// Does what the user's process supervisor would do. An exit before the first fetch is an error.
    pub(super) async fn restart_if_exited(&mut self) -> Result<()> {
        for index in (0..self.service.instances.len()).rev() {
            let Some(exit) = self.service.instances[index].command.try_wait().await? else {
                continue;
            };
            if !self.feed.has_begun() {
                return Err(CrashTestError::Exited(exit));
            }
            let exited = self.service.instances.remove(index);
            if !exited.members.is_empty() {
                self.claim_members().await?;
                for other in &mut self.service.instances {
                    other.members = &other.members - &exited.members;
                }
            }
            self.service.exits += 1;
            self.service.has_newest_exited |= index == self.service.instances.len();
            self.note(ServiceFault::Exit).await?;
            self.remove_members().await?;
            if self.service.instances.is_empty() {
                self.spawn().await?;
            }
        }
        Ok(())
    }

    /// Removes the group members that no running instance has, to save their session timeouts. Open transactions stay,
    /// because a service may commit them after its restart.
    pub(super) async fn remove_members(&self) -> Result<()> {
        for (member, group) in self.unclaimed_members().await? {
            poll_until("a member is removed", self.reader.limit, async || {
                let coordinator = self
                    .reader
                    .coordinator(CoordinatorOf::Group, &group)
                    .await?;
                Ok(coordinator.remove_member(&group, member.clone()).await?)
            })
            .await?;
        }
        Ok(())
    }

    /// Assigns the new members to the newest instance.
    pub(super) async fn claim_members(&mut self) -> Result<()> {
        let members = self.unclaimed_members().await?.into_keys();
        if let Some(newest) = self.service.instances.last_mut() {
            newest.members.extend(members);
        }
        Ok(())
    }

    /// The group of each member id that is not assigned to an instance.
    pub(super) async fn unclaimed_members(&self) -> Result<BTreeMap<String, String>> {
        let mut all = BTreeMap::new();
        for group in self.handle.traffic().await?.groups() {
            let members = poll_until("a group is described", self.reader.limit, async || {
                let coordinator = self.reader.coordinator(CoordinatorOf::Group, group).await?;
                Ok(coordinator.member_ids(group).await?)
            })
            .await?;
            all.extend(members.into_iter().map(|member| (member, group.to_owned())));
        }
        for instance in &self.service.instances {
            all.retain(|member, _| !instance.members.contains(member));
        }
        Ok(all)
    }

    pub(super) async fn note(&self, fault: ServiceFault) -> Result<()> {
        self.handle.inject(Fault::Application(fault), None).await?;
        Ok(())
    }
}
