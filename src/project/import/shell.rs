//! Lists the commands that a service would run, without running any.
//!
//! The reader follows mounted scripts, `sh -c`, variables, arrays, `for` loops and functions, and takes every branch. A
//! value that it cannot compute keeps its `$`, so the caller can tell.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::Chars;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::service::ComposeService;
use super::variables::Variables;

const SHELLS: [&str; 6] = ["sh", "bash", "ash", "dash", "source", "."];
/// A command may follow these words.
const PREFIXES: [&str; 11] = [
    "then", "elif", "else", "!", "exec", "eval", "export", "local", "readonly", "declare", "-a",
];
/// Each of these is a statement of its own.
const KEYWORDS: [&str; 8] = ["if", "fi", "while", "until", "do", "done", "{", "}"];
/// These three bound the work for a script with recursion or nested loops.
const MAX_DEPTH: usize = 16;
const MAX_STATEMENTS: usize = 20_000;
const MAX_VALUE_BYTES: usize = 16 << 10;
/// Stands for a value or a command that is computed at run time.
const UNKNOWN: &str = "$?";

#[derive(Debug, Clone)]
pub(super) struct ShellCommand {
    /// Without its directory and `.sh`.
    pub program: String,
    pub arguments: Vec<String>,
}

impl ShellCommand {
    pub(super) fn has(&self, argument: &str) -> bool {
        self.arguments.iter().any(|word| word == argument)
    }

    /// The values of the options `names`, each given as `NAME VALUE` or `NAME=VALUE`.
    pub(super) fn values<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.arguments
            .iter()
            .enumerate()
            .filter_map(|(index, word)| match word.split_once(['=', ' ']) {
                Some((name, value)) if names.contains(&name) => Some(value.trim()),
                _ if names.contains(&word.as_str()) => {
                    self.arguments.get(index + 1).map(String::as_str)
                }
                _ => None,
            })
    }
}

pub(super) struct ScriptReader<'a> {
    service: &'a ComposeService,
    variables: Variables,
    functions: BTreeMap<String, Vec<String>>,
    statement_count: usize,
    /// The number of `if` blocks around the present statement.
    open_conditions: usize,
    /// Whether the last statement was a test, as in `[ -z "$N" ] && N=1`.
    follows_test: bool,
    pub commands: Vec<ShellCommand>,
    pub warnings: Vec<String>,
}

