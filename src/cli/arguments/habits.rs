//! What people type because they know kcat, rpk, Kafka's tools or docker compose.
//!
//! A spelling with the same meaning works: as an alias beside its option, or through [`respell`]. Any other stays a
//! usage error, and gets a tip from `habits.txt`.

use std::ffi::OsString;

use chronik_model::without_passwords;
use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// A paragraph of `habits.txt`.
pub(super) struct Habit {
    pub commands: Vec<&'static str>,
    pub refused: Vec<&'static str>,
    pub tips: Vec<&'static str>,
}

pub(super) fn all() -> impl Iterator<Item = Habit> {
    include_str!("habits.txt")
        .split("\n\n")
        .skip(1)
        .map(|paragraph| {
            let mut lines = paragraph.lines();
            let head = lines.next().and_then(|line| line.split_once(": "));
            let (commands, refused) = head.expect("a paragraph begins with its commands");
            Habit {
                commands: commands.split(", ").collect(),
                refused: refused.split(' ').collect(),
                tips: lines.map(str::trim).collect(),
            }
        })
}

/// The innermost command that a command line names.
pub(super) struct NamedCommand<'a> {
    /// Such as `topic create`; empty for the program itself.
    path: String,
    pub definition: &'a Command,
}

impl<'a> NamedCommand<'a> {
    pub(super) fn find(root: &'a Command, words: &[OsString]) -> Self {
        let mut path = Vec::new();
        let mut definition = root;
        let mut words = words.iter().skip(1).map(|word| word.to_string_lossy());
        while let Some(word) = words.next() {
            if let Some(inner) = definition.find_subcommand(&*word) {
                path.push(inner.get_name());
                definition = inner;
            } else if word == "--color" {
                words.next();
            } else if !word.starts_with('-') {
                break;
            }
        }
        Self {
            path: path.join(" "),
            definition,
        }
    }

    /// Whether other tools put `option` before the name that this command takes as an argument.
    fn takes_name_of(&self, option: &str) -> bool {
        match self.path.split(' ').next() {
            Some("consume" | "produce" | "search" | "topic") => matches!(option, "-t" | "--topic"),
            Some("group") => matches!(option, "-g" | "--group"),
            _ => false,
        }
    }

    fn needs_equals(&self, option: &str) -> bool {
        let mut options = self.definition.get_arguments();
        options
            .any(|arg| arg.is_require_equals_set() && arg.get_long() == option.strip_prefix("--"))
    }
}

/// Rewrites the spellings that no alias can express. The words after `--` are the user's command, and stay.
pub(super) fn respell(root: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    if matches!(&words[..], [_, topic, action, ..] if topic == "topic" && (action == "consume" || action == "produce"))
    {
        words.remove(1);
    }
    let command = NamedCommand::find(root, &words);
    let mut respelled = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(mut word) = words.next_if(|word| word != "--") {
        let option = word.to_str().unwrap_or_default();
        let next = words.peek().and_then(|next| next.to_str()?.chars().next());
        if command.takes_name_of(option) && next.is_some_and(|first| first != '-') {
            continue;
        }
        if let Some((option, name)) = option.split_once('=')
            && command.takes_name_of(option)
            && !name.starts_with('-')
        {
            respelled.push(name.into());
            continue;
        }
        // An optional value needs `=`, or it would take the name of a scenario. No name begins like a port or an address.
        if command.needs_equals(option) && next.is_some_and(|first| first.is_ascii_digit()) {
            word.push("=");
            word.extend(words.next());
        }
        respelled.push(word);
    }
    respelled.extend(words);
    respelled
}

/// Replaces clap's guesses in a usage error with the tips for a known habit, and removes hidden commands from it.
pub(super) fn explain(root: &Command, words: &[OsString], mut error: clap::Error) -> clap::Error {
    let command = NamedCommand::find(root, words);
    remove_hidden_commands(command.definition, &mut error);
    hide_passwords(&mut error);
    let Some(refused) = refused_word(&error) else {
        return error;
    };
    let path = if command.path.is_empty() {
        root.get_name()
    } else {
        &command.path
    };
    let tips: Vec<StyledStr> = all()
        .filter(|habit| habit.commands.contains(&path) && habit.refused.contains(&refused))
        .flat_map(|habit| habit.tips)
        .map(|tip| tip.replace("{cluster}", &cluster_option(words)).into())
        .collect();
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        if error.remove(ContextKind::SuggestedArg).is_some() {
            // It shows the guessed option.
            error.remove(ContextKind::Usage);
        }
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// The error repeats an invalid value, such as a rule with the URL of a database.
fn hide_passwords(error: &mut clap::Error) {
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) {
        let shown = ContextValue::String(without_passwords(value));
        error.insert(ContextKind::InvalidValue, shown);
    }
}

fn remove_hidden_commands(parent: &Command, error: &mut clap::Error) {
    for kind in [
        ContextKind::SuggestedSubcommand,
        ContextKind::ValidSubcommand,
    ] {
        let Some(ContextValue::Strings(mut names)) = error.remove(kind) else {
            continue;
        };
        names.retain(|name| {
            parent
                .get_subcommands()
                .any(|command| command.get_name() == name && !command.is_hide_set())
        });
        if !names.is_empty() {
            error.insert(kind, ContextValue::Strings(names));
        }
    }
}

/// The cause of the error, as `habits.txt` spells it.
fn refused_word(error: &clap::Error) -> Option<&str> {
    let cause = error
        .get(ContextKind::InvalidArg)
        .or(error.get(ContextKind::InvalidSubcommand));
    let word = match cause? {
        ContextValue::String(word) => word,
        ContextValue::Strings(words) => words.first()?,
        _ => return None,
    };
    match error.kind() {
        ErrorKind::UnknownArgument if !word.starts_with('-') => Some("WORD"),
        // Our own parsers say what they expect.
        ErrorKind::ValueValidation => None,
        _ => word.split(' ').next(),
    }
}

/// ` --cluster NAME` if the command line has that option, or else nothing.
fn cluster_option(words: &[OsString]) -> String {
    let name = words
        .iter()
        .filter_map(|word| word.to_str())
        .flat_map(|word| word.splitn(2, '='))
        .skip_while(|part| *part != "--cluster")
        .nth(1);
    name.map_or_default(|name| format!(" --cluster {name}"))
}
