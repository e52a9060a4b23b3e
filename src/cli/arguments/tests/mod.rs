mod hints;

use regex::Regex;

use super::*;

fn words(line: &str) -> Vec<OsString> {
    let words = shlex::split(&format!("chronik-dev {line}"));
    words
        .unwrap_or_else(|| panic!("a quote is open: {line}"))
        .into_iter()
        .map(OsString::from)
        .collect()
}

fn error_of(line: &str) -> String {
    parse(words(line)).expect_err(line).to_string()
}

fn has_option(command: &clap::Command, long: &str) -> bool {
    command
        .get_arguments()
        .any(|arg| arg.get_long() == Some(long))
}

#[test]
fn the_argument_definitions_pass_the_consistency_checks_of_clap() {
    Arguments::command().debug_assert();
}

#[test]
fn the_long_help_of_every_command_includes_an_example_and_the_exit_codes() {
    let mut root = Arguments::command();
    root.build();
    for command in root.get_subcommands_mut() {
        if command.is_hide_set() || command.get_name() == "help" {
            continue;
        }
        let short = command.render_help().to_string();
        let long = command.render_long_help().to_string();
        let name = command.get_name();
        assert!(short.contains("Example"), "{name}:\n{short}");
        assert!(long.contains("Example"), "{name}:\n{long}");
        assert!(long.contains("Exit codes"), "{name}:\n{long}");
    }
}

#[test]
fn the_long_help_of_every_command_has_all_its_words_and_each_example_on_one_line() {
    let root = Arguments::command();
    let mut commands = vec![(String::new(), &root)];
    while let Some((path, command)) = commands.pop() {
        let nested = command.get_subcommands();
        commands.extend(nested.map(|nested| (format!("{path} {}", nested.get_name()), nested)));
        let source = command
            .get_after_long_help()
            .map_or_default(ToString::to_string);
        let help = error_of(&format!("{path} --help"));
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words(&help).ends_with(&words(&source)), "{help}");
        let examples = source.split_once("\nExample").unwrap_or_default().1;
        for example in examples.lines().skip(1) {
            assert!(help.lines().any(|line| line == example), "{help}");
        }
    }
}

#[test]
fn every_command_for_users_is_in_exactly_one_group() {
    let root = Arguments::command();
    let mut visible: Vec<&str> = root
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .map(clap::Command::get_name)
        .collect();
    let mut grouped: Vec<&str> = help::GROUPS
        .iter()
        .flat_map(|(_, names)| names.split(' '))
        .chain(["engine", "node", "repair"])
        .collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
}

#[test]
fn the_common_options_exist() {
    let root = Arguments::command();
    for (name, options) in help::COMMON_OPTIONS {
        for option in options.split(' ') {
            assert!(
                has_option(root.find_subcommand(name).unwrap(), option),
                "{name} --{option}"
            );
        }
    }
}

#[test]
fn no_error_names_a_hidden_command() {
    let root = Arguments::command();
    for hidden in root
        .get_subcommands()
        .filter(|command| command.is_hide_set())
    {
        let name = hidden.get_name();
        for line in [&name[..name.len() - 1], "--json"] {
            let error = error_of(line);
            assert!(!error.contains(name), "{error}");
        }
    }
}

#[test]
fn every_habit_gets_its_tips_and_their_options_exist() {
    let root = Arguments::command();
    let option = Regex::new("`[^`]*`|--([a-z-]+)").unwrap();
    for habit in habits::all() {
        for command in &habit.commands {
            let command = command.trim_start_matches("chronik-dev");
            for refused in &habit.refused {
                let typed = match *refused {
                    "WORD" => "one two",
                    missing if missing.starts_with('<') => "",
                    word => word,
                };
                let error = error_of(&format!("{command} {typed}"));
                let is_shown = |tip: &&str| error.contains(&tip.replace("{cluster}", ""));
                assert!(
                    habit.tips.iter().all(is_shown),
                    "{command} {typed}: {error}"
                );
            }
            let definition = habits::NamedCommand::find(&root, &words(command)).definition;
            let tips = habit.tips.join(" ");
            for long in option.captures_iter(&tips).filter_map(|found| found.get(1)) {
                assert!(has_option(definition, long.as_str()), "{command}: {tips}");
            }
        }
    }
}

#[test]
fn the_spellings_of_other_tools_mean_the_same_as_ours() {
    let meaning = |line| {
        let matches = parse(words(line)).unwrap();
        format!(
            "{:?}",
            <Arguments as clap::FromArgMatches>::from_arg_matches(&matches).unwrap()
        )
    };
    for (theirs, ours) in [
        ("up --schema-registry 8081", "up --schema-registry=8081"),
        (
            "up --listen-containers 0.0.0.0",
            "up --listen-containers=0.0.0.0",
        ),
        (
            "scenario --schema-registry all",
            "scenario all --schema-registry",
        ),
        (
            "topic consume a --num 1 -o oldest",
            "consume a -n 1 -o start",
        ),
        ("consume -b h:1 -t a -c 1", "consume a --bootstrap h:1 -n 1"),
        (
            "produce --bootstrap-server h:1 --topic a",
            "produce a -b h:1",
        ),
        ("topic alter-config a --set k=v", "topic alter a -c k=v"),
        ("groups describe --group g", "group describe g"),
        ("topic delete --topic=a", "topic delete a"),
        ("ps", "status"),
    ] {
        assert_eq!(meaning(theirs), meaning(ours));
    }
}

#[test]
fn the_command_of_the_user_is_not_respelled() {
    let typed = words("crash-test --topic a -- ./service --schema-registry 8081");
    assert_eq!(habits::respell(&Arguments::command(), typed.clone()), typed);
}

#[test]
fn the_error_for_an_invalid_value_hides_a_password() {
    let error = error_of("crash-test --expect postgresql://app:SECRET@db/shop -- ./service");
    assert!(error.contains("'postgresql://app:***@db/shop'"), "{error}");
}
