//! Finds the topics, ACLs and users that a service creates, and decides whether it does anything else.

use std::collections::BTreeSet;

use chronik_client::admin::NewTopic;
use chronik_model::acl::Acl;
use chronik_protocol::topic::check_name;

use super::acls::added_acls;
use super::security::{ScramUser, added_scram_user};
use super::shell::{ShellCommand, words};
use super::variables::{Variables, assignment};

/// Scripts use these to wait and to print.
const WITHOUT_EFFECT: [&str; 32] = [
    ":",
    "[",
    "[[",
    "break",
    "cat",
    "cd",
    "chmod",
    "continue",
    "cub",
    "date",
    "dirname",
    "dub",
    "echo",
    "exit",
    "false",
    "grep",
    "head",
    "kafka-broker-api-versions",
    "kafka-cluster",
    "nc",
    "printf",
    "return",
    "seq",
    "set",
    "sleep",
    "sort",
    "tail",
    "test",
    "true",
    "ub",
    "wait",
    "wc",
];
/// All other options of `rpk topic create` have a value.
const RPK_FLAGS: [&str; 5] = [
    "--if-not-exists",
    "--compact",
    "--tls-enabled",
    "--verbose",
    "-v",
];

/// The effects of the commands of a service.
#[derive(Debug, Default)]
pub(super) struct TopicScript {
    pub topics: Vec<NewTopic>,
    pub acls: Vec<Acl>,
    pub users: Vec<ScramUser>,
    /// Whether it also creates topics whose names or settings are computed at run time.
    pub has_unknown_topics: bool,
    /// Whether a creation fails if the topic exists.
    pub fails_if_topic_exists: bool,
    /// The commands that chronik-dev would refuse.
    pub unsupported: BTreeSet<String>,
    /// The programs that do something else.
    pub other_programs: BTreeSet<String>,
}

impl TopicScript {
    pub(super) fn new(commands: &[ShellCommand], environment: &Variables) -> Self {
        let mut script = Self {
            topics: declared_topics(environment).collect(),
            ..Self::default()
        };
        for command in commands {
            match command.program.as_str() {
                "kafka-topics" if command.has("--create") => {
                    script.add(command, command.values(&["--topic"]).take(1).collect());
                }
                "kafka-topics" if command.has("--list") || command.has("--describe") => {}
                "kafka-acls" if command.has("--list") => {}
                "kafka-acls" => match added_acls(command) {
                    Some(acls) => script.acls.extend(acls),
                    None => drop(script.other_programs.insert(command.program.clone())),
                },
                "kafka-configs" if let Some(user) = added_scram_user(command) => {
                    script.users.push(user);
                }
                "rpk" => script.add_rpk(command),
                program if WITHOUT_EFFECT.contains(&program) => {}
                program => {
                    script.has_unknown_topics |= passes_on_creation(command);
                    script.other_programs.insert(program.into());
                }
            }
        }
        script
    }

    /// Whether `up` does all that the script does.
    pub(super) fn is_replaceable(&self) -> bool {
        let has_no_effect = self.topics.is_empty()
            && self.acls.is_empty()
            && self.users.is_empty()
            && self.unsupported.is_empty();
        !has_no_effect && !self.has_unknown_topics && self.other_programs.is_empty()
    }

    fn add_rpk(&mut self, command: &ShellCommand) {
        match rpk_operands(command)[..] {
            ["topic", "create", ref names @ ..] => self.add(command, names.to_vec()),
            ["topic", "list" | "ls" | "describe", ..]
            | ["cluster", "info" | "health" | "metadata" | "status"] => {}
            [group @ ("cluster" | "acl" | "security"), subcommand, ..] => {
                self.unsupported.insert(format!("rpk {group} {subcommand}"));
            }
            _ => {
                self.other_programs.insert(command.program.clone());
            }
        }
    }

    fn add(&mut self, command: &ShellCommand, names: Vec<&str>) {
        let partitions = command
            .values(&["--partitions", "-p"])
            .last()
            .filter(|count| *count != "-1")
            .map(str::parse)
            .transpose();
        let compaction = command.has("--compact").then_some("cleanup.policy=compact");
        let configs: Vec<_> = command
            .values(&["--config", "--topic-config", "-c"])
            .chain(compaction)
            .collect();
        let is_known =
            !configs.iter().any(|config| config.contains('$')) && !has_unknown_options(command);
        self.has_unknown_topics |= names.is_empty();
        for name in names {
            match partitions {
                Ok(partitions)
                    if is_known && check_name(name).is_ok() && !name.starts_with("--") =>
                {
                    self.fails_if_topic_exists |= !command.has("--if-not-exists");
                    self.topics.push(NewTopic {
                        name: name.into(),
                        partitions,
                        replication_factor: command
                            .values(&["--replication-factor", "--replicas", "-r"])
                            .find_map(|count| count.parse().ok()),
                        configs: configs.iter().copied().filter_map(assignment).collect(),
                    });
                }
                _ => self.has_unknown_topics = true,
            }
        }
    }
}

/// Whether a program such as `xargs` gets a command that creates topics as its arguments.
fn passes_on_creation(command: &ShellCommand) -> bool {
    let words: Vec<_> = command
        .arguments
        .iter()
        .flat_map(|argument| argument.split_whitespace())
        .collect();
    let runs = |program| words.iter().any(|word| word.contains(program));
    let is_kafka_topics =
        words.contains(&"--create") && (runs("kafka-topics") || words.contains(&"--topic"));
    is_kafka_topics || words.windows(2).any(|pair| pair == ["topic", "create"])
}

/// Whether a variable without a known value stands where an option would.
fn has_unknown_options(command: &ShellCommand) -> bool {
    command
        .arguments
        .windows(2)
        .any(|pair| !pair[0].starts_with('-') && pair[1].starts_with('$'))
}

fn rpk_operands(command: &ShellCommand) -> Vec<&str> {
    let mut operands = Vec::new();
    let mut words = command
        .arguments
        .iter()
        .flat_map(|argument| argument.split_whitespace());
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            operands.push(word);
        } else if !word.contains('=') && !RPK_FLAGS.contains(&word) {
            words.next();
        }
    }
    operands
}

/// Reads `KAFKA_CREATE_TOPICS`, whose entries are `name:partitions:replicas[:cleanup.policy]`.
fn declared_topics(variables: &Variables) -> impl Iterator<Item = NewTopic> {
    let separator = variables
        .get("KAFKA_CREATE_TOPICS_SEPARATOR")
        .map_or(",", String::as_str);
    ["KAFKA_CREATE_TOPICS", "CREATE_TOPICS"]
        .into_iter()
        .filter_map(|name| variables.get(name))
        .flat_map(move |list| list.trim_matches(['"', '\'']).split(separator))
        .flat_map(str::lines)
        .filter_map(|entry| {
            let options = ShellCommand {
                program: String::new(),
                arguments: words(entry),
            };
            // An application may have a switch of the same name.
            let mut parts = options
                .arguments
                .first()
                .filter(|word| !["true", "false", "0", "1"].contains(&&*word.to_lowercase()))?
                .split(':');
            Some(NewTopic {
                name: parts.next()?.to_owned(),
                partitions: parts.next().and_then(|count| count.parse().ok()),
                replication_factor: parts.next().and_then(|count| count.parse().ok()),
                configs: parts
                    .take(1)
                    .map(|policy| ("cleanup.policy".to_owned(), policy.to_owned()))
                    .chain(options.values(&["--config"]).filter_map(assignment))
                    .collect(),
            })
        })
}
