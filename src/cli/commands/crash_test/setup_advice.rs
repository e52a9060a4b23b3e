//! Says in one message what a service still needs before it can be tested, with the lines for chronik.toml.
//!
//! A line that follows from what the test has seen is ready to paste. A line that only may help is a comment.

use std::sync::LazyLock;

use chronik_application::crash_test::{
    KAFKA_PORTS, Observations, ObservedInput, Server, USUAL_PORTS, UsedDependency,
};
use chronik_application::report::servers::{dependency_lines, describe_server, toml_list};
use chronik_application::{LOG_MARK, last_error};
use chronik_model::rule::Rule;
use chronik_ports::holder_of;
use regex::Regex;

use super::store_rules::{is_postgres, is_postgres_dependency, output_in, output_in_dependency};

/// The deserializers of the Schema Registry say this about a record without a schema id.
const SCHEMA_WORDS: [&str; 3] = ["magic byte", "schema id", "schema registry"];
/// A database says this about an id that its column cannot hold, or that another table lacks.
const ID_WORDS: [&str; 4] = ["foreign key", "out of range", "too long", "overflow"];
/// A service says this about a record whose row its store lacks.
const LOOKUP_WORDS: [&str; 4] = ["not found", "notfound", "no such", "no rows"];
/// These errors contain one of the `LOOKUP_WORDS`, but are not about a row.
const SETUP_ERROR_WORDS: [&str; 4] = [
    "command not found",
    "no such file",
    "no such host",
    "modulenotfound",
];
/// Clients log this until the test has created the topic that they ask for.
const NEW_TOPIC_WORDS: [&str; 4] = [
    "unknown_topic",
    "unknown topic",
    "in cluster metadata",
    "does not host this topic",
];
/// The length at which the key or the value of an example record is cut.
const EXCERPT_CHARS: usize = 200;

static HOST_AND_PORT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"([A-Za-z][\w.-]*|\d+(?:\.\d+){3}):(\d{4,5})\b").expect("the pattern is valid")
});

pub(super) struct SetupAdvice<'a> {
    pub seen: &'a Observations,
    /// The last lines of the service's log.
    pub output: &'a [String],
}

