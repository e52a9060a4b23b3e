//! Starts, signals and kills the user's command, for both `run` and `crash-test`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::time::Duration;

use chronik_supervisor::{
    ClusterHandle, ControlError, Fault, FaultId, ProcessGroup, ServiceFault, StdoutTarget,
    UserCommand,
};
use nix::sys::signal::Signal;
use tokio::time::timeout;

/// The time from SIGTERM to SIGKILL, as in Kubernetes.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// How to start the user's command.
pub struct CommandSpec {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Additional environment variables. They must include `CHRONIK_CLUSTER`.
    pub variables: Vec<(&'static str, String)>,
    pub stdout: StdoutTarget,
    pub group: ProcessGroup,
}

#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    #[error("cannot run {}: {source}", .program.display())]
    Spawn {
        program: OsString,
        source: io::Error,
    },
    #[error("cannot signal or wait for the command: {0}")]
    Process(#[from] io::Error),
    #[error(transparent)]
    Control(#[from] ControlError),
}

pub(crate) struct Runner<'a> {
    command: &'a CommandSpec,
    handle: &'a ClusterHandle,
    /// The oldest first. Empty while the command is to stay down.
    pub instances: Vec<Instance>,
}

pub(crate) struct Instance {
    pub command: UserCommand,
    /// Its member ids, as far as they are known. They stay in their groups when another instance exits.
    pub members: BTreeSet<String>,
}

impl<'a> Runner<'a> {
    pub fn new(command: &'a CommandSpec, handle: &'a ClusterHandle) -> Self {
        Self {
            command,
            handle,
            instances: Vec::new(),
        }
    }

    /// Starts one more instance.
    pub async fn spawn(&mut self) -> Result<(), RunnerError> {
        let spec = self.command;
        let command = UserCommand::spawn(&spec.words, &spec.variables, &spec.stdout, spec.group)
            .await
            .map_err(|source| RunnerError::Spawn {
                program: spec.words[0].clone(),
                source,
            })?;
        self.instances.push(Instance {
            command,
            members: BTreeSet::new(),
        });
        Ok(())
    }

    /// Sends `signal` to all processes of all instances.
    pub async fn signal(&self, signal: Signal) -> io::Result<()> {
        for instance in &self.instances {
            instance.command.signal_all(signal).await?;
        }
        Ok(())
    }

    /// Sends SIGTERM to each instance, and SIGKILL after [`GRACE_PERIOD`].
    pub async fn terminate(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGTERM).await?;
        for instance in &mut self.instances {
            drop(timeout(GRACE_PERIOD, instance.command.wait()).await);
        }
        self.kill_and_reap().await
    }

    /// Kills all instances, and records that as a fault.
    pub async fn kill(&mut self) -> Result<FaultId, RunnerError> {
        self.kill_and_reap().await?;
        Ok(self.record(ServiceFault::Kill).await?)
    }

    async fn kill_and_reap(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGKILL).await?;
        for mut instance in self.instances.drain(..) {
            instance.command.wait().await?;
        }
        Ok(())
    }

    /// Adds something that happened to the command to the recording of the traffic.
    pub async fn record(&self, fault: ServiceFault) -> Result<FaultId, ControlError> {
        Ok(self
            .handle
            .inject(Fault::Application(fault), None)
            .await?
            .id)
    }
}
