//! Recognizes the Kafka library of a client, and its release.
//!
//! Most libraries name both in their ApiVersions request (KIP-511). The others are recognized by their default client id,
//! or by the name of their assignor.

use std::fmt;

use chronik_supervisor::traffic::{Client, Traffic};

/// Before this release, sarama sends the version of the application in place of its own.
const SARAMA_WITH_OWN_VERSION: Release = Release(1, 47, 0);
/// Other libraries call this assignor `roundrobin`.
const KAFKAJS_ASSIGNOR: &str = "RoundRobinAssigner";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Library {
    Aiokafka,
    FranzGo,
    Java,
    KafkaGo,
    KafkaJs,
    KafkaPython,
    KafkaStreams,
    Librdkafka,
    Platformatic,
    Sarama,
    /// On the wire, it looks like [`Self::Java`].
    Spring,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Release(pub u32, pub u32, pub u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientLibrary {
    pub library: Library,
    /// `None` if the client does not reveal it.
    pub release: Option<Release>,
}

impl ClientLibrary {
    /// `None` for an unknown library. Some libraries name their release only in the client ids of consumers,
    /// so a client without a release gets the release of another client of the same library.
    pub(crate) fn of(client: &Client, traffic: &Traffic) -> Option<Self> {
        let own = Self::of_one(client)?;
        let of_others = || {
            traffic
                .clients
                .iter()
                .filter_map(Self::of_one)
                .filter(|other| other.library == own.library)
                .find_map(|other| other.release)
        };
        Some(Self {
            release: own.release.or_else(of_others),
            ..own
        })
    }

    fn of_one(client: &Client) -> Option<Self> {
        let software = client
            .software
            .as_deref()
            .and_then(|text| text.split_once(' '));
        match software {
            Some((name, version)) => Self::by_software(name, version, &client.id),
            None if client.assignor.as_deref() == Some(KAFKAJS_ASSIGNOR) => {
                Some(Self::new(Library::KafkaJs, ""))
            }
            None => Self::by_client_id(&client.id),
        }
    }

    fn by_software(name: &str, version: &str, client_id: &str) -> Option<Self> {
        // A wrapper of librdkafka sends a version such as `2.16.0-rdkafka-2.16.0`.
        if let Some((_, inner)) = version.split_once("-rdkafka-") {
            return Some(Self::new(Library::Librdkafka, inner));
        }
        let library = match name {
            "librdkafka" => Library::Librdkafka,
            "kafka-python" => Library::KafkaPython,
            "platformatic-kafka" => Library::Platformatic,
            "sarama" => Library::Sarama,
            "apache-kafka-java" if client_id.contains("-StreamThread-") => Library::KafkaStreams,
            "apache-kafka-java" => Library::Java,
            "kgo" => Library::FranzGo,
            _ => return None,
        };
        Some(Self::new(library, version))
    }

    /// The default client id of some libraries is their name, which their version may follow.
    fn by_client_id(id: &str) -> Option<Self> {
        if id.ends_with("(github.com/segmentio/kafka-go)") {
            return Some(Self::new(Library::KafkaGo, ""));
        }
        let defaults = [
            ("aiokafka-", Library::Aiokafka),
            ("kafka-go", Library::KafkaGo),
            ("kafka-python-", Library::KafkaPython),
            ("kafkajs", Library::KafkaJs),
            ("sarama", Library::Sarama),
        ];
        defaults
            .into_iter()
            .find_map(|(prefix, library)| Some(Self::new(library, id.strip_prefix(prefix)?)))
    }

    fn new(library: Library, version: &str) -> Self {
        let release = Release::parse(version)
            .filter(|release| library != Library::Sarama || *release >= SARAMA_WITH_OWN_VERSION);
        Self { library, release }
    }
}

impl Release {
    /// Reads a version such as `2.4.0`, `v1.62.0` or `2.4.0-RC1`.
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text
            .trim_start_matches('v')
            .split(['.', '-'])
            .map(str::parse);
        Some(Self(
            numbers.next()?.ok()?,
            numbers.next()?.ok()?,
            numbers.next()?.ok()?,
        ))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl fmt::Display for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Aiokafka => "aiokafka",
            Self::FranzGo => "franz-go",
            Self::Java => "Java",
            Self::KafkaGo => "kafka-go",
            Self::KafkaJs => "kafkajs",
            Self::KafkaPython => "kafka-python",
            Self::KafkaStreams => "Kafka Streams",
            Self::Librdkafka => "librdkafka",
            Self::Platformatic => "@platformatic/kafka",
            Self::Sarama => "sarama",
            Self::Spring => "Spring Kafka",
        })
    }
}

impl fmt::Display for ClientLibrary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.library.fmt(f)?;
        self.release
            .map_or(Ok(()), |release| write!(f, " {release}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_recognized_by_its_software_or_its_default_client_id() {
        let cases = [
            (
                "rdkafka",
                Some("confluent-kafka-python 2.15.0-rdkafka-2.16.0"),
                Some("librdkafka 2.16.0"),
            ),
            ("aiokafka-0.15.0", None, Some("aiokafka 0.15.0")),
            ("aiokafka-producer-1", None, Some("aiokafka 0.15.0")),
            ("billing", Some("sarama v1.2.3"), Some("sarama")),
            (
                "app-StreamThread-1-producer",
                Some("apache-kafka-java 3.9.1"),
                Some("Kafka Streams 3.9.1"),
            ),
            (
                "producer-1",
                Some("apache-kafka-java 3.9.1"),
                Some("Java 3.9.1"),
            ),
            (
                "billing@host (github.com/segmentio/kafka-go)",
                None,
                Some("kafka-go"),
            ),
            ("billing", None, None),
        ];
        let client = |(id, software, _): &(&str, Option<&str>, _)| Client {
            id: (*id).into(),
            software: software.map(String::from),
            ..Client::default()
        };
        let traffic = Traffic {
            clients: cases.iter().map(client).collect(),
            ..Traffic::default()
        };
        for (client, (.., expected)) in traffic.clients.iter().zip(cases) {
            let found = ClientLibrary::of(client, &traffic).map(|library| library.to_string());
            assert_eq!(found.as_deref(), expected, "{client:?}");
        }
    }
}
