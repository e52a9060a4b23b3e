//! Types the commands of the README, the tutorial and the guides. Each page runs from top to bottom, as a new user.
//!
//! "Commands in pages are tests" in CONTRIBUTING.md describes the format.

use std::path::{Path, PathBuf};

use regex::Regex;

use crate::support::user::{TOO_SLOW, User, base, describe_output};

#[derive(Debug, PartialEq)]
enum Step<'a> {
    WriteFile { name: &'a str, text: &'a str },
    Run { command: &'a str, output: &'a str },
}

fn pages() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = root.join("docs").read_dir().unwrap();
    docs.map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .chain([root.join("README.md")])
        .collect()
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let blocks = Regex::new(
        r"(?s)(?:<!-- (?:(?<skipped>not run|slow)|file): (?<name>[^>]+) -->\s*)?```(?<language>\w*)\n(?<text>.*?)```",
    )
    .unwrap();
    // A backslash continues a command on the next line.
    let commands = Regex::new(r"(?m)^\$ ((?:.*\\\n)*.*)\n((?:[^$\n].*\n|\n)*)").unwrap();
    let mut steps = Vec::new();
    for block in blocks.captures_iter(page) {
        let text = block.name("text").unwrap().as_str();
        match block.name("name") {
            Some(_) if block.name("skipped").is_some() => {}
            Some(name) => steps.push(Step::WriteFile {
                name: name.as_str(),
                text,
            }),
            None if &block["language"] == "console" => {
                steps.extend(commands.captures_iter(text).map(|found| {
                    let (_, [command, output]) = found.extract();
                    Step::Run { command, output }
                }));
            }
            None => {}
        }
    }
    steps
}

/// A user who types the commands of one page.
struct Reader {
    user: User,
    port_base: u16,
    /// The earlier commands that have changed the shell. Each command gets a new shell, so they run again.
    shell_setup: String,
}

impl Reader {
    fn new() -> Self {
        Self {
            user: User::new(),
            port_base: base().parse().unwrap(),
            shell_setup: String::new(),
        }
    }

    /// Tests must not take the usual ports, which a developer's own cluster may have.
    fn with_own_ports(&self, command: &str) -> String {
        let base = self.port_base;
        let page = base + chronik_ports::PAGE_OFFSET;
        command
            .replace(
                "chronik-dev up ",
                &format!("chronik-dev up --port-base {base} "),
            )
            .replace("localhost:9092", &format!("localhost:{base}"))
            .replace("localhost:9095", &format!("localhost:{page}"))
    }

    /// Fails with a description if the exit code or the output differs from the page.
    fn run(&mut self, command: &str, shown: &str) -> Result<(), String> {
        let script = format!("{}{}", self.shell_setup, self.with_own_ports(command));
        let run = || self.user.shell(&script).output().unwrap();
        // As in the other tests, a scenario gets two more tries if the machine was too slow for a verdict.
        let output = (0..2)
            .map(|_| run())
            .find(|output| !describe_output(output).contains(TOO_SLOW))
            .unwrap_or_else(run);
        if ["eval ", "export ", "cd "]
            .iter()
            .any(|word| command.starts_with(word))
        {
            self.shell_setup = script + "\n";
        }
        let said = describe_output(&output);
        let code = command
            .split_once("# exits with ")
            .map_or(0, |(_, code)| code.parse().unwrap());
        if output.status.code() != Some(code) {
            return Err(format!("{command}: {said}"));
        }
        match shown.lines().find(|line| !pattern(line).is_match(&said)) {
            Some(line) => Err(format!("{command}: no line {line:?} in {said}")),
            None => Ok(()),
        }
    }
}

/// The lines that fit a line of a page. Times, addresses and the choice of a node may differ, and `...`
/// stands for any text. All other numbers count.
fn pattern(shown: &str) -> Regex {
    // The width of a column depends on its values.
    let words: Vec<_> = shown.split_whitespace().map(regex::escape).collect();
    let escaped = words.join(" +").replace(r"\.\.\.", ".*");
    let figures = Regex::new(r"\d+(\\\.\d+)+(:\d+)?").unwrap();
    let nodes = Regex::new(r"node\\-\d").unwrap();
    let any_figure = figures.replace_all(&escaped, r"[\d.:]+");
    Regex::new(&format!(
        r"(?m)^\s*{}$",
        nodes.replace_all(&any_figure, r"node-\d")
    ))
    .unwrap()
}

#[test]
fn the_commands_of_each_page_succeed_when_run_from_top_to_bottom() {
    let _turn = crate::TURN.blocking_lock();
    let mut commands = 0;
    let mut failures = Vec::new();
    for page in pages() {
        let text = std::fs::read_to_string(&page).unwrap();
        let mut reader = Reader::new();
        let result = steps(&text).into_iter().try_for_each(|step| match step {
            Step::WriteFile { name, text } => {
                reader.user.file(name, text);
                Ok(())
            }
            Step::Run { command, output } => {
                commands += 1;
                reader.run(command, output)
            }
        });
        failures.extend(result.err().map(|why| format!("{}: {why}", page.display())));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(commands > 100, "only {commands} commands were found");
}

#[test]
fn a_page_has_steps_for_its_files_and_commands_but_not_for_skipped_blocks() {
    let page = "<!-- file: a -->\n```toml\nb\n```\n<!-- not run: slow -->\n```console\n$ c\n```\n\
        ```console\n$ d \\\n  e\nf\n```\n```text\n$ g\n```";
    let file = Step::WriteFile {
        name: "a",
        text: "b\n",
    };
    let command = Step::Run {
        command: "d \\\n  e",
        output: "f\n",
    };
    assert_eq!(steps(page), [file, command]);
}

#[test]
fn a_command_with_another_exit_code_or_output_than_the_page_shows_is_a_failure() {
    let mut reader = Reader::new();
    assert!(reader.run("echo a; false # exits with 1", "a\n").is_ok());
    assert!(reader.run("true # exits with 1", "").is_err());
    assert!(reader.run("false", "").is_err());
    assert!(reader.run("echo a", "b\n").is_err());
}

#[test]
fn the_readme_check_rejects_command_output_whose_counts_differ_from_the_example() {
    assert!(pattern("1000").is_match("exit Some(0)\n1000\n"));
    assert!(!pattern("1000").is_match("exit Some(0)\n0\n"));
    assert!(!pattern("127.0.0.1:9092,127.0.0.1:9192").is_match("one, two"));
    let ready = pattern("READY nodes=3 controller=node-1 took=0.10s");
    assert!(ready.is_match("READY nodes=3 controller=node-2 took=1.52s"));
    assert!(!ready.is_match("READY nodes=2 controller=node-2 took=1.52s"));
}