impl<'a> ScriptReader<'a> {
    pub(super) fn new(service: &'a ComposeService) -> Self {
        Self {
            service,
            variables: service.environment.clone(),
            functions: BTreeMap::new(),
            statement_count: 0,
            open_conditions: 0,
            follows_test: false,
            commands: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Reads the arguments of a container. A single one may be a whole script, for a shell in the image's entrypoint.
    pub(super) fn read(&mut self, words: &[String]) {
        match words {
            [script] => self.read_block(&statements(script), 0),
            _ => self.read_command(words, 0),
        }
    }

    fn read_block(&mut self, mut block: &[String], depth: usize) {
        while let Some(statement) = block.split_off_first() {
            self.statement_count += 1;
            if depth > MAX_DEPTH || self.statement_count > MAX_STATEMENTS {
                return self.add(UNKNOWN, &[]);
            }
            let is_assignment = self.assign(statement);
            self.follows_test = statement.starts_with('[') || statement.starts_with("test ");
            if is_assignment {
                continue;
            }
            match &words(&self.expand(statement))[..] {
                [keyword, name, _in, values @ ..] if keyword == "for" => {
                    let body = take_body(&mut block, ["do", "done"]);
                    for value in values {
                        self.variables.insert(name.clone(), value.clone());
                        self.read_block(body, depth + 1);
                    }
                }
                [keyword, name] if keyword == "function" => {
                    self.functions
                        .insert(name.clone(), take_body(&mut block, ["{", "}"]).to_vec());
                }
                [keyword] if KEYWORDS.contains(&keyword.as_str()) => {
                    self.read_keyword(keyword, block);
                }
                words => self.read_command(words, depth + 1),
            }
        }
    }

    fn read_keyword(&mut self, keyword: &str, following: &[String]) {
        match keyword {
            "if" => self.open_conditions += 1,
            "fi" => self.open_conditions = self.open_conditions.saturating_sub(1),
            // The body is read once, so a variable that it changes has no single value.
            "while" | "until" => {
                let start = following
                    .iter()
                    .take_while(|statement| *statement != "do")
                    .count();
                let body = take_body(&mut &following[start..], ["do", "done"]);
                let assigned = body
                    .iter()
                    .filter_map(|statement| statement.split_once('='));
                self.variables
                    .extend(assigned.map(|(name, _)| (name.into(), UNKNOWN.into())));
            }
            _ => {}
        }
    }

    /// Returns false unless the statement consists of assignments.
    fn assign(&mut self, statement: &str) -> bool {
        let words = match statement.split_once("=(") {
            Some((name, items)) if is_name(name) => vec![format!("{name}={items}")],
            _ => words(statement),
        };
        let assignments: Option<Vec<_>> = words
            .iter()
            .map(|word| word.split_once('=').filter(|(name, _)| is_name(name)))
            .collect();
        for (name, value) in assignments.iter().flatten() {
            let value = self.expand(value);
            let is_conditional = self.open_conditions > 0 || self.follows_test;
            let is_uncertain =
                is_conditional && self.variables.get(*name).is_some_and(|old| *old != value);
            self.variables.insert(
                (*name).into(),
                if is_uncertain { UNKNOWN.into() } else { value },
            );
        }
        assignments.is_some()
    }

    fn read_command(&mut self, words: &[String], depth: usize) {
        let is_assignment =
            |word: &&String| word.split_once('=').is_some_and(|(name, _)| is_name(name));
        let Some((program, arguments)) =
            words[words.iter().take_while(is_assignment).count()..].split_first()
        else {
            return;
        };
        let name = program.rsplit('/').next().unwrap_or_default();
        if SHELLS.contains(&name) && depth <= MAX_DEPTH {
            let (options, rest) = arguments.split_at(
                arguments
                    .iter()
                    .take_while(|word| word.starts_with('-') || *word == "pipefail")
                    .count(),
            );
            match rest {
                [script, ..] if options.iter().any(|option| option.contains('c')) => {
                    self.read_block(&statements(script), depth + 1);
                }
                [] => self.add(name, arguments),
                _ => self.read_command(rest, depth + 1),
            }
        } else if let Some(body) = self
            .functions
            .get(program)
            .cloned()
            .or_else(|| self.read_script(program))
        {
            self.call(&body, arguments, depth);
        } else {
            self.add(name.trim_end_matches(".sh"), arguments);
        }
    }

    fn read_script(&mut self, path: &str) -> Option<Vec<String>> {
        let read = path
            .contains(['/', '.'])
            .then(|| self.service.read_mounted(Path::new(path)))??;
        let text =
            read.inspect_err(|error| self.warnings.push(format!("cannot read {path}: {error}")));
        Some(statements(&text.ok()?))
    }

    fn call(&mut self, body: &[String], arguments: &[String], depth: usize) {
        let is_positional =
            |name: &String, _: &mut String| name == "@" || name.parse::<u32>().is_ok();
        let of_caller: Variables = self.variables.extract_if(.., is_positional).collect();
        self.variables.extend(
            arguments
                .iter()
                .zip(1..)
                .map(|(value, position)| (format!("{position}"), value.clone())),
        );
        self.variables.extend(
            shlex::try_join(arguments.iter().map(String::as_str)).map(|all| ("@".into(), all)),
        );
        self.read_block(body, depth + 1);
        self.variables
            .retain(|name, value| !is_positional(name, value));
        self.variables.extend(of_caller);
    }

    fn add(&mut self, program: &str, arguments: &[String]) {
        let is_redirection = |word: &str| {
            word.trim_start_matches(['1', '2', '&'])
                .starts_with(['<', '>'])
        };
        let redirections: String = arguments
            .iter()
            .skip_while(|word| !is_redirection(word))
            .map(String::as_str)
            .collect();
        let mut targets = redirections
            .split('>')
            .skip(1)
            .filter(|target| !target.is_empty());
        if let Some(file) =
            targets.find(|target| !target.starts_with('&') && !target.starts_with("/dev/"))
        {
            // Another service may wait for this file.
            self.add(&format!("{program} > {file}"), &[]);
        }
        let arguments = arguments
            .iter()
            .take_while(|word| !is_redirection(word))
            .cloned()
            .collect();
        self.commands.push(ShellCommand {
            program: program.into(),
            arguments,
        });
    }

    fn expand(&self, text: &str) -> String {
        static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#""?\$\{(\w+)\[@\]\}"?|"?\$(@)"?|\$(\w+)|\$\{(\w+)(?::?[-=]([^{}]*))?\}"#)
                .expect("the expression is valid")
        });
        let replace = |found: &Captures<'_>| {
            let value = (1..=4).find_map(|group| self.variables.get(found.get(group)?.as_str()));
            match (value, found.get(5)) {
                (Some(value), _) if value.len() > MAX_VALUE_BYTES => UNKNOWN.to_owned(),
                (Some(value), default) if default.is_none() || !value.is_empty() => value.clone(),
                (_, default) => default
                    .map_or(&found[0], |default| default.as_str())
                    .to_owned(),
            }
        };
        REFERENCE.replace_all(text, replace).into_owned()
    }
}

