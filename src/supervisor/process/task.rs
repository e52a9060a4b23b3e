//! One task per node process. It forwards the node's reports, executes commands and reaps the
//! process.
//!
//! The task owns the process, so it never signals a pid that was already reaped.

use std::io;
use std::time::Duration;

use chronik_platform::ProcessInfo;
use nix::sys::signal::Signal;
use tokio::io::AsyncRead;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::event::{NodeEvent, NodeProcessId, ProcessEvent};
use super::lines::Lines;
use super::spawn::NodeProcess;

/// A command for the task of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessCommand {
    /// The task confirms a SIGSTOP with [`NodeEvent::Paused`].
    Signal(Signal),
    /// The node then flushes and exits.
    CloseStdin,
}

/// Capacity of a node's command queue.
pub(crate) const MAX_COMMANDS: usize = 16;
/// How long the task reads output that is left in the pipe after the process was reaped.
const READ_REST_TIMEOUT: Duration = Duration::from_millis(200);
/// If a process has not stopped this long after SIGSTOP, the pause is reported as failed.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two checks whether SIGSTOP has stopped the process.
const CHECK_EVERY: Duration = Duration::from_millis(1);

/// Pause between two checks whether another program has resumed a paused process.
const CHECK_PAUSED_EVERY: Duration = Duration::from_millis(100);

/// Supervises a node's process until it exits. Executes the `commands` on the process. Sends an event to `events` when
/// the process reports its status, pauses, resumes or exits.
pub(crate) async fn run(
    process_id: NodeProcessId,
    mut process: NodeProcess,
    mut commands: mpsc::Receiver<ProcessCommand>,
    events: mpsc::Sender<impl From<ProcessEvent>>,
) {
    // Sending fails only if the supervisor itself has ended.
    let send = async |event| drop(events.send(ProcessEvent(process_id, event).into()).await);
    let mut lines = process.reports.take().map(Lines::new);
    let mut is_paused = false;
    let mut child_changes = signal(SignalKind::child()).ok();
    let exit = loop {
        tokio::select! {
            line = next_line(&mut lines) => match line {
                Some(line) => send(report(&line)).await,
                None => lines = None,
            },
            Some(command) = commands.recv() => {
                let event = execute(command, &mut process).await;
                let failed = |error: io::Error| Some(NodeEvent::CommandFailed(error.to_string()));
                if let Some(event) = event.unwrap_or_else(failed) {
                    is_paused |= matches!(event, NodeEvent::Paused);
                    send(event).await;
                }
            }
            () = state_may_change(&mut child_changes), if !is_paused => {
                is_paused = is_stopped(&process);
                if is_paused {
                    send(NodeEvent::Paused).await;
                }
            }
            () = tokio::time::sleep(CHECK_PAUSED_EVERY), if is_paused => {
                is_paused = is_stopped(&process);
                if !is_paused {
                    send(NodeEvent::Resumed).await;
                }
            }
            exit = process.wait() => break exit,
        }
    };
    let deadline = Instant::now() + READ_REST_TIMEOUT;
    while lines.is_some()
        && let Ok(Some(line)) = timeout_at(deadline, next_line(&mut lines)).await
    {
        send(report(&line)).await;
    }
    send(NodeEvent::Exited(exit)).await;
}

/// Waits for SIGCHLD, which also comes when another program stops a child.
async fn state_may_change(signals: &mut Option<tokio::signal::unix::Signal>) {
    match signals {
        Some(signals) => drop(signals.recv().await),
        None => std::future::pending().await,
    }
}

fn is_stopped(process: &NodeProcess) -> bool {
    let info = process.pid().and_then(ProcessInfo::of);
    info.is_some_and(|info| info.is_stopped)
}

/// The next line; `None` at the end of the pipe. Without a pipe it never returns.
async fn next_line<R: AsyncRead + Unpin>(lines: &mut Option<Lines<R>>) -> Option<String> {
    match lines {
        // A read error counts as the end of the pipe.
        Some(lines) => lines.next().await.ok().flatten(),
        None => std::future::pending().await,
    }
}

fn report(line: &str) -> NodeEvent {
    serde_json::from_str(line).map_or(NodeEvent::InvalidLine, NodeEvent::Report)
}

async fn execute(
    command: ProcessCommand,
    process: &mut NodeProcess,
) -> io::Result<Option<NodeEvent>> {
    match command {
        ProcessCommand::Signal(Signal::SIGSTOP) => return pause(process).await,
        ProcessCommand::Signal(signal) => process.signal(signal)?,
        ProcessCommand::CloseStdin => process.close_stdin(),
    }
    Ok(None)
}

/// Stops the process, and then its children. A shell that is starting a command waits in `vfork`, and
/// would never stop if the child stopped first.
async fn pause(process: &mut NodeProcess) -> io::Result<Option<NodeEvent>> {
    process.signal_main_process(Signal::SIGSTOP)?;
    let deadline = Instant::now() + PAUSE_TIMEOUT;
    while process.pid().is_some() {
        if is_stopped(process) {
            process.signal(Signal::SIGSTOP)?;
            return Ok(Some(NodeEvent::Paused));
        }
        if Instant::now() > deadline {
            return Err(io::Error::other("the process did not stop after SIGSTOP"));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    Ok(None)
}
