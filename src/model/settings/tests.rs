use super::*;

#[test]
fn a_setting_that_is_given_twice_takes_the_last_value() {
    let settings = Settings::parse(["num.partitions=4", "num.partitions=5"]).unwrap();
    assert_eq!(settings.num_partitions(), 5);
}

#[test]
fn the_error_for_an_invalid_value_states_the_allowed_values() {
    let error = Settings::parse(["storage.sync=maybe"]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "storage.sync=maybe: expected always or os or simulated"
    );
    assert!(matches!(
        Settings::parse(["nope=1"]),
        Err(SettingError::Invalid(ConfigError::Unknown { .. }))
    ));
    assert!(matches!(
        Settings::parse(["nope"]),
        Err(SettingError::Form(_))
    ));
}

#[test]
fn default_replication_factor_and_min_isr_are_lower_on_a_single_node() {
    let settings = Settings::default();
    assert_eq!(settings.replication_factor(1), 1);
    assert_eq!(settings.replication_factor(9), 3);
    assert_eq!(settings.min_insync_replicas(1), 1);
    assert_eq!(settings.min_insync_replicas(3), 2);
}

#[test]
fn internal_topics_ignore_the_default_replication_factor_setting() {
    let words = [
        "default.replication.factor=1",
        "transaction.state.log.replication.factor=5",
        "transaction.state.log.min.isr=4",
    ];
    let settings = Settings::parse(words).unwrap();
    let replication = |topic: InternalTopicSettings| (topic.replicas, topic.min_insync_replicas);
    assert_eq!(replication(settings.offsets_topic(5)), (3, None));
    assert_eq!(replication(settings.transaction_topic(5)), (5, Some(4)));
    assert_eq!(replication(settings.transaction_topic(2)), (2, Some(2)));
}

#[test]
fn retention_in_milliseconds_overrides_minutes_and_minutes_override_hours() {
    let words = [
        "log.retention.hours=-1",
        "log.retention.minutes=2",
        "log.retention.ms=3",
    ];
    let retention = |count| {
        Settings::parse(words.into_iter().take(count))
            .unwrap()
            .retention_ms()
    };
    assert_eq!([0, 1, 2, 3].map(retention), [604_800_000, -1, 120_000, 3]);
}

#[cfg(not(feature = "planted-bugs"))]
#[test]
fn a_normal_build_rejects_the_setting_that_enables_a_planted_bug() {
    let words = Settings::parse(["bug=ack-at-append"]).unwrap_err();
    assert!(
        matches!(words, SettingError::Invalid(ConfigError::Unknown { .. })),
        "{words}"
    );
}

#[test]
fn nodes_share_the_cores_unless_their_threads_are_set() {
    let threads = |settings: &Settings| [2, 5, 6, 64].map(|cores| settings.node_threads(cores, 3));
    assert_eq!(threads(&Settings::default()), [1, 1, 2, 4]);
    let mut settings = Settings::default();
    settings.set("node.threads", "3").unwrap();
    assert_eq!(threads(&settings), [3; 4]);
}
