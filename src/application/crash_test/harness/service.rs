//! Starts, signals and kills the service.
//!
//! When an instance ends, its members are removed from their groups, which saves their session timeouts. Open
//! transactions stay, because a service may commit them after its restart.

use std::collections::BTreeMap;

use chronik_supervisor::{GRACE_PERIOD, ServiceFault};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use super::{Harness, Load, TICK};
use crate::Recording;
use crate::crash_test::INSTANCE_MARK;
use crate::crash_test::dependency::DependencyRelay;
use crate::crash_test::error::{CrashTestError, Outcome};
use crate::crash_test::instances::Age;
use crate::service_history::{InstanceLife, ServiceHistory};

impl Harness<'_> {
    /// Starts one more instance, and does not wait for it.
    pub(crate) async fn spawn(&mut self) -> Outcome {
        self.before_start = self.environment.activity().await?;
        let number = self.instances.next_number();
        self.mark(&format!("{INSTANCE_MARK} {number}"));
        let awaited = self.waiting_for.send_replace("the command to start".into());
        let life = InstanceLife {
            number,
            earlier_connections: self.before_start.connections,
            started: self.cluster_started.elapsed(),
            ended: None,
        };
        self.instances.add(self.launcher.start(number).await?, life);
        self.waiting_for.send_replace(awaited);
        Ok(())
    }

    /// Starts one more instance. Returns whether it has fetched an input in time.
    pub(crate) async fn start(&mut self) -> Outcome<bool> {
        self.spawn().await?;
        self.wait_until_started().await
    }

    /// Whether the newest instance has fetched an input. A service that reads no topic only has to connect.
    pub(crate) fn has_started(&self) -> bool {
        let readers = &self.activity.newest_readers;
        let inputs = self.plan.input_topics();
        let newest = if inputs.is_empty() {
            readers.values().max().or(Some(&self.activity.connections))
        } else {
            inputs.iter().filter_map(|topic| readers.get(*topic)).max()
        };
        newest > Some(&self.before_start.connections)
    }

    pub(crate) async fn wait_until_started(&mut self) -> Outcome<bool> {
        // A service that is fed over HTTP may connect only for its first output.
        let load = if self.plan.input_topics().is_empty() {
            Load::Steady
        } else {
            Load::Idle
        };
        self.wait_for("the service to start", load, Self::has_started)
            .await
    }

    /// The input of the last complete check, with what the test had seen of the service by then.
    pub(crate) fn recording_with_history(&self) -> Recording {
        let recording = &self.checker.recording;
        let mut requests: Vec<_> = std::iter::zip(&self.plan.dependencies, &self.relays)
            .flat_map(|(dependency, relay)| relay.requests(dependency.port, self.cluster_started))
            .filter(|request| request.sent <= recording.traffic.now)
            .collect();
        requests.sort_by_key(|request| request.sent);
        Recording {
            service: ServiceHistory {
                instances: self.instances.lives().to_vec(),
                requests,
                log: Vec::new(),
            },
            ..recording.clone()
        }
    }

    /// Kills all instances. Fails if a client stays connected.
    pub(crate) async fn kill(&mut self) -> Outcome {
        self.instances.kill_all().await?;
        self.record(ServiceFault::Kill).await?;
        // Messages that are held must not arrive afterwards.
        self.relays.iter().for_each(DependencyRelay::cut_off);
        self.heal_dependencies();
        self.confirm_disconnected().await?;
        self.remove_unassigned_members().await
    }

    /// Call this when no instance runs. Fails if a client stays connected, because no verdict is possible then.
    pub(crate) async fn confirm_disconnected(&mut self) -> Result<(), CrashTestError> {
        let deadline = Instant::now() + self.environment.properties().request_timeout;
        loop {
            let is_last_look = Instant::now() >= deadline;
            self.activity = self.environment.activity().await?;
            if self.activity.open_connections == 0 {
                return Ok(());
            }
            if is_last_look {
                return Err(CrashTestError::StillConnected);
            }
            sleep(TICK).await;
        }
    }

    /// Kills all instances, drops what is held, and starts one instance.
    pub(crate) async fn kill_and_restart(&mut self) -> Outcome {
        self.kill().await?;
        self.release_all().await?;
        self.start().await.map(drop)
    }

    /// Stops all instances with SIGTERM.
    pub(crate) async fn stop(&mut self) -> Outcome {
        self.record(ServiceFault::Stop).await?;
        self.instances.terminate_all().await?;
        self.remove_unassigned_members().await
    }

    /// Replaces all instances by a new one, without a kill, and lets it catch up.
    pub(crate) async fn redeploy(&mut self) -> Outcome {
        self.stop().await?;
        self.start().await?;
        self.catch_up().await
    }

    /// Sends SIGTERM to an instance, and does not wait for it. It is started again if it was the only one.
    pub(crate) async fn send_sigterm(&self, instance: Age) -> Outcome {
        self.record(ServiceFault::Stop).await?;
        Ok(self.instances.signal(instance, Signal::SIGTERM).await?)
    }

    /// Stops one of two instances under load.
    pub(crate) async fn stop_one_of_two(&mut self, instance: Age) -> Outcome {
        self.send_sigterm(instance).await?;
        let has_exited = |harness: &Self| harness.instances.count() == 1;
        if !self.wait(Load::Steady, GRACE_PERIOD, has_exited).await? {
            self.instances.signal(instance, Signal::SIGKILL).await?;
        }
        Ok(())
    }

    /// Freezes the only instance, drops what is held, and takes its partitions as a session timeout would.
    pub(crate) async fn freeze(&mut self) -> Outcome {
        self.instances.signal_all(Signal::SIGSTOP).await?;
        self.release_all().await?;
        self.record(ServiceFault::Pause).await?;
        self.take_partitions().await
    }

    /// Removes the members of all instances from their groups, as a session timeout would.
    pub(crate) async fn take_partitions(&mut self) -> Outcome {
        self.instances.forget_members();
        self.remove_unassigned_members().await
    }

    pub(crate) async fn resume(&self) -> Outcome {
        // The record comes first, so that it precedes the requests of the resumed instance.
        self.record(ServiceFault::Resume).await?;
        Ok(self.instances.signal_all(Signal::SIGCONT).await?)
    }

    /// Notes the servers to which the service is connected. Kills the service and fails if one is another broker.
    pub(super) async fn watch_servers(&mut self) -> Outcome {
        if self.server_watch.is_due()
            && let Some(connected) = self.instances.connected_servers().await
            && let Some(broker) = self.server_watch.record_and_find_broker(connected).await
        {
            self.instances.kill_all().await?;
            return Err(CrashTestError::OtherBroker(broker).into());
        }
        Ok(())
    }

    /// Does what the user's process supervisor would do. An exit before the first fetch is an error.
    pub(super) async fn restart_if_exited(&mut self) -> Outcome {
        while let Some(exited) = self.instances.take_exited().await? {
            if self.profile.start_time.is_none() {
                return Err(CrashTestError::Exited(exited.status).into());
            }
            if !exited.members.is_empty() {
                // The members of this instance are known, so the new ones belong to the other instance.
                let members = self.unassigned_members().await?.into_keys();
                self.instances
                    .assign_to_newest(members.filter(|member| !exited.members.contains(member)));
            }
            self.record(ServiceFault::Exit).await?;
            self.remove_unassigned_members().await?;
            if self.instances.count() == 0 {
                return self.spawn().await;
            }
        }
        Ok(())
    }

    /// Notes that all new group members belong to the newest instance, so that they stay when another instance ends.
    pub(crate) async fn assign_new_members(&mut self) -> Outcome {
        let members = self.unassigned_members().await?.into_keys();
        self.instances.assign_to_newest(members);
        Ok(())
    }

    /// The group of each member id that is not known to belong to a running instance.
    pub(crate) async fn unassigned_members(&self) -> Outcome<BTreeMap<String, String>> {
        let mut all = BTreeMap::new();
        for group in self.environment.traffic().await?.groups() {
            let members = self.environment.members(group).await?.into_keys();
            all.extend(members.map(|member| (member, group.to_owned())));
        }
        all.retain(|member, _| !self.instances.has_member(member));
        Ok(all)
    }

    async fn remove_unassigned_members(&self) -> Outcome {
        for (member, group) in self.unassigned_members().await? {
            self.environment.remove_member(&group, &member).await?;
        }
        Ok(())
    }
}
