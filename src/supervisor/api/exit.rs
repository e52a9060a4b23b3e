//! How a node process exited, and its last errors.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;

use chronik_model::NodeExit;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::error::ControlError;
use super::log_tail::last_errors;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessExit {
    Code(i32),
    /// The exit code of another engine, whose meaning is not known.
    EngineCode(i32),
    Signal(i32),
    /// The exit status is not known.
    Unknown,
}

impl From<ExitStatus> for ProcessExit {
    fn from(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => Self::Code(code),
            (None, Some(signal)) => Self::Signal(signal),
            (None, None) => Self::Unknown,
        }
    }
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit code {code} ({})", NodeExit::describe(*code)),
            Self::EngineCode(code) => write!(f, "exit code {code}"),
            Self::Signal(number) => match Signal::try_from(*number) {
                Ok(signal) => write!(f, "killed by {}", signal.as_str()),
                Err(_) => write!(f, "killed by signal {number}"),
            },
            Self::Unknown => f.write_str("unknown exit status"),
        }
    }
}

/// The last errors of a node process. They are added to the error that reports its exit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastErrors {
    /// The fatal error that the process reported, and a hint.
    pub fatal: Option<(String, Option<String>)>,
    pub log: PathBuf,
    /// Where the output of this process begins in the log, in bytes.
    pub log_from: u64,
}

impl LastErrors {
    /// Extends `error` with details of a node's failure: the fatal error and hint that the node reported, the path of
    /// its log, and the last error lines of that log.
    pub fn add_to(&self, mut error: ControlError) -> ControlError {
        if let Some((fatal, hint)) = &self.fatal {
            error = error.with_detail(format!("node error: {fatal}"));
            error.hints.extend(hint.clone());
        }
        let error = error.with_detail(format!("log: {}", self.log.display()));
        let lines = last_errors(&self.log, self.log_from);
        lines
            .iter()
            .map(|line| format!("  {line}"))
            .fold(error, ControlError::with_detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_exit_is_displayed_with_its_exit_code_or_signal() {
        assert_eq!(
            ProcessExit::Code(0).to_string(),
            "exit code 0 (stopped as requested)"
        );
        assert_eq!(ProcessExit::Signal(9).to_string(), "killed by SIGKILL");
        assert_eq!(ProcessExit::Signal(63).to_string(), "killed by signal 63");
    }
}
