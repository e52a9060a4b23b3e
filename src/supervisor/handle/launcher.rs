//! A supervisor in its own process, and the pipes to its launcher, the process that started it.
//!
//! The launcher writes the request as one JSON line to the supervisor's stdin, and reads events as
//! JSON lines from its stdout. When its stdin closes, the supervisor stops the cluster, unless it
//! has read the line `detach` before. So a cluster does not outlive a launcher that crashes, and
//! `up -d` can leave it running.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use chronik_model::defaults::STOP_GRACE;
use nix::sys::signal::Signal;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::broadcast;
use tokio::time::{Instant, timeout_at};

use crate::api::{
    ClusterEvent, ClusterStatus, ControlError, ControlErrorCode, LaunchRequest, ProcessExit,
};
use crate::process::lines::Lines;
use crate::process::spawn::{Spawner, send_signal};
use crate::state_dir::panic_log::PanicLog;
use crate::state_dir::user_dirs::UserDirs;

/// The launcher sends this line before it exits, to leave the cluster running.
const DETACH: &str = "detach";
/// How long a supervisor may take to exit after it was asked to stop. Its nodes use up to
/// [`STOP_GRACE`] of that.
const EXIT_TIMEOUT: Duration = STOP_GRACE.saturating_add(Duration::from_secs(5));

/// A supervisor process that we launched. Dropping this value stops the cluster.
#[derive(Debug)]
pub struct SupervisorProcess {
    child: Child,
    stdin: Option<ChildStdin>,
    events: Lines<ChildStdout>,
    panics: PanicLog,
}

/// How the cluster stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOutcome {
    /// Every node had the full grace period to exit.
    Graceful,
    /// The nodes that were still running were killed early.
    Hurried,
}

/// Spawns a supervisor process and sends it `request`, which describes the cluster to start. `log` becomes the
/// supervisor's log file. Fails if the process cannot be spawned or the request cannot be sent.
pub async fn launch(
    spawner: &Spawner,
    request: &LaunchRequest,
    log: std::fs::File,
    user_dirs: &UserDirs,
) -> io::Result<SupervisorProcess> {
    let mut child = spawner.spawn_supervisor(log)?;
    let mut stdin = child.stdin.take().expect("its stdin is piped");
    let events = Lines::new(child.stdout.take().expect("its stdout is piped"));
    let line = serde_json::to_string(request)? + "\n";
    stdin.write_all(line.as_bytes()).await?;
    Ok(SupervisorProcess {
        child,
        stdin: Some(stdin),
        events,
        panics: PanicLog::of(user_dirs, &request.cluster),
    })
}

impl SupervisorProcess {
    pub fn panics(&self) -> &PanicLog {
        &self.panics
    }

    /// The next event; `None` if the supervisor has exited.
    pub async fn next(&mut self) -> Option<ClusterEvent> {
        while let Ok(Some(line)) = self.events.next().await {
            if let Ok(event) = serde_json::from_str(&line) {
                return Some(event);
            }
        }
        None
    }

    /// Waits for the supervisor process to exit, and returns an error that says how it ended. Call this if the
    /// supervisor's events end before it has reported the result of startup.
    pub async fn exit_error(&mut self) -> ControlError {
        let status = self.child.wait().await;
        if let Some(exit) = status.as_ref().ok().copied().and_then(killed) {
            let message = format!("the supervisor was {exit} before the cluster was ready");
            return ControlError::new(ControlErrorCode::Interrupted, message);
        }
        let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let message = "the supervisor exited without reporting a result";
        self.panics
            .explain(ControlError::new(ControlErrorCode::Bug, message).with_detail(how))
    }

    /// Waits until the cluster is ready, and reports every event until then. Fails if the start fails, or the
    /// supervisor exits.
    pub async fn wait_ready(
        &mut self,
        mut on_event: impl FnMut(&ClusterEvent),
    ) -> Result<ClusterStatus, ControlError> {
        while let Some(event) = self.next().await {
            on_event(&event);
            match event {
                ClusterEvent::Ready { status } => return Ok(*status),
                ClusterEvent::Failed { trouble } => return Err(trouble),
                _ => {}
            }
        }
        Err(self.exit_error().await)
    }

