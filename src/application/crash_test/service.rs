//! Restarts the service, and removes the group members of its ended instances.

use std::collections::BTreeMap;

use chronik_client::admin::CoordinatorOf;
use chronik_scenarios::poll_until;
use chronik_supervisor::ServiceFault;
use chronik_supervisor::traffic::Activity;

use super::{CrashTest, CrashTestError, Load, Result};

#[derive(Default)]
pub struct Service {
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
        self.runner.spawn().await?;
        self.service.has_newest_exited = false;
        Ok(())
    }

    /// Whether the newest instance has fetched an input. A service that reads no topic only has to connect.
    pub(super) fn has_started(&self) -> bool {
        let plan = self.plan;
        let readers = &self.activity.newest_readers;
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
        self.runner.record(ServiceFault::Stop).await?;
        self.runner.terminate().await?;
        self.remove_members().await
    }

    pub(super) async fn kill(&mut self) -> Result<()> {
        self.runner.kill().await?;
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
        for index in (0..self.runner.instances.len()).rev() {
            let Some(exit) = self.runner.instances[index].command.try_wait().await? else {
                continue;
            };
            if !self.feed.has_begun() {
                return Err(CrashTestError::Exited(exit));
            }
            let exited = self.runner.instances.remove(index);
            if !exited.members.is_empty() {
                self.claim_members().await?;
                for other in &mut self.runner.instances {
                    other.members = &other.members - &exited.members;
                }
            }
            self.service.exits += 1;
            self.service.has_newest_exited |= index == self.runner.instances.len();
            self.runner.record(ServiceFault::Exit).await?;
            self.remove_members().await?;
            if self.runner.instances.is_empty() {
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
        if let Some(newest) = self.runner.instances.last_mut() {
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
        for instance in &self.runner.instances {
            all.retain(|member, _| !instance.members.contains(member));
        }
        Ok(all)
    }
}
