//! Starts, signals and kills the user's command, for both `run` and `crash-test`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};

use chronik_client::producer::now_ms;
use chronik_supervisor::{
    ClusterHandle, ControlError, Fault, FaultId, GRACE_PERIOD, ProcessGroup, ServiceFault,
    StdoutTarget, UserCommand,
};
use nix::sys::signal::Signal;
use tokio::time::timeout;

/// The beginning of our own lines in the log of a service.
pub const LOG_MARK: &str = "--- chronik-dev";
pub(crate) const ROUND_MARK: &str = "start of round";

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
    /// The Unix time in ms from which the marks in the log count.
    pub started_ms: i64,
}

pub(crate) struct Instance {
    pub command: UserCommand,
    /// From 1. A number is used again when its instance has exited.
    pub number: u32,
    /// Its member ids, as far as they are known. They stay in their groups when another instance exits.
    pub members: BTreeSet<String>,
}

impl<'a> Runner<'a> {
    pub(crate) fn new(command: &'a CommandSpec, handle: &'a ClusterHandle) -> Self {
        Self {
            command,
            handle,
            instances: Vec::new(),
            started_ms: now_ms(),
        }
    }

    pub(crate) fn next_number(&self) -> u32 {
        let is_free = |number: &u32| {
            self.instances
                .iter()
                .all(|instance| instance.number != *number)
        };
        (1..u32::MAX)
            .find(is_free)
            .expect("only a few instances run")
    }

    /// Starts one more instance, with `own_variables` in addition to those of the command.
    pub(crate) async fn spawn(
        &mut self,
        own_variables: &[(&str, String)],
    ) -> Result<(), RunnerError> {
        let spec = self.command;
        let number = self.next_number();
        let variables = [&spec.variables[..], own_variables].concat();
        self.mark(&format!("start of instance {number}"));
        let command = UserCommand::spawn(&spec.words, &variables, &spec.stdout, spec.group)
            .await
            .map_err(|source| RunnerError::Spawn {
                program: spec.words[0].clone(),
                source,
            })?;
        self.instances.push(Instance {
            command,
            number,
            members: BTreeSet::new(),
        });
        Ok(())
    }

    /// Sends `signal` to all processes of all instances.
    pub(crate) async fn signal(&self, signal: Signal) -> io::Result<()> {
        for instance in &self.instances {
            instance.command.signal_all(signal).await?;
        }
        Ok(())
    }

    /// Sends SIGTERM to each instance, and SIGKILL after [`GRACE_PERIOD`].
    pub(crate) async fn terminate(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGTERM).await?;
        for instance in &mut self.instances {
            drop(timeout(GRACE_PERIOD, instance.command.wait()).await);
        }
        self.kill_and_reap().await
    }

    /// Kills all instances, and records that as a fault.
    pub(crate) async fn kill(&mut self) -> Result<FaultId, RunnerError> {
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
    pub(crate) async fn record(&self, fault: ServiceFault) -> Result<FaultId, ControlError> {
        self.inject(Fault::Application(fault)).await
    }

    /// Injects a fault until it is healed, and marks it in the log.
    pub(crate) async fn inject(&self, fault: Fault) -> Result<FaultId, ControlError> {
        self.mark(&fault.to_string());
        Ok(self.handle.inject(fault, None).await?.id)
    }

    /// Adds a line to the command's log file, if it has one. It writes at once, so that the line precedes its effects.
    pub(crate) fn mark(&self, event: &str) {
        if let StdoutTarget::File(log) = &self.command.stdout {
            let seconds = (now_ms() - self.started_ms) as f64 / 1e3;
            let line = format!("{LOG_MARK} {seconds:.2} s: {event}\n");
            // The verdict does not depend on the log.
            let mut log: &std::fs::File = log;
            drop(log.write_all(line.as_bytes()));
        }
    }
}
