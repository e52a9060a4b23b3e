//! The layout of the help. `-h` fits a screen of 24 lines and 80 columns; `--help` has everything.

use clap::builder::styling::Style;
use clap::{Arg, Command};
use console::Term;

use super::wrap::wrap;
use crate::cli::output::environment;

/// Longer lines are hard to read.
const MAX_WIDTH: usize = 100;

const HEADING: Style = Style::new().bold().underline();
const NAME: Style = Style::new().bold();

/// Headings with their commands. clap itself has only one heading for all commands. The main help leaves out `node`,
/// `engine` and `repair`: the supervisor runs the first, and an error message names the others when they are needed.
pub(super) const GROUPS: [(&str, &str); 7] = [
    ("Start here", "up scenario crash-test"),
    ("Clusters", "init down reset env ls"),
    ("Data", "topic produce consume group schema search"),
    ("Inspect", "status ui logs metrics ports doctor"),
    (
        "Faults",
        "kill stop start restart pause resume net disk heal",
    ),
    ("Tests", "run verdict bench"),
    ("Other", "completions"),
];

const WHICH_TEST: [(&str, &str); 4] = [
    (
        "crash-test",
        "your service, which it starts, feeds and crashes",
    ),
    (
        "run",
        "your tests or a job that ends, while brokers fail (--faults)",
    ),
    (
        "verdict",
        "clients that you ran after `up --client-links`, or the file of an earlier test",
    ),
    ("scenario", "the brokers, with built-in clients and faults"),
];

/// The options in `-h`, for the commands that have too many for a screen.
pub(super) const COMMON_OPTIONS: [(&str, &str); 7] = [
    (
        "up",
        "detach nodes cluster ephemeral port-base set ui sasl tls",
    ),
    ("run", "faults expect like nodes report strict"),
    ("crash-test", "feed expect only report strict"),
    ("scenario", "list extended runs seed nodes report"),
    ("verdict", "cluster expect strict settle report"),
    ("produce", "key key-separator header partition count format"),
    (
        "consume",
        "from-beginning offset last group max follow read-committed format",
    ),
];
/// The other commands leave out only these, and the options that every command has.
const RARE_OPTIONS: [&str; 3] = ["help", "version", "bootstrap"];

/// Prepares `root` for `--help`.
pub(super) fn long(root: Command) -> Command {
    let groups = GROUPS
        .map(|(heading, names)| described_group(&root, heading, names))
        .concat();
    let tests = section("Which command judges what", WHICH_TEST.into_iter());
    let options = format!("{HEADING}Options:{HEADING:#}\n{{options}}");
    let body = format!("{groups}{tests}{options}{}", long_text(&root));
    with_body(root, &body).mut_subcommands(lengthen)
}

fn lengthen(command: Command) -> Command {
    let body = format!("{{all-args}}{}", long_text(&command));
    with_body(command, &body).mut_subcommands(lengthen)
}

/// The text below the options, for the template. clap leaves a template as it is. With the tag `{after-help}`, it would
/// wrap each line of the source again, also that of an example.
fn long_text(command: &Command) -> String {
    let text = command.get_after_long_help().or(command.get_after_help());
    text.map_or_else(String::new, |text| {
        format!("\n\n{}", wrap(&text.to_string(), width()))
    })
}

fn width() -> usize {
    let terminal = Term::stdout()
        .size_checked()
        .map(|(_, columns)| columns.into());
    let columns = terminal.or_else(|| environment::variable("COLUMNS")?.parse().ok());
    columns.unwrap_or(MAX_WIDTH).min(MAX_WIDTH)
}

/// Prepares `root` and all its commands for `-h`.
pub(super) fn short(mut root: Command) -> Command {
    // This adds the options that each command inherits.
    root.build();
    let [(heading, names), others @ ..] = GROUPS;
    let first = described_group(&root, heading, names);
    let others = others.map(|(heading, names)| {
        let gap = " ".repeat(10 - heading.len());
        format!("{HEADING}{heading}:{HEADING:#}{gap}{names}")
    });
    let body = format!(
        "{first}{}{{after-help}}\n\n\
         COMMAND -h shows its main options. All commands take --json, -q and -v.\n\
         --help describes each command, and says which one judges what.",
        others.join("\n")
    );
    with_body(root, &body).mut_subcommands(shorten)
}

fn shorten(command: Command) -> Command {
    let common = COMMON_OPTIONS
        .iter()
        .find(|(name, _)| *name == command.get_name());
    let is_shown = |arg: &Arg| match (arg.get_long(), common) {
        (None, _) => true,
        (Some(long), Some((_, options))) => options.split(' ').any(|option| option == long),
        (Some(_), None) => !arg.is_global_set() && !RARE_OPTIONS.contains(&arg.get_id().as_str()),
    };
    let command = command.mut_args(|arg| {
        let is_hidden = !is_shown(&arg);
        arg.hide_short_help(is_hidden)
            .hide_env(true)
            .help_heading(None)
    });
    let body = "{all-args}{after-help}\n\n--help shows all options and the exit codes.";
    with_body(command, body).mut_subcommands(shorten)
}

fn with_body(command: Command, body: &str) -> Command {
    command.term_width(width()).help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{body}"
    ))
}

fn described_group(root: &Command, heading: &str, names: &str) -> String {
    let rows = names.split(' ').map(|name| {
        let about = root.find_subcommand(name).and_then(Command::get_about);
        (name, about.expect("a group lists only commands"))
    });
    section(heading, rows)
}

fn section<'a>(
    heading: &str,
    rows: impl Iterator<Item = (&'a str, impl std::fmt::Display)>,
) -> String {
    let rows: Vec<String> = rows
        .map(|(name, text)| format!("  {NAME}{name:11}{NAME:#}  {text}"))
        .collect();
    format!("{HEADING}{heading}:{HEADING:#}\n{}\n\n", rows.join("\n"))
}
