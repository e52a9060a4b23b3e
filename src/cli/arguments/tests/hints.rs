//! Every command line in a text of the source must parse. `tests/it/advice.rs` also runs hints.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::error::ErrorKind;
use regex::Regex;

use super::{parse, words};

/// A command line that is not in backticks ends before one of these words.
const PROSE: &str = "assigns|creates|deletes|did|does|executable|file|has|looks|or|prints|reads|scenarios|shows|starts|that|writes";
/// These name a command, and are not meant to be typed.
const MENTIONS: [&str; 5] = [
    "topic alter [OPTIONS]",
    "crash-test",
    "node",
    "run --faults",
    "scenario",
];

/// What precedes a command line: the program, a call that adds the program, or a variable for such a call.
static START: LazyLock<Regex> = LazyLock::new(|| {
    let call = r#"\bcommand(_line)?\(\s*([\w&.()]+,\s*)?(&format!\(\s*)?""#;
    let variable = r#"let (create|without) = format!\(\s*""#;
    Regex::new(&format!("chronik-dev |{call}|{variable}")).unwrap()
});
static END: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(&format!(
        r#"[`";)<·\n]|\\[n"]|,\s| (&&|\||>) |(^| )({PROSE})\b"#
    ))
    .unwrap()
});
/// `{cluster}` and `{options}` right after a word, and `{words}`, stand for further options.
static OPTIONS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b\{cluster\}|\{(options|words)\}").unwrap());
static VALUE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{\w*\}|\b(N|SEL)\b").unwrap());

/// The command lines in `source`, with samples for their placeholders.
fn command_lines(source: &str) -> Vec<String> {
    let code = source
        .split("mod tests {")
        .next()
        .unwrap()
        .replace("\\\n", "");
    let code: Vec<&str> = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let code = code.join("\n");
    START
        .find_iter(&code)
        .map(|start| END.split(&code[start.end()..]).next().unwrap().trim())
        .filter(|line| !line.is_empty() && !line.starts_with('{') && !MENTIONS.contains(line))
        .map(|line| {
            VALUE
                .replace_all(&OPTIONS.replace_all(line, ""), "1")
                .replace("PORT", "9092")
        })
        .collect()
}

fn mistake(line: &str) -> Option<String> {
    let error = parse(words(line)).err()?;
    (error.kind() != ErrorKind::DisplayHelp).then(|| format!("{line}: {error}"))
}

fn sources(path: PathBuf) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    if let Ok(entries) = path.read_dir() {
        return entries
            .flat_map(|entry| sources(entry.unwrap().path()))
            .collect();
    }
    let is_source = path
        .extension()
        .is_some_and(|ending| ending == "rs" || ending == "txt");
    Vec::from_iter(is_source.then_some(path))
}

#[test]
fn every_command_line_in_a_hint_or_an_example_parses() {
    let mut checked = 0;
    let mut mistakes = Vec::new();
    for path in sources(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")) {
        let mut source = std::fs::read_to_string(&path).unwrap();
        if !source.contains("advice") {
            // Its `command` is another function than `advice::command`.
            source = source.replace("command(", "");
        }
        for line in command_lines(&source) {
            checked += 1;
            mistakes.extend(mistake(&line).map(|text| format!("{}: {text}", path.display())));
        }
    }
    assert!(
        mistakes.is_empty(),
        "correct these, put them in backticks, or extend PROSE:\n{}",
        mistakes.join("\n")
    );
    assert!(checked > 200, "only {checked} command lines were found");
}

#[test]
fn the_check_finds_a_wrong_command_a_wrong_option_and_a_missing_argument() {
    for source in [
        r#"hint("chronik-dev stauts shows the nodes")"#,
        r#"cluster.command_line(&format!("logs {node} --error-lines"))"#,
        r#"command(cluster.as_str(), "start")"#,
    ] {
        assert!(mistake(&command_lines(source)[0]).is_some(), "{source}");
    }
}
