//! Finds the Kafka brokers and topics in a compose file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::LazyLock;

use chronik_client::admin::NewTopic;
use chronik_ports::RegistryPort;
use indexmap::IndexMap;
use regex::{Captures, Regex};
use serde::Deserialize;
use serde_json::Value;

use super::VariableLookup;
use super::setup::{BrokerProperties, ImportedSetup};

/// Without the registry, the owner and the tag.
const BROKER_IMAGES: [&str; 6] = [
    "kafka",
    "kafka-native",
    "cp-kafka",
    "cp-server",
    "cp-enterprise-kafka",
    "confluent-local",
];
/// A service with one of these settings is a broker, whatever its image.
const BROKER_KEYS: [&str; 5] = [
    "listeners",
    "advertised.listeners",
    "advertised.host.name",
    "process.roles",
    "offsets.topic.replication.factor",
];

/// Compose allows defaults within defaults, but real files nest them once or twice.
const NESTED_DEFAULTS: usize = 4;

type Variables = BTreeMap<String, String>;

#[derive(Deserialize)]
struct ComposeFile {
    #[serde(default)]
    services: IndexMap<String, ComposeService>,
    include: Option<Value>,
}

/// Most keys may be a string, a list or a map.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ComposeService {
    image: Value,
    environment: Value,
    env_file: Value,
    ports: Value,
    volumes: Value,
    entrypoint: Value,
    command: Value,
    extends: Value,
}

struct ComposeReader<'a> {
    directory: &'a Path,
    lookup: VariableLookup,
    /// From the file `.env`.
    variables: Variables,
    setup: ImportedSetup,
}

/// Imports `text`, the content of the compose file `path`. Fails if it is not YAML, or its services are not maps.
pub fn import(
    path: &Path,
    text: &str,
    lookup: VariableLookup,
) -> Result<ImportedSetup, Box<serde_saphyr::Error>> {
    let file: ComposeFile = serde_saphyr::from_str(text)?;
    let directory = path.parent().unwrap_or(path);
    let mut reader = ComposeReader {
        directory,
        lookup,
        variables: read_variables(&directory.join(".env")).unwrap_or_default(),
        setup: ImportedSetup::default(),
    };
    if file.include.is_some()
        || file
            .services
            .values()
            .any(|service| !service.extends.is_null())
    {
        let warning = "`include` and `extends` are not followed; \
                       import the output of `docker compose config`";
        reader.setup.warnings.insert(warning.into());
    }
    for (name, service) in &file.services {
        reader.add(&format!("service {name}"), service);
    }
    Ok(reader.setup)
}

