//! Restarts the service, and removes the group members of its ended instances.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use chronik_client::admin::CoordinatorOf;
use chronik_supervisor::ServiceFault;
use chronik_supervisor::traffic::Activity;
use chronik_supervisor::wait::poll_until;

use super::dependency::DependencyRelay;
use super::early_commits::EarlyCommits;
use super::{CrashTest, CrashTestError, Load, Result};

/// The variables from which services usually take their HTTP port. The second is that of Spring Boot.
const PORT_VARIABLES: [&str; 5] = [
    "PORT",
    "SERVER_PORT",
    "QUARKUS_HTTP_PORT",
    "MICRONAUT_SERVER_PORT",
    "ASPNETCORE_HTTP_PORTS",
];

#[derive(Default)]
pub(super) struct Service {
    /// How often an instance has exited without being killed.
    pub exits: u32,
    pub has_newest_exited: bool,
    /// Whether a connection has stayed open after a kill.
    pub has_survived: bool,
    /// What the relays had seen when the newest instance started.
    pub before_start: Activity,
    /// How long the first start took; `None` until then.
    pub start_time: Option<Duration>,
    /// Whether the relays know the messages that it sends without any input.
    pub has_learned_idle_messages: bool,
    pub early_commits: EarlyCommits,
    pub second: SecondInstance,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SecondInstance {
    #[default]
    Untried,
    Runs,
    Exits,
    DoesNotJoin,
    /// It has the transactional id or the group instance id of the first one.
    SharesIds,
}

impl CrashTest<'_> {
    pub(super) async fn spawn(&mut self) -> Result<()> {
        self.service.before_start = self.handle.activity().await?;
        let mut variables = instance_variables(self.runner.next_number())?;
        let relayed = self.plan.dependencies.iter().zip(&self.relays);
        variables.extend(relayed.filter_map(|(dependency, relay)| dependency.variable(relay.port)));
        self.runner.spawn(&variables).await?;
        self.service.has_newest_exited = false;
        Ok(())
    }

    pub(super) fn has_second_instance(&self) -> bool {
        self.runner
            .instances
            .iter()
            .any(|instance| instance.number > 1)
    }

    pub(super) fn input_topics(&self) -> Vec<&str> {
        let plan = self.plan;
        let of_rules = plan
            .options
            .rules
            .iter()
            .filter_map(|rule| rule.input.topic(|name| plan.topics.contains_key(name)));
        of_rules
            .chain(plan.feed.topics.keys().map(String::as_str))
            .collect()
    }

    /// Whether the newest instance has fetched an input. A service that reads no topic only has to connect.
    pub(super) fn has_started(&self) -> bool {
        let readers = &self.activity.newest_readers;
        let inputs = self.input_topics();
        let newest = if inputs.is_empty() {
            readers.values().max().or(Some(&self.activity.connections))
        } else {
            inputs.iter().filter_map(|topic| readers.get(*topic)).max()
        };
        newest > Some(&self.service.before_start.connections)
    }

    pub(super) async fn wait_until_started(&mut self) -> Result<bool> {
        // A service that is fed over HTTP may connect only for its first output.
        let load = if self.input_topics().is_empty() {
            Load::Steady
        } else {
            Load::Idle
        };
        self.wait(load, self.step_timeout(), Self::has_started)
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
        // Messages that are held must not arrive afterwards.
        self.relays.iter().for_each(DependencyRelay::cut_off);
        self.relays.iter().for_each(DependencyRelay::heal);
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
            if self.service.start_time.is_none() {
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
            self.remove_member(&group, &member).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_member(&self, group: &str, member: &str) -> Result<()> {
        let removed = poll_until("a member is removed", self.reader.limit, async || {
            let coordinator = self.reader.coordinator(CoordinatorOf::Group, group).await?;
            Ok(coordinator.remove_member(group, member.to_owned()).await?)
        });
        Ok(removed.await?)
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

/// The first instance keeps its usual port, because a feed command may need it.
fn instance_variables<'a>(number: u32) -> io::Result<Vec<(&'a str, String)>> {
    // `portpicker` avoids the ports of outgoing connections, but suggests nothing on hosts without IPv6.
    let port = match portpicker::pick_unused_port() {
        Some(port) => port,
        None => TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
            .local_addr()?
            .port(),
    };
    let usual = PORT_VARIABLES.into_iter().filter(|_| number > 1);
    let ports = usual
        .chain(["CHRONIK_INSTANCE_PORT"])
        .map(|name| (name, port.to_string()));
    Ok(ports
        .chain([("CHRONIK_INSTANCE", number.to_string())])
        .collect())
}
