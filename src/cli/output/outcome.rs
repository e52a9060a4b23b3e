//! The result of a command: data and a text to print, or a failure with its exit code.
//!
//! Exit codes and error codes are a stable interface. `render` prints a failure once, as text on
//! stderr or as the field `error` of the JSON output.

use chronik_report::Conclusion;
use chronik_supervisor::TerminationSignals;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Ok,
    /// A scenario failed or an invariant was violated.
    Failed,
    /// Invalid command line.
    Usage,
    NotReady,
    /// A node exited unexpectedly.
    NodeDied,
    /// A port is taken, or another precondition is not met.
    Precondition,
    /// The cluster does not exist or is not running.
    NoCluster,
    /// A check had too little data for a verdict.
    Unknown,
    /// The cluster directory is locked and its supervisor does not answer.
    Locked,
    /// A bug in chronik-dev.
    Bug,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The exit code of the user's command (`run`) or of the node (`node`).
    Child(u8),
}

impl Exit {
    /// The process exit code.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotReady => 3,
            Self::NodeDied => 4,
            Self::Precondition => 5,
            Self::NoCluster => 6,
            Self::Unknown => 7,
            Self::Locked => 8,
            Self::Bug => 70,
            Self::Interrupted => 130,
            Self::Child(code) => code,
        }
    }
}

/// The field `error.code` of the JSON output, in capitals: `NO_TOPIC`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum FailureCode {
    AlreadyRunning,
    ApplicationFailed,
    BadHistory,
    Bug,
    ExpectedLoss,
    FaultCommand,
    FileExists,
    GroupNotEmpty,
    Interrupted,
    LawBroken,
    Locked,
    NodeDied,
    NotDelivered,
    NotReady,
    NotRunning,
    NoAnswer,
    NoCluster,
    NoGroup,
    NoHistory,
    NoPartition,
    NoSchema,
    NoTopic,
    PortTaken,
    Precondition,
    Query,
    Refused,
    RegistryOff,
    ScenarioFailed,
    SearchOff,
    ServiceNotReady,
    SetupFailed,
    /// A write to a closed pipe, such as `| head`. `render` prints no message for it.
    StdoutClosed,
    System,
    TopicExists,
    Unknown,
    Usage,
}

/// The exit code and the error code of a test with this conclusion. `None` for a pass. Each command has its own error code
/// for a failed check.
pub(crate) fn error_of(conclusion: Conclusion, failed: FailureCode) -> Option<(Exit, FailureCode)> {
    Some(match conclusion {
        Conclusion::Pass => return None,
        Conclusion::Unknown => (Exit::Unknown, FailureCode::Unknown),
        Conclusion::Interrupted => (Exit::Interrupted, FailureCode::Interrupted),
        Conclusion::ExpectedLoss => (Exit::Failed, FailureCode::ExpectedLoss),
        Conclusion::Fail => (Exit::Failed, failed),
    })
}

pub(crate) type CommandResult = Result<Outcome, Failure>;

/// The result of a command that completed.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The field `data` of the JSON output.
    pub data: Value,
    /// Used instead of `data` by `search`, whose output contains JSON records. Raw JSON keeps all
    /// digits of the numbers in them; a [`Value`] may round them.
    pub exact: Option<Box<RawValue>>,
    /// Text for stdout, printed only without `--json`.
    pub text: String,
    /// Printed on stderr or, with `--json`, as the field `warnings`.
    pub warnings: Vec<String>,
    /// Usually [`Exit::Ok`]. Some commands, such as `status --exit-code`, report a state by the
    /// exit code.
    pub exit: Exit,
    /// Set if `verdict` or `scenario` completed, but its check did not pass. The JSON output has it
    /// in the field `error`; `text` also contains the reason.
    pub error: Option<Box<Failure>>,
    /// Whether the command has already printed all its output.
    pub printed: bool,
}

impl Outcome {
    /// Creates the result of a successful CLI command, with `data` as its JSON output. Its text output starts empty.
    pub(crate) fn new(data: Value) -> Self {
        Self {
            data,
            exact: None,
            text: String::new(),
            warnings: Vec::new(),
            exit: Exit::Ok,
            error: None,
            printed: false,
        }
    }

