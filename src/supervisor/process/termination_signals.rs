//! The signals that ask a process to stop: SIGINT (Ctrl-C), SIGTERM and SIGHUP.

use tokio::signal::unix::{Signal, SignalKind, signal};

#[derive(Debug)]
pub struct TerminationSignals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl TerminationSignals {
    /// After this call, SIGINT, SIGTERM and SIGHUP no longer end the process.
    pub fn listen() -> std::io::Result<Self> {
        let hangup = (!crate::platform::ignores_hangup()).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: hangup.transpose()?,
        })
    }

    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}