    /// Detaches from the supervisor: the cluster keeps running. Fails if the supervisor has closed its stdin.
    pub async fn detach(mut self) -> io::Result<()> {
        let stdin = self
            .stdin
            .as_mut()
            .expect("the pipe is open until `detach` or `stop`");
        stdin.write_all(format!("{DETACH}\n").as_bytes()).await?;
        stdin.flush().await
    }

    /// Stops the cluster and waits until the supervisor has exited. Fails if that takes longer than
    /// [`EXIT_TIMEOUT`].
    pub async fn stop(self) -> Result<(), ControlError> {
        self.stop_or_kill(async || std::future::pending().await)
            .await
            .map(drop)
    }

    /// Stops the cluster gracefully and waits for the supervisor to exit. If `kill_trigger` completes first, such as on
    /// a second Ctrl-C, the remaining nodes are killed. The result says which of the two happened.
    ///
    /// Kills the supervisor and fails if it does not exit within [`EXIT_TIMEOUT`]. Also fails if it cannot be signaled or
    /// waited for.
    pub async fn stop_or_kill(
        mut self,
        mut kill_trigger: impl AsyncFnMut(),
    ) -> Result<StopOutcome, ControlError> {
        self.stdin = None;
        // A paused supervisor cannot read the end of its stdin. If the signal fails, so does the wait below.
        drop(send_signal(&self.child, Signal::SIGCONT));
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let mut outcome = StopOutcome::Graceful;
        loop {
            let exited = tokio::select! {
                exited = timeout_at(deadline, self.wait()) => exited,
                () = kill_trigger() => {
                    outcome = StopOutcome::Hurried;
                    // The supervisor counts this as the second request to stop: the first is the
                    // end of its stdin.
                    let sent = send_signal(&self.child, Signal::SIGTERM);
                    sent.map_err(|error| ControlError::from_error(ControlErrorCode::Bug, &error))?;
                    continue;
                }
            };
            return match exited {
                Ok(Ok(_)) => Ok(outcome),
                Ok(Err(error)) => Err(ControlError::from_error(ControlErrorCode::Bug, &error)),
                Err(_elapsed) => {
                    // Its nodes end with it. The kill fails only if it has just exited.
                    drop(self.child.kill().await);
                    let message = format!(
                        "the supervisor did not stop within {} s, and was killed",
                        EXIT_TIMEOUT.as_secs()
                    );
                    Err(ControlError::new(ControlErrorCode::Bug, message))
                }
            };
        }
    }

    /// Waits until the supervisor has exited. It can be called again after a cancellation.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        while self.next().await.is_some() {}
        self.child.wait().await
    }
}

/// The signal, if another process killed the supervisor; `None` after a crash such as SIGSEGV.
fn killed(status: ExitStatus) -> Option<ProcessExit> {
    const SENT: [Signal; 4] = [
        Signal::SIGKILL,
        Signal::SIGTERM,
        Signal::SIGINT,
        Signal::SIGHUP,
    ];
    let exit = ProcessExit::from(status);
    let is_sent = |signal| SENT.into_iter().any(|sent| sent as i32 == signal);
    matches!(exit, ProcessExit::Signal(signal) if is_sent(signal)).then_some(exit)
}

/// Reads the request to start a cluster, which the parent process writes to stdin as one line of JSON. Fails if the
/// line is not a valid request.
pub fn read_request() -> io::Result<LaunchRequest> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Writes each event to stdout as a JSON line, for the process that launched this supervisor. Returns when `events` is
/// closed or stdout can no longer be written.
pub async fn write_events(mut events: broadcast::Receiver<ClusterEvent>) {
    let mut stdout = tokio::io::stdout();
    loop {
        let event = match events.recv().await {
            Ok(event) => event,
            Err(broadcast::error::RecvError::Lagged(_)) => continue,
            Err(broadcast::error::RecvError::Closed) => return,
        };
        let line = serde_json::to_string(&event).expect("an event is plain data");
        let written = stdout.write_all(format!("{line}\n").as_bytes()).await;
        // Writing fails once the launcher has exited. Then nobody reads the events.
        if written.is_err() || stdout.flush().await.is_err() {
            return;
        }
    }
}

/// Waits until stdin closes, which means that the process that launched this supervisor is gone. Never returns if that
/// process first sends the line `detach` to leave the cluster running.
pub async fn launcher_gone() {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line == DETACH {
            return std::future::pending().await;
        }
    }
}