    /// A successful outcome whose JSON `data` is printed verbatim, so that records in it are not reformatted.
    pub(crate) fn from_raw_json(data: Box<RawValue>) -> Self {
        Self {
            exact: Some(data),
            ..Self::new(Value::Null)
        }
    }

    /// Returns the successful outcome of a command that has already printed all its output.
    pub(crate) fn already_printed() -> Self {
        Self {
            printed: true,
            ..Self::new(Value::Null)
        }
    }

    /// Sets the text that is printed without `--json`.
    pub(crate) fn with_text(mut self, text: impl Into<String>) -> Self {
        self.text = text.into();
        self
    }

    pub(crate) fn with_warnings(mut self, warnings: Vec<String>) -> Self {
        self.warnings.extend(warnings);
        self
    }

    pub(crate) fn with_exit(mut self, exit: Exit) -> Self {
        self.exit = exit;
        self
    }

    /// Makes the command fail with the error and exit code of `failure`, while keeping its normal output, such as a
    /// report.
    pub(crate) fn with_error(mut self, failure: Failure) -> Self {
        self.exit = failure.exit;
        self.error = Some(Box::new(failure));
        self
    }
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub exit: Exit,
    pub code: FailureCode,
    /// What failed, in one line.
    pub message: String,
    /// Details, one per line ("last status: ...", "caused by: ...").
    pub facts: Vec<String>,
    /// What to do next.
    pub hints: Vec<String>,
    /// `error.details` in the JSON output.
    pub details: Box<Value>,
    /// `data` in the JSON output: results that are known in spite of the failure.
    pub data: Box<Value>,
}

impl Failure {
    /// An error without details or hints.
    pub(crate) fn new(exit: Exit, code: FailureCode, message: impl Into<String>) -> Self {
        Self {
            exit,
            code,
            message: message.into(),
            facts: Vec::new(),
            hints: Vec::new(),
            details: Box::new(Value::Object(serde_json::Map::new())),
            data: Box::new(Value::Null),
        }
    }

    /// An error for invalid command-line arguments (exit code 2).
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, FailureCode::Usage, message)
    }

    /// The error for a command that a signal such as Ctrl-C interrupted (exit code 130).
    pub(crate) fn interrupted() -> Self {
        Self::new(Exit::Interrupted, FailureCode::Interrupted, "interrupted")
    }

    /// Converts an error from writing to stdout into a CLI failure. A closed pipe results in exit code 0 and no
    /// message.
    pub(crate) fn from_stdout_error(source: &std::io::Error) -> Self {
        if source.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::new(Exit::Ok, FailureCode::StdoutClosed, source.to_string());
        }
        Self::system("cannot write to stdout", source)
            .hint("free disk space, or redirect the output elsewhere")
    }

    /// The error for a failed call to the operating system, with the message `{action}: {source}`.
    pub(crate) fn system(action: impl std::fmt::Display, source: &std::io::Error) -> Self {
        Self::new(
            Exit::Precondition,
            FailureCode::System,
            format!("{action}: {source}"),
        )
    }

    /// Adds a line of detail below the message, such as `caused by: ...`.
    pub(crate) fn fact(mut self, fact: impl Into<String>) -> Self {
        self.facts.push(fact.into());
        self
    }

    /// Adds a `hint:` line that tells the user what to do next.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Sets `error.details` of the JSON output.
    pub(crate) fn with_details(mut self, details: Value) -> Self {
        self.details = Box::new(details);
        self
    }

    /// Attaches the results that the command obtained despite this failure. They appear in the `data` field of the JSON
    /// output.
    pub(crate) fn with_data(mut self, data: Value) -> Self {
        self.data = Box::new(data);
        self
    }
}

/// Listens for the signals that ask a process to stop: SIGINT (Ctrl-C), SIGTERM and SIGHUP. Fails if a
/// handler cannot be installed.
pub(crate) fn termination_signals() -> Result<TerminationSignals, Failure> {
    let failed = |source| Failure::system("cannot listen for signals", &source);
    TerminationSignals::listen().map_err(failed)
}
