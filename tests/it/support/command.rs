//! Runs a command with `--json` and a timeout, for async tests.

use std::time::Duration;

use assert_cmd::Command;
use serde_json::Value;

use crate::support::user::User;

/// Longer than any command takes, even on a loaded machine.
const LONGEST: Duration = Duration::from_mins(2);

impl User {
    pub(crate) async fn call(&self, words: &[&str]) -> CommandResult {
        let line = words.join(" ");
        let mut command = self.json_command(words);
        let result = tokio::task::spawn_blocking(move || finish(&line, &mut command));
        result.await.expect("running a command does not panic")
    }

    /// Like [`Self::call`], but blocks the thread, because `Drop` cannot await.
    pub(super) fn call_blocking(&self, words: &[&str]) -> CommandResult {
        finish(&words.join(" "), &mut self.json_command(words))
    }

    fn json_command(&self, words: &[&str]) -> Command {
        let mut command = Command::from_std(self.command(words));
        command.timeout(LONGEST).arg("--json");
        command
    }
}

fn finish(words: &str, command: &mut Command) -> CommandResult {
    let output = command.output().expect("the binary can be run");
    let stdout = String::from_utf8_lossy(&output.stdout);
    CommandResult {
        words: words.to_owned(),
        code: output.status.code(),
        envelope: serde_json::from_str(&stdout).unwrap_or(Value::Null),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandResult {
    words: String,
    /// `None` if a signal ended the process.
    pub(crate) code: Option<i32>,
    /// The JSON object on stdout; null if there is none.
    pub(crate) envelope: Value,
    pub(crate) stderr: String,
}

impl CommandResult {
    /// Returns the command's data. Panics if the command failed.
    pub(crate) fn data(self) -> Value {
        assert_eq!(self.code, Some(0), "{self}");
        assert_eq!(self.envelope["status"], "ok", "{self}");
        self.envelope["data"].clone()
    }

    /// Empty if the command succeeded.
    pub(crate) fn error_code(&self) -> &str {
        self.envelope["error"]["code"].as_str().unwrap_or("")
    }
}

impl std::fmt::Display for CommandResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            words,
            code,
            envelope,
            stderr,
        } = self;
        write!(
            f,
            "chronik-dev {words}: exit code {code:?}\n{envelope:#}\n{stderr}"
        )
    }
}