impl SetupAdvice<'_> {
    /// The observations of the test, one sentence each.
    pub(super) fn facts(&self) -> Vec<String> {
        let seen = self.seen;
        let mut facts = Vec::new();
        for server in &seen.servers {
            facts.push(format!(
                "the service has connected to {}",
                describe_server(server)
            ));
        }
        for UsedDependency { address, .. } in &seen.used_dependencies {
            facts.push(format!("the service has sent requests to {address}"));
        }
        for refusal in &seen.refusals {
            facts.push(format!(
                "{} has answered: {}",
                refusal.address, refusal.message
            ));
        }
        for topic in &seen.written_topics {
            facts.push(format!("the service has written to {topic}"));
        }
        for (topic, record) in &seen.example_records {
            facts.push(format!(
                "a record of {topic} has the key {} and the value {}",
                excerpt(record.key.as_deref()),
                excerpt(record.value.as_deref())
            ));
        }
        if seen.has_old_offsets {
            facts.push("the broker has answered OFFSET_OUT_OF_RANGE, so the service has kept the offsets of an earlier test".into());
        }
        if seen.exits > 1 {
            facts.push(format!("the service has exited {} times", seen.exits));
        }
        if !seen.numbered_fields.is_empty() {
            let fields = Vec::from_iter(seen.numbered_fields.iter().map(String::as_str)).join(", ");
            facts.push(format!(
                "each copy of a sample has a new key, and new values in {fields}; its other fields repeat"
            ));
        }
        facts
    }

    pub(super) fn for_other_broker(broker: &Server) -> Vec<String> {
        let address = broker.address;
        let remedy = match &broker.variable {
            Some(name) => point_variable_at_test(name),
            None if address.ip().is_loopback() => take_over_port(address.port()),
            None => "let the service connect to $KAFKA_BOOTSTRAP_SERVERS".into(),
        };
        let exception = "if that server is not a Kafka broker, name it with --dependency";
        vec![remedy, exception.into()]
    }

    pub(super) fn for_no_connection(&self) -> Vec<String> {
        let general = "let the service connect to $KAFKA_BOOTSTRAP_SERVERS or to localhost:9092";
        let slow_start = "if the service is still starting, raise --timeout".into();
        match self.for_logged_broker() {
            Some(remedy) => vec![remedy, slow_start],
            None => vec![slow_start, format!("otherwise {general}")],
        }
    }

    pub(super) fn for_early_exit(&self) -> Vec<String> {
        let general =
            "the service must keep running; `chronik-dev run --faults` tests a command that ends";
        vec![self.for_logged_broker().unwrap_or(general.into())]
    }

    /// The advice for the last address of a broker that the service has printed, unless the test serves that address.
    fn for_logged_broker(&self) -> Option<String> {
        let (host, port) = self
            .own_output()
            .flat_map(|line| HOST_AND_PORT.captures_iter(line))
            .filter_map(|found| Some((found.get(1)?.as_str(), found[2].parse().ok()?)))
            .filter(|(_, port)| KAFKA_PORTS.contains(port))
            .last()?;
        if self.seen.is_container {
            return Some(format!(
                "the container seems to dial {host}:{port}; let it use $KAFKA_BOOTSTRAP_SERVERS, or add it to the compose file with that broker, and test `docker compose up SERVICE`"
            ));
        }
        if !["localhost", "127.0.0.1", "0.0.0.0"].contains(&host) {
            return Some(format!(
                "the service seems to dial {host}:{port}; set its address of Kafka to localhost:9092, or test it with `docker compose up SERVICE`"
            ));
        }
        let remedy = format!(
            "the service seems to dial localhost:{port}; {}",
            take_over_port(port)
        );
        (!self.seen.served_ports.contains(&port)).then_some(remedy)
    }

    /// For a service that reads no topic, such as the publisher of an outbox.
    pub(super) fn for_no_input(&self) -> Vec<String> {
        let store = self.known_store().unwrap_or("postgres:TABLE.COLUMN".into());
        let mut lines = vec![
            "# The service seems to read no topic. Give a command that creates $FEED_COUNT inputs, with ids from $FEED_FIRST on,".into(),
            "# and say where the inputs are, and where their ids must arrive. Replace the words in capitals.".into(),
            r#"feed_command = "./feed.sh""#.into(),
            format!("expect = {}", toml_list([format!("{store} -> TOPIC.FIELD")])),
        ];
        lines.extend(self.dependency_lines());
        let of_consumer = "if the service does read a topic, name that with --feed TOPIC; for a slow start, raise --timeout";
        vec![as_hint(&lines), of_consumer.into()]
    }

    /// `rule` is the user's rule that got no outputs.
    pub(super) fn for_no_output(&self, rule: Option<&Rule>) -> Vec<String> {
        let mut lines = self.sample_lines();
        lines.extend(self.dependency_lines());
        match rule {
            Some(_) => lines.extend(self.store_lines()),
            None => lines.extend(self.rule_lines()),
        }
        lines.extend(self.lookup_lines());
        lines.extend(self.schema_lines());
        // A container has reached the cluster under the name that it logs.
        let may_lack_broker = self.has_logged_error() && !self.seen.is_container;
        let mut hints = Vec::from_iter(self.for_logged_broker().filter(|_| may_lack_broker));
        hints.extend(self.for_join());
        hints.push(as_hint(&lines));
        hints.extend(self.seen.inputs.iter().filter_map(for_unread_partitions));
        hints.extend(rule.map(|rule| match rule.amount {
            Some(_) => "also check the store and the sign of the rule".into(),
            None => "also check that the rule names the fields with the id, and that the output has the id unchanged".into(),
        }));
        hints
    }

    pub(super) fn for_dead_letters(&self) -> Vec<String> {
        let lines = [self.sample_lines(), self.id_lines(), self.schema_lines()].concat();
        let order = "if the records have gone to the regular output, name that output first in the rule; a command that lists dead letters must end with `# dead letters`";
        self.for_join()
            .into_iter()
            .chain([as_hint(&lines), order.into()])
            .collect()
    }

    fn for_join(&self) -> Option<String> {
        let inputs = Vec::from_iter(self.seen.separate_inputs.iter().map(String::as_str));
        (!inputs.is_empty()).then(|| format!(
            "the test gives different ids to {}, because the output for one input would hide a loss in another. If the service joins inputs by their id, name every input with --feed, but give a rule only to the main input of the join. If each input has its own outputs, let each rule name a field or an exec:COMMAND that has only those",
            inputs.join(", ")
        ))
    }

    fn sample_lines(&self) -> Vec<String> {
        let inputs = &self.seen.inputs;
        if inputs.iter().all(|input| input.has_own_samples) {
            return self.advice_for_own_samples();
        }
        let files = inputs
            .iter()
            .map(|input| format!("{0}={0}.jsonl", input.topic));
        let line = format!("feed = {}", toml_list(files));
        let names: Vec<_> = inputs
            .iter()
            .map(|input| format!("{}.jsonl", input.topic))
            .collect();
        let file = names.join(", and one into ");
        if self.seems_to_reject_records() {
            return vec![
                format!(
                    "# The service seems to reject the records. On one line, write one that it accepts into {file}."
                ),
                line,
            ];
        }
        if self.seen.regular_topics().next().is_some() {
            let comment = format!(
                "# The outputs lack the ids, so the service may need other fields. On one line, write a record that it accepts into {file}."
            );
            return vec![comment, line];
        }
        vec![
            format!(
                "# If the service needs other fields, write on one line a record that it accepts into {file}."
            ),
            format!("# {line}"),
        ]
    }

    fn advice_for_own_samples(&self) -> Vec<String> {
        if self.seen.inputs.is_empty() {
            return Vec::new();
        }
        let rejected =
            "# The service seems to reject your samples. If its log above says why, correct them.";
        let repeated = "# The copies of a sample repeat most of its fields. If the service needs a field to be unique, use that field in the rule.";
        let mut lines = Vec::from_iter(self.seems_to_reject_records().then(|| rejected.into()));
        lines.push(repeated.into());
        lines
    }

    fn dependency_lines(&self) -> Vec<String> {
        let mut lines = dependency_lines(&self.seen.dependencies, &self.seen.servers);
        if lines.first().is_some_and(|line| !line.starts_with('#')) {
            lines.insert(0, "# This lets the test read from these servers and inject faults there. Use only servers for tests.".into());
        }
        lines
    }

    /// The side of a rule for a store that the service uses. `None` for PostgreSQL with a variable, which needs no command.
    fn known_store(&self) -> Option<String> {
        let servers = &self.seen.servers;
        if servers
            .iter()
            .any(|server| is_postgres(server) && server.variable.is_some())
        {
            return None;
        }
        let dependencies = self.seen.used_dependencies.iter();
        servers
            .iter()
            .filter_map(output_in)
            .chain(dependencies.filter_map(output_in_dependency))
            .next()
    }

    /// A rule for each store that the test cannot search by itself.
    fn rule_lines(&self) -> Vec<String> {
        let Some(input) = self.seen.inputs.first().map(input_side) else {
            return Vec::new();
        };
        let rule_for =
            |output: &str| format!("expect = {}", toml_list([format!("{input} -> {output}")]));
        let comment =
            "# This says where the id of each record must arrive. Replace the words in capitals.";
        if let Some(output) = self.known_store() {
            let for_redis = "# If the ids are not in the keys, replace --scan and the rest by `smembers KEY`, or by `lrange KEY 0 -1 | jq .FIELD`.";
            let mut lines = vec![comment.into(), rule_for(&output)];
            lines.extend(output.contains("redis-cli").then(|| for_redis.into()));
            return lines;
        }
        let topics: Vec<_> = self
            .seen
            .regular_topics()
            .map(|topic| format!("{topic}.FIELD"))
            .collect();
        let has_samples = self.seen.inputs.iter().all(|input| input.has_own_samples);
        if has_samples && !topics.is_empty() {
            return vec![comment.into(), rule_for(&topics.join("|"))];
        }
        if self.seems_to_reject_records()
            && self
                .seen
                .used_dependencies
                .iter()
                .any(is_postgres_dependency)
        {
            return vec!["# The test then finds the ids in PostgreSQL by itself.".into()];
        }
        vec![
            "# The test looks for the ids in topics, and in PostgreSQL if that is a dependency. If it does not find them, name".into(),
            "# their place: TOPIC.FIELD, postgres:TABLE.COLUMN, or a command that prints one id on each line.".into(),
            format!("# {}", rule_for("exec:./ids.sh")),
        ]
    }

    /// The remedies for a rule whose output has stayed empty.
    fn store_lines(&self) -> Vec<String> {
        let mut lines = self.id_lines();
        let reset = r#"reset = "./reset.sh""#;
        if self.seen.has_old_offsets {
            lines.push(
                "# This command, or --reset, must delete the offsets that the service has stored."
                    .into(),
            );
            lines.push(reset.into());
        } else if self.seen.has_old_data {
            lines.push("# If the service skips what it remembers from an earlier test, give a command here, or --reset, to empty its store.".into());
            lines.push(format!("# {reset}"));
        }
        if !self.seems_to_reject_records() {
            lines.push(
                "# If the service collects its outputs for more than ten seconds, wait longer."
                    .into(),
            );
            lines.push(r#"# settle = "60s""#.into());
        }
        lines
    }

    /// For a service that looks each record up in its store, where another program has put a row for it.
    fn lookup_lines(&self) -> Vec<String> {
        if !self.mentions(&LOOKUP_WORDS) || self.mentions(&SETUP_ERROR_WORDS) {
            return Vec::new();
        }
        vec![
            "# The service may need a row in its store for each record. If so, replace `feed` by a command that creates $FEED_COUNT".into(),
            "# such rows, with ids from $FEED_FIRST on, and then writes their records with `chronik-dev produce TOPIC`.".into(),
            r#"# feed_command = "./feed.sh""#.into(),
        ]
    }

    fn id_lines(&self) -> Vec<String> {
        let line = "first_id = 200";
        if self.mentions(&ID_WORDS) {
            let comment = "# The store seems to reject ids of nine digits. If the id is a foreign key, the referenced table needs 20,000 rows with ids from 200 on.";
            return vec![comment.into(), line.into()];
        }
        vec![
            "# If the service rejects ids of nine digits, choose the first id.".into(),
            format!("# {line}"),
        ]
    }

    /// These lines begin another table, so they come last.
    fn schema_lines(&self) -> Vec<String> {
        let inputs = self
            .seen
            .inputs
            .iter()
            .filter(|_| self.mentions(&SCHEMA_WORDS));
        let lines_for = |ObservedInput { topic, .. }: &ObservedInput| {
            [
                "# The service seems to expect the format of the Schema Registry. Name the file of its schema.".into(),
                format!(r#"[schemas."{topic}-value"]"#),
                format!(r#"file = "{topic}.avsc""#),
            ]
        };
        inputs
            .filter(|input| !input.has_schema)
            .flat_map(lines_for)
            .collect()
    }

    /// A record without a schema id explains the errors already, and the schema then gives the samples.
    fn seems_to_reject_records(&self) -> bool {
        let seen = self.seen;
        // A single exit may have been for a topic that did not exist yet.
        let has_signs = seen.exits > 1
            || !seen.refusals.is_empty()
            || seen.regular_topics().count() < seen.written_topics.len()
            || self.has_logged_error();
        has_signs && !seen.has_old_offsets && self.schema_lines().is_empty()
    }

    /// An earlier start may have failed for a topic that exists now.
    fn has_logged_error(&self) -> bool {
        let is_start =
            |line: &String| line.starts_with(LOG_MARK) && line.contains("start of instance");
        let since_start = self.output.rsplit(is_start).next().unwrap_or_default();
        let lines = since_start.iter().map(String::as_str);
        last_error(lines.filter(|line| is_about_the_service(line))).is_some()
    }

    /// Whether the log of the service or the answer of a dependency has one of these words.
    fn mentions(&self, words: &[&str]) -> bool {
        let refusals = self
            .seen
            .refusals
            .iter()
            .map(|refusal| refusal.message.as_str());
        self.own_output()
            .filter(|line| is_about_the_service(line))
            .chain(refusals)
            .any(|line| has_any(line, words))
    }

    fn own_output(&self) -> impl DoubleEndedIterator<Item = &str> {
        let lines = self.output.iter().map(String::as_str);
        lines.filter(|line| !line.starts_with(LOG_MARK))
    }
}

fn for_unread_partitions(input: &ObservedInput) -> Option<String> {
    let topic = &input.topic;
    let count = input.fetched_partitions?;
    Some(format!(
        "the service has read only some partitions of {topic}; if that topic has only {count} in production, add --topic {topic}:{count}"
    ))
}

fn has_any(line: &str, words: &[&str]) -> bool {
    let lowercase = line.to_lowercase();
    words.iter().any(|word| lowercase.contains(word))
}

/// False for a line of the log that the test has written or caused.
fn is_about_the_service(line: &str) -> bool {
    !line.starts_with(LOG_MARK) && !has_any(line, &NEW_TOPIC_WORDS)
}

fn excerpt(bytes: Option<&[u8]>) -> String {
    let text = bytes.map_or("null".into(), String::from_utf8_lossy);
    match text.char_indices().nth(EXCERPT_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None if text.is_empty() => r#""""#.into(),
        None => text.into_owned(),
    }
}

fn as_hint(lines: &[String]) -> String {
    format!(
        "add this to chronik.toml:\n\n[crash-test]\n{}\n",
        lines.join("\n")
    )
}

fn point_variable_at_test(name: &str) -> String {
    format!(
        "give the service the test's address in {name}: -- sh -c '{name}=$KAFKA_BOOTSTRAP_SERVERS exec YOUR_COMMAND'"
    )
}

/// Says how the test can get a port on loopback.
fn take_over_port(port: u16) -> String {
    let stop = holder_of(port).map(|holder| format!("stop {holder}, which listens on port {port}"));
    let configure = format!("put `ports = [{port}]` at the top of chronik.toml");
    match stop {
        Some(stop) if USUAL_PORTS.contains(&port) => stop,
        Some(stop) => format!("{stop}, and {configure}"),
        None if USUAL_PORTS.contains(&port) => {
            format!("stop the broker or the container that has port {port}")
        }
        None => configure,
    }
}

/// The left side of a rule for this input.
fn input_side(input: &ObservedInput) -> String {
    let field = input.id_field.as_deref().unwrap_or("ID_FIELD");
    format!("{}.{field}", input.topic)
}
