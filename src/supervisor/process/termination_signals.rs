//! The signals that ask a process to stop: SIGINT (Ctrl-C), SIGTERM and SIGHUP.

use std::sync::Arc;

use nix::sys::signal::SigSet;
use tokio::signal::unix::{Signal, SignalKind, signal};

#[derive(Debug)]
pub struct TerminationSignals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl TerminationSignals {
    /// After this call, SIGINT, SIGTERM and SIGHUP no longer end the process. Fails if a handler cannot be
    /// installed.
    pub fn listen() -> std::io::Result<Self> {
        let hangup = (!chronik_platform::ignores_hangup()).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: hangup.transpose()?,
        })
    }

    /// Waits for SIGINT, SIGTERM or SIGHUP. Under `nohup`, SIGHUP stays ignored.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}

/// Unblocks all signals and stops ignoring SIGCHLD, in case this process inherited such settings from its parent. Fails
/// if the signal mask or the handler cannot be set.
///
/// A blocked SIGTERM prevents a graceful stop. An ignored SIGCHLD makes the kernel discard the exit codes of children.
pub fn reset_inherited_signals() -> std::io::Result<()> {
    SigSet::empty().thread_set_mask()?;
    signal_hook::flag::register(signal_hook::consts::SIGCHLD, Arc::default()).map(drop)
}
