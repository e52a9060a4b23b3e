//! Prints the output of a command in the chosen format, verbosity and style.
//!
//! [`Printer::line`] prints data on stdout; [`Printer::print_progress`], [`Printer::print_verbose`] and
//! [`Printer::warn`] print messages on stderr.
//! With `--json`, stdout gets one JSON object at the end, and `line` prints nothing.

use std::io::Write;
use std::time::SystemTime;

use clap::Args;
use console::Term;

use super::outcome::Failure;
use super::render::clock::timestamp;
use super::render::{ColorChoice, Style};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    /// `--json`: one JSON object at the end of the command.
    Json,
}

/// How much is printed on stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verbosity {
    /// Errors and warnings.
    Quiet,
    /// Errors, warnings and progress.
    Normal,
    /// Errors, warnings, progress and details.
    Verbose,
}

#[derive(Debug, Clone)]
pub(crate) struct Printer {
    pub format: Format,
    pub verbosity: Verbosity,
    pub stdout: Style,
    pub stderr: Style,
    /// The command's name, which is part of the JSON output.
    pub command: String,
}

impl Printer {
    /// Takes format, verbosity and color from the global options. `command` is the name for the JSON output.
    pub(crate) fn new(global: &Global, command: String) -> Self {
        let verbosity = match (global.quiet, global.verbose) {
            (true, _) => Verbosity::Quiet,
            (false, 0) => Verbosity::Normal,
            (false, _) => Verbosity::Verbose,
        };
        Self {
            format: if global.json {
                Format::Json
            } else {
                Format::Text
            },
            verbosity,
            stdout: Style::for_stream(global.color, &Term::stdout()),
            stderr: Style::for_stream(global.color, &Term::stderr()),
            command,
        }
    }

    /// Prints a line of data on stdout; nothing with `--json`. Fails if stdout cannot be written.
    pub(crate) fn line(&self, line: impl AsRef<str>) -> Result<(), Failure> {
        match self.format {
            Format::Json => Ok(()),
            Format::Text => print(line.as_ref()),
        }
    }

    /// Prints JSON or text on stdout. Unlike [`line`](Self::line), it also prints with `--json`. Fails if
    /// stdout cannot be written.
    pub(crate) fn raw(text: &str) -> Result<(), Failure> {
        print(text)
    }

    /// Prints a progress message, unless `--quiet` is given.
    pub(crate) fn print_progress(&self, line: impl AsRef<str>) {
        if self.verbosity >= Verbosity::Normal {
            print_error(line.as_ref());
        }
    }

    /// Formats an event message for stderr. On an interactive terminal, returns `text` unchanged. Elsewhere, such as in
    /// a log file, prefixes it with the current time.
    pub(crate) fn event_line(&self, text: &str) -> String {
        if self.stderr.can_redraw() {
            return text.to_owned();
        }
        format!("{} {text}", timestamp(SystemTime::now()))
    }

    /// Whether to draw progress that is updated in place.
    pub(crate) fn draws_progress(&self) -> bool {
        self.stderr.can_redraw() && self.verbosity >= Verbosity::Normal
    }

    /// Prints a message only with `--verbose`.
    pub(crate) fn print_verbose(&self, line: impl AsRef<str>) {
        if self.verbosity >= Verbosity::Verbose {
            print_error(line.as_ref());
        }
    }

    /// Prints a warning or an error on stderr, also with `--quiet`.
    #[expect(
        clippy::unused_self,
        reason = "commands print only through the printer"
    )]
    pub(crate) fn warn(&self, line: impl AsRef<str>) {
        print_error(line.as_ref());
    }
}

/// Writes a line to stdout. If the reader closed the pipe, the command ends without a message.
fn print(line: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout
        .write_all(line.as_bytes())
        .and_then(|()| {
            if line.ends_with('\n') {
                Ok(())
            } else {
                stdout.write_all(b"\n")
            }
        })
        .and_then(|()| stdout.flush());
    written.map_err(|source| Failure::from_stdout_error(&source))
}

/// Writes a line to stderr. Errors are ignored, because there is nowhere to report them.
fn print_error(line: &str) {
    let mut stderr = std::io::stderr().lock();
    drop(stderr.write_all(format!("{line}\n").as_bytes()));
}

#[derive(Debug, Args)]
pub(crate) struct Global {
    /// Print the result as one JSON object on stdout
    #[arg(long, global = true, help_heading = "Output")]
    pub json: bool,
    /// Print only errors
    #[arg(
        short,
        long,
        global = true,
        conflicts_with = "verbose",
        help_heading = "Output"
    )]
    pub quiet: bool,
    /// Print more details
    #[arg(short, long, global = true, action = clap::ArgAction::Count, help_heading = "Output")]
    pub verbose: u8,
    /// When to use color
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "WHEN",
        help_heading = "Output"
    )]
    pub color: ColorChoice,
}