impl ComposeReader<'_> {
    fn add(&mut self, label: &str, service: &ComposeService) {
        let variables = self.environment(service);
        let image = self.text(&service.image);
        let image = image
            .rsplit('/')
            .next()
            .and_then(|name| name.split([':', '@']).next())
            .unwrap_or_default();
        let script = items(&service.entrypoint)
            .chain(items(&service.command))
            .map(|word| self.text(word))
            .collect::<Vec<_>>()
            .join(" ");
        let mut properties = properties(&variables, &script);
        let mut topics = created_by_script(&script);
        if !topics.is_empty()
            && ["$", "kafka-configs", "kafka-console-producer", "kafka-acls"]
                .iter()
                .any(|word| script.contains(word))
        {
            self.setup.warnings.insert(format!(
                "the script of {label} has variables or other commands, which are not imported; \
                 compare it with the topics"
            ));
        }
        topics.extend(declared_topics(&variables));
        let is_broker = BROKER_KEYS.iter().any(|key| properties.contains_key(*key))
            || BROKER_IMAGES.contains(&image) && (script.is_empty() || !service.ports.is_null())
            || script.contains("kafka-server-start");
        if properties
            .get("process.roles")
            .is_some_and(|roles| roles == "controller")
        {
            self.setup
                .not_needed
                .add(label, "each node is also a controller");
        } else if is_broker {
            let mounted = self.mounted_properties(service);
            properties = mounted.into_iter().chain(properties).collect();
            let ports: BTreeMap<_, _> = items(&service.ports)
                .filter_map(|port| self.published(port))
                .collect();
            self.add_users(service, &script);
            self.setup
                .add_broker(&properties, |port| ports.get(&port).copied());
        } else if !topics.is_empty() {
            self.setup.not_needed.add(label, "`up` creates the topics");
        } else if image.contains("zookeeper") || script.contains("zookeeper-server-start") {
            self.setup.not_needed.add(label, "there is no ZooKeeper");
        } else if image.ends_with("schema-registry") {
            for name in variables
                .keys()
                .filter(|name| name.ends_with("COMPATIBILITY_LEVEL"))
            {
                self.setup
                    .not_supported
                    .add(name, "set `compatibility` in [schemas.SUBJECT]");
            }
            let port = items(&service.ports).find_map(|port| self.published(port));
            self.setup.registry = port.map_or(RegistryPort::Planned, |(_, on_host)| {
                RegistryPort::Fixed(on_host)
            });
        } else {
            self.setup.not_supported.add(label, "not a broker");
        }
        for topic in topics {
            self.setup.add_topic(topic);
        }
    }

    fn environment(&mut self, service: &ComposeService) -> Variables {
        let mut all = Variables::new();
        for file in items(&service.env_file) {
            all.extend(
                self.read_beside(&self.text(file.get("path").unwrap_or(file)), read_variables),
            );
        }
        match &service.environment {
            Value::Object(map) => all.extend(
                map.iter()
                    .map(|(name, value)| (name.clone(), self.text(value))),
            ),
            list => all.extend(items(list).filter_map(|entry| assignment(&self.text(entry)))),
        }
        all
    }

    /// Takes the users from a broker's script, and from the JAAS files that it mounts.
    fn add_users(&mut self, service: &ComposeService, script: &str) {
        self.setup.security.add_users(script);
        for volume in items(&service.volumes) {
            if let Some((source, _)) = self
                .text(volume)
                .split_once(':')
                .filter(|(source, _)| source.contains("jaas"))
            {
                let text = self.read_beside(source, |path| std::fs::read_to_string(path));
                self.setup.security.add_users(&text);
            }
        }
    }

    fn mounted_properties(&mut self, service: &ComposeService) -> BrokerProperties {
        let volume = items(&service.volumes)
            .map(|volume| self.text(volume))
            .find(|volume| volume.contains("server.properties"));
        volume
            .as_ref()
            .and_then(|volume| volume.split_once(':'))
            .map(|(source, _)| {
                self.read_beside(source, |path| {
                    Ok(java_properties::read(File::open(path)?)
                        .map_err(io::Error::other)?
                        .into_iter()
                        .collect())
                })
            })
            .unwrap_or_default()
    }

    fn read_beside<T: Default>(&mut self, name: &str, read: fn(&Path) -> io::Result<T>) -> T {
        read(&self.directory.join(name)).unwrap_or_else(|error| {
            self.setup
                .warnings
                .insert(format!("cannot read {name}: {error}"));
            T::default()
        })
    }

    /// The port in the container and the port on the host.
    fn published(&self, port: &Value) -> Option<(u16, u16)> {
        let text = if port.is_object() {
            format!(
                "{}:{}",
                self.text(&port["published"]),
                self.text(&port["target"])
            )
        } else {
            self.text(port)
        };
        let mut numbers = text
            .trim_end_matches("/tcp")
            .rsplit(':')
            .map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next())
    }

    /// A scalar, with `$NAME`, `${NAME}` and `${NAME:-default}` replaced. A variable without a value stays as it is.
    fn text(&self, value: &Value) -> String {
        static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"\$\$|\$(\w+)|\$\{(\w+)(?::?-([^{}]*)|:?\?[^{}]*)?\}")
                .expect("the expression is valid")
        });
        let replace = |found: &Captures<'_>| {
            let name = found.get(1).or(found.get(2)).map(|name| name.as_str());
            let value = name
                .and_then(|name| (self.lookup)(name).or_else(|| self.variables.get(name).cloned()));
            value.unwrap_or_else(|| {
                found
                    .get(3)
                    .map_or(&found[0], |default| default.as_str())
                    .to_owned()
            })
        };
        match value {
            Value::Null => String::new(),
            Value::String(text) => (0..NESTED_DEFAULTS).fold(text.clone(), |text, _| {
                VARIABLE.replace_all(&text, &replace).into_owned()
            }),
            other => other.to_string(),
        }
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
        .iter()
        .filter(|item| !item.is_null())
}

fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    Some((
        name.trim().to_owned(),
        value.trim().trim_matches(['"', '\'']).to_owned(),
    ))
}

fn read_variables(path: &Path) -> std::io::Result<Variables> {
    let text = std::fs::read_to_string(path)?;
    let lines = text
        .lines()
        .filter_map(|line| line.trim_start_matches("export ").split('#').next());
    Ok(lines.filter_map(assignment).collect())
}

/// The setting that a variable of the apache, confluentinc or bitnami image stands for.
fn setting_name(variable: &str) -> Option<String> {
    let name = variable
        .strip_prefix("KAFKA_CFG_")
        .or(variable.strip_prefix("KAFKA_"))?;
    Some(
        name.to_lowercase()
            .replace('_', ".")
            .replace("...", "-")
            .replace("..", "_"),
    )
    .filter(|name| !name.starts_with("create.topics"))
}

fn properties(variables: &Variables, script: &str) -> BrokerProperties {
    let set = variables
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, value)| Some((setting_name(name)?, value.clone())));
    let overrides = option_values(script, "--override")
        .filter_map(assignment)
        .filter(|(_, value)| !value.contains('$'));
    set.chain(overrides).collect()
}

/// Reads `KAFKA_CREATE_TOPICS`, whose entries are `name:partitions:replicas[:cleanup.policy]`.
fn declared_topics(variables: &Variables) -> impl Iterator<Item = NewTopic> {
    let separator = variables
        .get("KAFKA_CREATE_TOPICS_SEPARATOR")
        .map_or(",", String::as_str);
    let entries = variables
        .get("KAFKA_CREATE_TOPICS")
        .into_iter()
        .flat_map(move |list| list.split(separator))
        .flat_map(str::lines)
        .filter(|entry| !entry.trim().is_empty());
    entries.map(|entry| {
        let mut parts = entry
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .split(':');
        NewTopic {
            name: parts.next().unwrap_or_default().to_owned(),
            partitions: parts.next().and_then(|count| count.parse().ok()),
            replication_factor: parts.next().and_then(|count| count.parse().ok()),
            configs: parts
                .take(1)
                .map(|policy| ("cleanup.policy".to_owned(), policy.to_owned()))
                .chain(option_values(entry, "--config").filter_map(assignment))
                .collect(),
        }
    })
}

/// Finds the calls of `kafka-topics --create` in a shell script.
fn created_by_script(script: &str) -> Vec<NewTopic> {
    let script = script
        .replace("\\\n", " ")
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .map(|line| line.split_once(" # ").map_or(line, |(code, _)| code))
        .collect::<Vec<_>>()
        .join("\n");
    let calls = script
        .split("kafka-topics")
        .skip(1)
        .filter_map(|rest| rest.split([';', '&', '|']).next());
    calls
        .filter(|call| call.contains("--create"))
        .map(|call| {
            let first = |option| option_values(call, option).next().unwrap_or_default();
            NewTopic {
                name: first("--topic").to_owned(),
                partitions: first("--partitions").parse().ok(),
                replication_factor: first("--replication-factor").parse().ok(),
                configs: option_values(call, "--config")
                    .filter_map(assignment)
                    .collect(),
            }
        })
        .collect()
}

fn option_values<'a>(command: &'a str, option: &'a str) -> impl Iterator<Item = &'a str> {
    command.split(option).skip(1).filter_map(|rest| {
        Some(
            rest.strip_prefix([' ', '='])?
                .split_whitespace()
                .next()?
                .trim_matches(['"', '\'']),
        )
    })
}
