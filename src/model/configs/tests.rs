use super::*;

fn scope(settings: &Settings) -> DefaultValueInputs<'_> {
    DefaultValueInputs {
        settings,
        nodes: 3,
        replicas: 3,
    }
}

#[test]
fn every_config_default_is_a_valid_value() {
    let settings = Settings::default();
    for key in TOPIC.iter().chain(BROKER).filter(|key| key.name != "bug") {
        let default = key.default_value(&scope(&settings));
        assert_eq!(key.check(&default), Ok(()), "{}", key.name);
    }
}

#[test]
fn config_names_are_unique_and_every_broker_synonym_exists() {
    for table in [TOPIC, BROKER] {
        for key in table {
            let same = table.iter().filter(|other| other.name == key.name).count();
            assert_eq!(same, 1, "{}", key.name);
            if let Some(name) = key.broker_name {
                assert!(broker_key(name).is_some(), "{name}");
            }
        }
    }
}

#[test]
fn each_cluster_setting_becomes_the_default_of_the_broker_config_with_the_same_name() {
    let settings = Settings::parse([
        "auto.create.topics.enable=false",
        "default.replication.factor=2",
        "group.initial.rebalance.delay.ms=7",
        "log.retention.bytes=8",
        "log.retention.ms=9",
        "log.segment.bytes=1048577",
        "max.connections=10",
        "max.partitions=11",
        "message.max.bytes=2048",
        "min.insync.replicas=1",
        "num.partitions=4",
        "offsets.retention.check.interval.ms=12",
        "offsets.retention.minutes=13",
        "offsets.topic.num.partitions=5",
        "offsets.topic.replication.factor=1",
        "storage.sync=os",
        "storage.wal.bytes=4194305",
        "transaction.state.log.min.isr=2",
        "transaction.state.log.replication.factor=2",
    ])
    .unwrap();
    for (name, value) in settings.iter() {
        let key = broker_key(name).expect(name);
        assert_eq!(key.default_value(&scope(&settings)), value, "{name}");
    }
}

#[test]
fn the_error_for_an_invalid_value_states_the_allowed_values() {
    assert_eq!(
        check_topic_config("retention.ms", "soon")
            .unwrap_err()
            .to_string(),
        "retention.ms=soon: expected a number, at least -1"
    );
    assert_eq!(
        check_topic_config("remote.storage.enable", "true")
            .unwrap_err()
            .to_string(),
        "remote.storage.enable=true: expected false (the only supported value). Tiered storage is \
         not supported."
    );
    assert!(
        check_topic_config("retention.sm", "1")
            .unwrap_err()
            .to_string()
            .starts_with("unknown topic config \"retention.sm\"; did you mean retention.ms?")
    );
    assert_eq!(
        check_topic_config("cleanup.policy", "compact, delete"),
        Ok(ConfigEffect::Applied)
    );
    assert_eq!(
        check_topic_config("cleanup.policy", ""),
        Ok(ConfigEffect::Applied)
    );
    assert!(check_topic_config("cleanup.policy", "delete,").is_err());
}

#[test]
fn a_topic_config_value_is_listed_before_the_dynamic_and_static_broker_values() {
    let settings = Settings::parse(["log.retention.ms=5"]).unwrap();
    let topic = BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]);
    let dynamic = BTreeMap::from([("log.retention.ms".to_owned(), "3".to_owned())]);
    let layers = ConfigLayers {
        topic: Some(&topic),
        dynamic: DynamicConfigs {
            broker: None,
            all: Some(&dynamic),
        },
        scope: scope(&settings),
    };
    let values = layers.values(topic_key("retention.ms").unwrap());
    let found: Vec<_> = values
        .iter()
        .map(|value| (value.name, value.value.as_str(), value.source))
        .collect();
    assert_eq!(
        found,
        [
            ("retention.ms", "1", ConfigSource::Topic),
            ("log.retention.ms", "3", ConfigSource::DynamicDefault),
            ("log.retention.ms", "5", ConfigSource::Static),
        ]
    );
}

#[test]
fn unset_topic_configs_default_to_the_cluster_settings() {
    let settings = Settings::parse(["message.max.bytes=4096"]).unwrap();
    let none = BTreeMap::new();
    let configs = TopicConfigs::new(&none, DynamicConfigs::default(), &settings);
    assert_eq!(configs.max_message_bytes(), 4096);
    assert!(configs.has_delete_policy());
    assert!(!configs.is_compacted());
    let set = BTreeMap::from([
        ("cleanup.policy".to_owned(), "compact".to_owned()),
        ("max.message.bytes".to_owned(), "10".to_owned()),
    ]);
    let configs = TopicConfigs::new(&set, DynamicConfigs::default(), &settings);
    assert_eq!(configs.max_message_bytes(), 10);
    assert!(configs.is_compacted());
    assert!(!configs.has_delete_policy());
}

