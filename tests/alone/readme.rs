//! Types the README from top to bottom, and then the pages that continue it.
//!
//! Each command of a `console` block must succeed, and print the lines that
//! the README shows. A block after a comment `<!-- not run: REASON -->` is left out.

use regex::Regex;

use crate::support::user::{User, base, describe_output};

const PAGES: [&str; 5] = [
    include_str!("../../README.md"),
    include_str!("../../docs/tests.md"),
    include_str!("../../docs/scenarios.md"),
    include_str!("../../docs/tools.md"),
    include_str!("../../docs/search.md"),
];

#[derive(Debug, PartialEq)]
struct Example<'a> {
    command: &'a str,
    output: Vec<&'a str>,
}

fn examples(text: &str) -> Vec<Example<'_>> {
    let blocks = Regex::new(r"(?s)(<!-- not run: [^>]+ -->\s*)?```console\n(.*?)```").unwrap();
    let blocks = blocks
        .captures_iter(text)
        .filter(|block| block.get(1).is_none());
    let mut examples: Vec<Example<'_>> = Vec::new();
    for line in blocks.flat_map(|block| block.get(2).unwrap().as_str().lines()) {
        match line.strip_prefix("$ ") {
            Some(command) => examples.push(Example {
                command,
                output: Vec::new(),
            }),
            None => examples.last_mut().unwrap().output.push(line),
        }
    }
    examples
}

/// The lines that fit one of the README. Times, addresses and the choice of a node may differ, and `...`
/// stands for any text. All other numbers count.
fn pattern(shown: &str) -> Regex {
    let escaped = regex::escape(shown.trim()).replace(r"\.\.\.", ".*");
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
fn the_readme_commands_succeed_when_run_from_top_to_bottom() {
    let _turn = crate::TURN.blocking_lock();
    let user = User::new();
    let port = base();
    let search = format!("localhost:{}", port.parse::<u16>().unwrap() + 3);
    let examples = PAGES.into_iter().flat_map(examples).collect::<Vec<_>>();
    assert!(examples.len() > 15, "{examples:?}");
    for Example { command, output } in examples {
        let own = command.replace(
            "chronik-dev up ",
            &format!("chronik-dev up --port-base {port} "),
        );
        let ran = user
            .shell(&own.replace("localhost:9095", &search))
            .output()
            .unwrap();
        let said = describe_output(&ran);
        assert!(ran.status.success(), "{command}: {said}");
        for line in output {
            assert!(
                pattern(line).is_match(&said),
                "{command}: no line {line:?} in {said}"
            );
        }
    }
}

#[test]
fn the_readme_check_rejects_command_output_whose_counts_differ_from_the_example() {
    assert!(pattern("1000").is_match("exit Some(0)\n1000\n"));
    assert!(!pattern("1000").is_match("exit Some(0)\n0\n"));
    assert!(!pattern("127.0.0.1:9092,127.0.0.1:9192").is_match("one, two"));
    let ready = pattern("READY nodes=3 leader=node-1 took=0.10s");
    assert!(ready.is_match("READY nodes=3 leader=node-2 took=1.52s"));
    assert!(!ready.is_match("READY nodes=2 leader=node-2 took=1.52s"));
}