/// Splits a line as a shell does, or at white space if a quote is not closed.
pub(super) fn words(line: &str) -> Vec<String> {
    shlex::split(line).unwrap_or_else(|| line.split_whitespace().map(str::to_owned).collect())
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// Removes the statements up to the `close` that matches the first `open`, and returns them.
fn take_body<'a>(block: &mut &'a [String], [open, close]: [&str; 2]) -> &'a [String] {
    let mut level = 0;
    let end = block.iter().position(|statement| {
        level += i32::from(statement == open) - i32::from(statement == close);
        level == 0
    });
    let (body, rest) = block.split_at(end.unwrap_or(block.len()));
    *block = rest;
    body
}

/// Splits a script into simple commands, with their quotes.
fn statements(script: &str) -> Vec<String> {
    let script = script.replace('\r', "").replace("\\\n", "");
    let mut letters = script.chars();
    let mut all = Vec::new();
    while !letters.as_str().is_empty() {
        let mut substitutions = Vec::new();
        let statement = next_statement(&mut letters, &mut substitutions);
        let scripts = substitutions.iter().filter(|text| !text.starts_with('('));
        all.extend(scripts.filter_map(|script| shlex::try_join(["sh", "-c", script]).ok()));
        let mut rest = statement.trim();
        while let Some(word) = rest.split_whitespace().next() {
            if KEYWORDS.contains(&word) {
                all.push(word.to_owned());
            } else if !PREFIXES.contains(&word) {
                all.push(rest.to_owned());
                break;
            }
            rest = rest[word.len()..].trim_start();
        }
    }
    all
}

/// Moves the texts within `$(...)` and backticks to `substitutions`.
fn next_statement(letters: &mut Chars<'_>, substitutions: &mut Vec<String>) -> String {
    let mut text = String::new();
    let mut quote = None;
    while let Some(letter) = letters.next() {
        match letter {
            _ if quote == Some(letter) => quote = None,
            _ if quote == Some('\'') => {}
            '\\' => {
                text.extend([letter].into_iter().chain(letters.next()));
                continue;
            }
            '(' if text.ends_with('$') => {
                substitutions.push(take_parenthesized(letters));
                text.push('?');
                continue;
            }
            '`' => {
                substitutions.push(letters.take_while(|letter| *letter != '`').collect());
                text.push_str(UNKNOWN);
                continue;
            }
            _ if quote.is_some() => {}
            '"' | '\'' => quote = Some(letter),
            '#' if text.chars().last().is_none_or(char::is_whitespace) => {
                letters.find(|letter| *letter == '\n');
                break;
            }
            '(' if text.ends_with('=') => return format!("{text}({}", take_parenthesized(letters)),
            '(' if letters.as_str().starts_with(')') => {
                return format!("function {}", text.trim().trim_start_matches("function "));
            }
            ' ' if letters.as_str().starts_with('{')
                && text.trim_start().starts_with("function ") =>
            {
                break;
            }
            '&' if text.ends_with('>') || letters.as_str().starts_with('>') => {}
            '\n' | ';' | '&' | '|' | '(' | ')' => break,
            _ => {}
        }
        text.push(letter);
    }
    text
}

/// Consumes the closing parenthesis, and returns the text before it.
fn take_parenthesized(letters: &mut Chars<'_>) -> String {
    let mut level = 1;
    let inside = letters.take_while(|letter| {
        level += i32::from(*letter == '(') - i32::from(*letter == ')');
        level > 0
    });
    inside.collect()
}
