//! The user's command, for both `run` and `crash-test`.

use std::ffi::OsString;
use std::io::{self, Write};

use chronik_supervisor::{ControlError, ProcessGroup, StdoutTarget, UserCommand};

/// How to start the user's command.
pub struct CommandSpec {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Additional environment variables. They must include `CHRONIK_CLUSTER`.
    pub variables: Vec<(String, String)>,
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

impl CommandSpec {
    /// Starts the command, with `more_variables` in addition to its own.
    pub(crate) async fn spawn(
        &self,
        more_variables: &[(&str, String)],
    ) -> Result<UserCommand, RunnerError> {
        self.spawn_words(&self.words, more_variables).await
    }

    /// Like [`Self::spawn`], with another program or other arguments.
    pub(crate) async fn spawn_words(
        &self,
        words: &[OsString],
        more_variables: &[(&str, String)],
    ) -> Result<UserCommand, RunnerError> {
        let mut variables = borrow_names(&self.variables);
        variables.extend_from_slice(more_variables);
        UserCommand::spawn(words, &variables, &self.stdout, self.group)
            .await
            .map_err(|source| RunnerError::Spawn {
                program: words[0].clone(),
                source,
            })
    }

    /// Adds a line to the command's output, if that is a file. It writes at once, so that the line precedes its effects.
    pub(crate) fn log(&self, line: &str) {
        if let StdoutTarget::File(log) = &self.stdout {
            let mut log: &std::fs::File = log;
            // The verdict does not depend on the log.
            drop(log.write_all(format!("{line}\n").as_bytes()));
        }
    }
}

/// The variables in the form that starting a process needs.
pub(crate) fn borrow_names(variables: &[(String, String)]) -> Vec<(&str, String)> {
    variables
        .iter()
        .map(|(name, value)| (name.as_str(), value.clone()))
        .collect()
}
