//! `run`: runs a command that ends, such as a test suite, and injects faults meanwhile.

mod faults;

use std::os::unix::process::ExitStatusExt;

use chronik_model::ClusterSpec;
use chronik_supervisor::{ClusterHandle, ControlError, Fault, FaultId, ProcessGroup, ServiceFault};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::faults::FaultDriver;
use crate::command::{CommandSpec, RunnerError};
use crate::fault::RunFault;
use chronik_model::rule::Rule;

/// The exit codes of a command that SIGINT or SIGTERM has ended.
pub const INTERRUPTED_EXIT_CODES: [i32; 2] = [130, 143];

pub struct CommandRun<'a> {
    pub command: &'a CommandSpec,
    pub handle: &'a ClusterHandle,
    pub spec: &'a ClusterSpec,
    /// They need a cluster with client links.
    pub faults: &'a [RunFault],
    /// Determines the choices of [`RunFault::Chaos`].
    pub seed: u64,
    pub rules: &'a [Rule],
    /// Called after each [`RunFault::AppKill`], before the command starts again.
    pub on_kill: &'a dyn Fn(),
}

pub struct FinishedRun {
    pub exit: CommandExit,
    /// An error if a fault could not be injected or healed.
    pub faults: Result<Vec<RequestedFault>, ControlError>,
}

#[derive(Debug, Clone, Copy)]
pub struct CommandExit {
    /// The exit code, or 128 plus the signal that ended the command.
    pub code: i32,
    /// Whether the command got SIGINT or SIGTERM. A program that handles them may exit with any code.
    pub was_interrupted: bool,
}

/// A fault that the user asked for. A PASS needs one of its injections to have hit the application.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RequestedFault {
    pub fault: RunFault,
    pub injections: Vec<FaultId>,
}

impl RequestedFault {
    fn new(fault: RunFault) -> Self {
        Self {
            fault,
            injections: Vec::new(),
        }
    }
}

/// The user may have named a fault several times.
fn add_injections(requested: &mut [RequestedFault], fault: RunFault, ids: &[FaultId]) {
    for entry in requested.iter_mut().filter(|entry| entry.fault == fault) {
        entry.injections.extend(ids);
    }
}

impl CommandRun<'_> {
    /// Runs the command to its end. Fails if it cannot be started, signaled or waited for.
    pub async fn execute(&self) -> Result<FinishedRun, RunnerError> {
        let driver = FaultDriver {
            run: self,
            ended: &CancellationToken::new(),
            kill_application: &Notify::new(),
        };
        let injecting = async {
            match self.spec.client_links {
                Some(_) => driver.drive().await,
                None => Ok(Vec::new()),
            }
        };
        let mut kills = Vec::new();
        let (exit, mut faults) = tokio::join!(self.supervise(&driver, &mut kills), injecting);
        if let Ok(requested) = &mut faults {
            add_injections(requested, RunFault::AppKill, &kills);
        }
        Ok(FinishedRun {
            exit: exit?,
            faults,
        })
    }

    /// Passes signals on to the command until it exits. The terminal sends Ctrl-C to our whole process group, so only a
    /// command in another group gets it from here.
    async fn supervise(
        &self,
        driver: &FaultDriver<'_>,
        kills: &mut Vec<FaultId>,
    ) -> Result<CommandExit, RunnerError> {
        let _ends_the_faults = driver.ended.drop_guard_ref();
        let mut interrupts = signal(SignalKind::interrupt())?;
        let mut terminations = signal(SignalKind::terminate())?;
        let mut was_signaled = false;
        let mut command = self.command.spawn(&[]).await?;
        let status = loop {
            tokio::select! {
                // Signals come first, because the command may have exited from the same signal.
                biased;
                _ = interrupts.recv() => {
                    was_signaled = true;
                    let is_second = driver.ended.is_cancelled();
                    driver.ended.cancel();
                    if self.command.group == ProcessGroup::New {
                        let signal = if is_second { Signal::SIGKILL } else { Signal::SIGINT };
                        command.signal_all(signal).await?;
                    }
                }
                _ = terminations.recv() => {
                    was_signaled = true;
                    driver.ended.cancel();
                    command.signal_all(Signal::SIGTERM).await?;
                }
                status = command.wait() => break status?,
                () = driver.kill_application.notified(), if !driver.ended.is_cancelled() => {
                    command.signal_all(Signal::SIGKILL).await?;
                    command.wait().await?;
                    let kill = Fault::Application(ServiceFault::Kill);
                    kills.push(self.handle.inject(kill, None).await?.id);
                    (self.on_kill)();
                    command = self.command.spawn(&[]).await?;
                }
            }
        };
        let code = status
            .code()
            .unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
        Ok(CommandExit {
            code,
            was_interrupted: was_signaled || INTERRUPTED_EXIT_CODES.contains(&code),
        })
    }
}