#[test]
fn every_config_of_kafka_4_is_known() {
    for line in include_str!("../../../tests/corpus/kafka-config-names.txt")
        .lines()
        .skip(1)
    {
        let checked = match line.split_once(' ').unwrap() {
            ("broker", name) => check_setting(name, ""),
            (_, name) => check_topic_config(name, ""),
        };
        assert!(
            !matches!(checked, Err(ConfigError::Unknown { .. })),
            "{line}"
        );
    }
}

#[test]
fn a_setting_is_applied_capped_ignored_or_refused() {
    assert_eq!(
        check_setting("message.max.bytes", "50000000"),
        Ok(ConfigEffect::Applied)
    );
    assert_eq!(
        check_setting("delete.topic.enable", "False"),
        Ok(ConfigEffect::Applied)
    );
    assert_eq!(
        check_setting("message.max.bytes", "200000000"),
        Ok(ConfigEffect::Capped(60 << 20))
    );
    for name in [
        "num.io.threads",
        "zookeeper.connect",
        "log.flush.interval.ms",
    ] {
        assert!(
            matches!(check_setting(name, "8"), Ok(ConfigEffect::Ignored(_))),
            "{name}"
        );
    }
    let error = |name| check_setting(name, "secret").unwrap_err().to_string();
    assert_eq!(
        error("ssl.key.password"),
        "cannot set ssl.key.password: SASL and TLS are set by --sasl, --tls, or [security] in chronik.toml"
    );
    assert!(error("num.io.thread").ends_with("did you mean num.io.threads?"));
}

#[test]
fn broker_settings_are_the_defaults_of_topic_configs() {
    let settings = Settings::parse([
        "log.cleanup.policy=compact",
        "delete",
        "compression.type=lz4",
        "log.roll.hours=1",
    ])
    .unwrap();
    let none = BTreeMap::new();
    let configs = TopicConfigs::new(&none, DynamicConfigs::default(), &settings);
    assert!(configs.is_compacted() && configs.has_delete_policy());
    assert_eq!(
        (configs.compression_type(), configs.segment_ms()),
        ("lz4", 3_600_000)
    );
}

/// A longer list of names gets a paragraph below the table.
const MAX_NAMES_IN_CELL: usize = 30;

fn markdown(title: &str, mut table: check::ConfigTable) -> String {
    let settings = Settings::default();
    table.described.retain(|key| key.name != "bug");
    table.described.sort_by_key(|key| key.name);
    let mut lines = vec![format!(
        "\n## {title}\n\n| name | default | effect |\n|---|---|---|"
    )];
    for key in &table.described {
        lines.push(format!(
            "| `{}` | {} | {} |",
            key.name,
            key.default_value(&scope(&settings)),
            key.description()
        ));
    }
    lines.push(
        "\nThese have no effect. Values that are not accepted would mislead a test.\n".into(),
    );
    lines.push("| names | accepted | reason |\n|---|---|---|".into());
    let mut paragraphs = Vec::new();
    for row in table.unapplied {
        let accepted = match row.accepted {
            AllowedValues::OneOf(words) => format!("\"{}\"", words.join("\", \"")),
            other => other.in_words(),
        };
        let names = row.names.replace(' ', "`, `");
        let reason = row.reason;
        if row.names.split(' ').count() > MAX_NAMES_IN_CELL {
            paragraphs.push(format!(
                "\nEach of the following settings accepts {accepted}, and has no effect because {reason}:\n\n`{names}`."
            ));
        } else {
            lines.push(format!("| `{names}` | {accepted} | {reason} |"));
        }
    }
    lines.extend(paragraphs);
    lines.join("\n") + "\n"
}

#[test]
fn the_settings_page_matches_the_config_tables() {
    let page = String::from(
        "# Settings\n\nGenerated by a test from the tables in `src/model/configs/`, for three nodes.\n",
    ) + &markdown("Broker settings", check::ConfigTable::of_brokers())
        + &markdown("Topic configs", check::ConfigTable::of_topics());
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/settings.md");
    if std::fs::read_to_string(path).unwrap_or_default() != page {
        std::fs::write(path, page).unwrap();
        panic!("docs/settings.md was out of date, and has been written again");
    }
}

#[test]
fn a_running_broker_accepts_and_ignores_a_new_size_of_a_thread_pool() {
    let effect = check_broker_config("background.threads", "12");
    assert!(matches!(effect, Ok(ConfigEffect::Ignored(_))), "{effect:?}");
    assert!(check_broker_config("background.threads", "0").is_err());
}
