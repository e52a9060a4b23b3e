//! Starts, signals and restarts the processes of the service.

use std::io;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::{CrashTest, CrashTestError, Load, Result, STEP_TIMEOUT};
use crate::client::admin::CoordinatorOf;
use crate::scenarios::application::rule::Side;
use crate::scenarios::error::until;
use crate::supervisor::{Fault, ProcessGroup, ServiceFault, StdoutTarget, UserCommand};

/// The time from SIGTERM to SIGKILL, as in Kubernetes.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Service {
    /// The oldest first. Empty while the service is to stay down.
    pub instances: Vec<UserCommand>,
    /// How often an instance has exited without being killed.
    pub exits: u32,
    pub has_newest_exited: bool,
    /// The number of connections before the newest instance started.
    pub older_connections: u64,
}

impl Service {
    /// Sends `signal` to every instance of the application under test. Fails if the shell that sends the signal cannot
    /// run.
    pub async fn signal(&self, signal: Signal) -> io::Result<()> {
        for instance in &self.instances {
            instance.signal_all(signal).await?;
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL after the grace period. Fails like [`Self::signal`].
    pub async fn terminate(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGTERM).await?;
        for instance in &mut self.instances {
            drop(timeout(GRACE_PERIOD, instance.wait()).await);
        }
        self.kill().await
    }

    async fn kill(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGKILL).await?;
        for mut instance in self.instances.drain(..) {
            instance.wait().await?;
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
        self.service.older_connections = self.handle.activity().await?.connections;
        let log = tokio::fs::File::options()
            .create(true)
            .append(true)
            .open(&self.plan.log)
            .await?;
        let instance = UserCommand::spawn(
            &self.plan.command,
            &self.plan.variables,
            StdoutTarget::File(log.into_std().await),
            ProcessGroup::New,
        )
        .await?;
        self.service.instances.push(instance);
        self.service.has_newest_exited = false;
        Ok(())
    }

    /// Whether the newest instance has fetched. A service whose input is no topic only has to connect.
    pub(super) fn has_started(&self) -> bool {
        let consumes = self
            .plan
            .options
            .rules
            .iter()
            .any(|rule| matches!(rule.input, Side::Topic(_)));
        let newest = if consumes {
            self.activity.newest_reader
        } else {
            self.activity.connections
        };
        newest > self.service.older_connections
    }

    pub(super) async fn wait_until_started(&mut self) -> Result<bool> {
        self.wait(Load::Idle, STEP_TIMEOUT, Self::has_started).await
    }

    /// Kills all instances, and returns whether that has closed all connections.
    pub(super) async fn kill(&mut self) -> Result<bool> {
        self.service.kill().await?;
        self.note(ServiceFault::Kill).await?;
        let is_gone = self
            .wait(Load::Idle, self.reader.timeout, |test| {
                test.activity.open_connections == 0
            })
            .await?;
        self.remove_members().await?;
        Ok(is_gone)
    }

    /// Does what the user's process supervisor would do. An exit before the first fetch is an error.
    pub(super) async fn restart_if_exited(&mut self) -> Result<()> {
        for index in (0..self.service.instances.len()).rev() {
            let Some(exit) = self.service.instances[index].try_wait().await? else {
                continue;
            };
            if !self.feed.has_begun() {
                return Err(CrashTestError::Exited(exit));
            }
            self.service.instances.remove(index);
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

    /// Saves the wait for the session timeouts. Open transactions stay, because a service may commit them after its
    /// restart.
    pub(super) async fn remove_members(&self) -> Result<()> {
        for group in self.handle.traffic().await?.groups() {
            until(
                "the members of a group are removed",
                self.reader.limit,
                async || {
                    Ok(self
                        .reader
                        .coordinator(CoordinatorOf::Group, group)
                        .await?
                        .remove_members(group)
                        .await?)
                },
            )
            .await?;
        }
        Ok(())
    }

    pub(super) async fn note(&self, fault: ServiceFault) -> Result<()> {
        self.handle.inject(Fault::Application(fault), None).await?;
        Ok(())
    }
}
