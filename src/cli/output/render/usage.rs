//! Prints the help, the version and usage errors, which clap returns instead of arguments.

use std::ffi::OsStr;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::envelope_of;
use crate::cli::output::outcome::{Exit, Failure};
use crate::cli::output::printer::Printer;

/// Prints a usage error, or the help or version text, which clap also returns as an `error`. Returns the process exit
/// code, which is 0 for help and version. With `--json`, usage errors are printed as JSON.
pub(crate) fn print(error: &clap::Error) -> u8 {
    let asked = matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    );
    if asked || !json_was_asked() {
        drop(error.print());
        return if asked {
            Exit::Ok.code()
        } else {
            Exit::Usage.code()
        };
    }
    let text = error.to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
    let command = command(std::env::args().skip(1)).unwrap_or_default();
    let mut failure = Failure::usage(text);
    if let Some(ContextValue::StyledStrs(tips)) = error.get(ContextKind::Suggested) {
        failure.hints.extend(tips.iter().map(ToString::to_string));
    }
    drop(Printer::raw(&envelope_of(&command, &failure)));
    Exit::Usage.code()
}

/// The first word that is neither a flag nor the value of a flag.
fn command(mut words: impl Iterator<Item = String>) -> Option<String> {
    loop {
        let word = words.next()?;
        if word == "--color" {
            words.next();
        } else if !word.starts_with('-') {
            return Some(word);
        }
    }
}

fn json_was_asked() -> bool {
    std::env::args_os()
        .take_while(|word| word != OsStr::new("--"))
        .any(|word| word == OsStr::new("--json"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn extracting_the_command_name_skips_leading_flags_and_their_values() {
        let command = |line: &str| super::command(line.split(' ').map(str::to_owned));
        assert_eq!(command("--json"), None);
        assert_eq!(command("--color never --json statsu").unwrap(), "statsu");
        assert_eq!(command("kill nobody --json").unwrap(), "kill");
    }
}
