//! The user's command, for both `run` and `crash-test`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use chronik_model::without_passwords;
use chronik_supervisor::{ControlError, ProcessGroup, StdoutTarget, UserCommand, shell_output};

use crate::CheckError;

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

/// The last line of a program's output that names an error, and is neither a stack frame nor of a harmless log level.
pub fn last_error<'a>(mut lines: impl DoubleEndedIterator<Item = &'a str>) -> Option<&'a str> {
    lines.rfind(|line| {
        let lowercase = line.to_lowercase();
        let names_error = ["error", "exception", "fatal", "panic"]
            .iter()
            .any(|word| lowercase.contains(word));
        let is_harmless = line
            .split_whitespace()
            .any(|word| ["INFO", "DEBUG"].contains(&word));
        names_error && !is_harmless && !line.starts_with(char::is_whitespace)
    })
}

/// Runs a shell command with the environment `variables` and returns its stdout. Fails if the command cannot start,
/// exits with an error, or takes more than a minute.
pub(crate) async fn run_command(
    command: &str,
    variables: &[(String, String)],
) -> Result<String, CheckError> {
    let variables = &borrow_names(variables);
    let failed = |why: String| CheckError::Command {
        command: without_passwords(command),
        why: without_passwords(&why),
    };
    let output = tokio::time::timeout(Duration::from_mins(1), shell_output(command, variables))
        .await
        .map_err(|_elapsed| failed("it did not end within a minute".into()))?
        .map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(failed(format!(
            "{}: {}",
            output.status,
            last_error(errors.lines())
                .or(errors.lines().last())
                .unwrap_or_default()
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
