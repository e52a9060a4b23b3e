use std::collections::BTreeMap;

use bytes::BytesMut;
use chronik_model::Settings;
use chronik_model::configs::{DynamicConfigs, TopicConfigs};
use chronik_protocol::records::{
    BatchBuilder, BatchHeader, Compression, HEADER_LEN, TimestampType, records, write_checksum,
};
use kafka_protocol::messages::{ApiKey, ResponseKind};

use super::super::fixture::{Fixture, encodes_at_all_versions};
use super::super::view::LeaderHint;
use super::check::BatchValidator;
use super::*;

const NOW: i64 = 1_700_000_000_000;
const VALIDATOR: BatchValidator = BatchValidator {
    version: 9,
    transactional: false,
    now_ms: NOW,
};

fn batch_at(timestamps: &[i64]) -> Bytes {
    build(BatchBuilder::new(), timestamps, Some(b"key"))
}

fn build(mut builder: BatchBuilder, timestamps: &[i64], key: Option<&[u8]>) -> Bytes {
    for timestamp in timestamps {
        builder.push(*timestamp, key, Some(b"value"), &[]);
    }
    builder.build()
}

fn check_with(
    validator: BatchValidator,
    batch: Bytes,
    configs: &[(&str, &str)],
) -> Result<Bytes, RejectedBatch> {
    let configs: BTreeMap<String, String> = configs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    let settings = Settings::default();
    let configs = TopicConfigs::new(&configs, DynamicConfigs::default(), &settings);
    validator.check(batch, configs)
}

fn code(batch: Bytes, configs: &[(&str, &str)]) -> i16 {
    check_with(VALIDATOR, batch, configs).map_or_else(|refused| refused.code.code(), |_| 0)
}

fn appended() -> Appended {
    Appended {
        base_offset: 5,
        log_append_time: -1,
        log_start: 1,
    }
}

fn hint(fixture: &Fixture) -> Option<LeaderHint> {
    let leadership = crate::cluster::Leadership {
        leader: Some(chronik_model::NodeId(2)),
        epoch: 9,
        isr: Vec::new(),
    };
    LeaderHint::of(&fixture.spec, &leadership)
}

fn outcomes() -> TopicResults {
    let keyless = RejectedBatch {
        records: vec![3],
        message: Some("words".to_owned()),
        ..ResponseError::InvalidRecord.into()
    };
    let partitions = vec![
        (0, Ok(appended())),
        (1, Err(ResponseError::NotLeaderOrFollower.into())),
        (2, Err(keyless)),
    ];
    vec![(TopicName(text("a")), partitions)]
}

#[test]
fn the_produce_response_can_be_encoded_in_every_api_version() {
    let fixture = Fixture::new();
    encodes_at_all_versions(ApiKey::Produce, |version| {
        vec![
            ResponseKind::Produce(respond(version, &outcomes(), |_, _| hint(&fixture))),
            ResponseKind::Produce(respond(version, &outcomes(), |_, _| None)),
        ]
    });
}

#[test]
fn a_non_leader_responds_with_the_current_leader_and_its_endpoint() {
    let fixture = Fixture::new();
    let answer = respond(10, &outcomes(), |_, _| hint(&fixture));
    let partitions = &answer.responses[0].partition_responses;
    assert_eq!(partitions[1].current_leader.leader_id, 2);
    assert_eq!(partitions[1].current_leader.leader_epoch, 9);
    assert_eq!(partitions[0].current_leader.leader_id, -1);
    assert_eq!(answer.node_endpoints.len(), 1);
    assert_eq!(answer.node_endpoints[0].port, 9192);
    let old = respond(9, &outcomes(), |_, _| hint(&fixture));
    assert_eq!(old.node_endpoints, []);
    let unknown = respond(10, &outcomes(), |_, _| None);
    assert_eq!(unknown.node_endpoints, []);
}

#[test]
fn the_produce_response_has_a_separate_result_for_each_partition() {
    let answer = respond(8, &outcomes(), |_, _| None);
    let found: Vec<_> = answer.responses[0]
        .partition_responses
        .iter()
        .map(|entry| (entry.index, entry.error_code, entry.base_offset))
        .collect();
    assert_eq!(found, [(0, 0, 5), (1, 6, -1), (2, 87, -1)]);
    let blamed = &answer.responses[0].partition_responses[2];
    assert_eq!(blamed.record_errors[0].batch_index, 3);
    assert_eq!(blamed.error_message.as_deref(), Some("words"));
}

#[tokio::test]
async fn a_produce_request_waits_for_the_append_result_of_every_partition() {
    let pending =
        |outcome: AppendResult| -> PendingAppend { Either::Left(async { outcome }.boxed()) };
    let started = PendingProduce {
        version: 9,
        acks: -1,
        topics: vec![
            (TopicName(text("a")), vec![4, 2]),
            (TopicName(text("b")), vec![0]),
        ],
        pending: vec![
            pending(Ok(appended())),
            rejected(ResponseError::UnknownTopicOrPartition.into()),
            pending(Err(ResponseError::NotEnoughReplicas.into())),
        ],
    };
    let outcomes = started.outcomes().await;
    let codes: Vec<(&str, i32, bool)> = outcomes
        .iter()
        .flat_map(|(name, partitions)| {
            partitions
                .iter()
                .map(|(index, outcome)| (name.as_str(), *index, outcome.is_ok()))
        })
        .collect();
    assert_eq!(codes, [("a", 4, true), ("a", 2, false), ("b", 0, false)]);
}

#[test]
fn produce_rejects_acks_other_than_0_1_and_all() {
    assert_eq!(acks(0), Ok(Acks::Leader));
    assert_eq!(acks(1), Ok(Acks::Leader));
    assert_eq!(acks(-1), Ok(Acks::All));
    assert_eq!(acks(2).unwrap_err().code(), 21);
    assert_eq!(acks(-2).unwrap_err().code(), 21);
}

#[test]
fn produce_validation_does_not_modify_a_valid_batch() {
    let batch = batch_at(&[NOW, NOW + 1]);
    let checked = check_with(VALIDATOR, batch.clone(), &[]).unwrap();
    assert_eq!(checked, batch);
}

#[test]
fn invalid_batches_get_kafkas_error_codes() {
    let batch = batch_at(&[NOW]);
    assert_eq!(code(Bytes::new(), &[]), 87);
    assert_eq!(code(batch.slice(..batch.len() - 1), &[]), 87);
    let mut flipped = batch.to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    assert_eq!(code(flipped.into(), &[]), 2);
    for magic in [0, 1] {
        let mut old = batch.to_vec();
        old[16] = magic;
        assert_eq!(code(old.into(), &[]), 87);
    }
    let twice = [&batch[..], &batch[..]].concat();
    assert_eq!(code(twice.into(), &[]), 87);
    assert_eq!(code(batch, &[("max.message.bytes", "10")]), 10);
}

#[test]
fn produce_accepts_zstd_batches_only_from_version_7() {
    let batch = build(
        BatchBuilder::new().compression(Compression::Zstd),
        &[NOW],
        None,
    );
    assert_eq!(code(batch.clone(), &[]), 0);
    let validator = BatchValidator {
        version: 6,
        ..VALIDATOR
    };
    assert_eq!(
        check_with(validator, batch, &[]).unwrap_err().code.code(),
        76
    );
}

#[test]
fn a_transactional_batch_is_rejected_if_the_request_has_no_transactional_id() {
    let batch = build(
        BatchBuilder::new().producer(1, 0, 0).transactional(),
        &[NOW],
        None,
    );
    assert_eq!(code(batch.clone(), &[]), 53);
    let validator = BatchValidator {
        transactional: true,
        ..VALIDATOR
    };
    assert!(check_with(validator, batch, &[]).is_ok());
    assert!(check_with(validator, batch_at(&[NOW]), &[]).is_ok());
}

#[test]
fn a_produced_batch_is_recompressed_to_the_compression_type_of_the_topic() {
    let plain = batch_at(&[NOW, NOW + 1]);
    let compress = |name| check_with(VALIDATOR, plain.clone(), &[("compression.type", name)]);
    assert_eq!(compress("producer").unwrap(), plain);
    assert_eq!(compress("uncompressed").unwrap(), plain);
    for (name, codec) in [
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd),
    ] {
        let batch = compress(name).unwrap();
        assert_eq!(BatchHeader::parse(&batch).unwrap().compression(), Ok(codec));
        assert_eq!(records(&batch), records(&plain), "{name}");
        assert_eq!(code(batch.clone(), &[]), 0, "the checksum is correct");
        let again = check_with(VALIDATOR, batch, &[("compression.type", "uncompressed")]);
        assert_eq!(again.unwrap(), plain);
    }
}

#[test]
fn a_compacted_topic_rejects_records_without_a_key() {
    let mut builder = BatchBuilder::new();
    builder.push(NOW, Some(b"k"), None, &[]);
    builder.push(NOW, None, Some(b"v"), &[]);
    builder.push(NOW, None, Some(b"w"), &[]);
    let batch = builder.build();
    assert_eq!(code(batch.clone(), &[]), 0);
    let refused = check_with(VALIDATOR, batch, &[("cleanup.policy", "compact")]).unwrap_err();
    assert_eq!((refused.code.code(), refused.records), (87, vec![1, 2]));
}

#[test]
fn the_broker_timestamps_batches_for_a_log_append_time_topic() {
    let topic = [("message.timestamp.type", "LogAppendTime")];
    let checked = check_with(VALIDATOR, batch_at(&[5]), &topic).unwrap();
    let header = BatchHeader::parse(&checked).unwrap();
    assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(header.max_timestamp, NOW);
    assert!(chronik_protocol::records::verify(&checked).is_ok());
    assert_eq!(code(checked, &topic), 32, "only the broker sets that type");
}

#[test]
fn a_missing_max_timestamp_is_computed_from_the_records() {
    let mut open = BytesMut::from(&batch_at(&[NOW, NOW + 9])[..]);
    open[35..43].copy_from_slice(&(-1i64).to_be_bytes());
    let crc = crc32c::crc32c(&open[21..]);
    open[17..21].copy_from_slice(&crc.to_be_bytes());
    let checked = check_with(VALIDATOR, open.freeze(), &[]).unwrap();
    let header = BatchHeader::parse(&checked).unwrap();
    assert_eq!(header.max_timestamp, NOW + 9);
    assert_eq!(code(checked, &[]), 0);
}

#[test]
fn produce_rejects_record_timestamps_too_far_in_the_past_or_future() {
    assert_eq!(code(batch_at(&[NOW + 3_600_000]), &[]), 0);
    assert_eq!(code(batch_at(&[NOW + 3_600_001]), &[]), 32);
    assert_eq!(code(batch_at(&[0]), &[]), 0);
    let before = [("message.timestamp.before.max.ms", "10")];
    assert_eq!(code(batch_at(&[NOW - 10]), &before), 0);
    assert_eq!(code(batch_at(&[NOW - 11]), &before), 32);
    let rejected = check_with(VALIDATOR, batch_at(&[NOW, -1, NOW - 11]), &before);
    assert_eq!(rejected.unwrap_err().records, [2]);
    let topic = [("message.timestamp.type", "LogAppendTime")];
    let stamped = check_with(VALIDATOR, batch_at(&[NOW]), &topic).unwrap();
    assert_eq!(code(stamped, &[]), 32);
}

#[test]
fn a_producer_receives_not_leader_in_place_of_unknown_server_error() {
    assert_eq!(to_client_error(ResponseError::UnknownServerError).code(), 6);
    assert_eq!(to_client_error(ResponseError::NotEnoughReplicas).code(), 19);
}

#[test]
fn produce_rejects_a_batch_with_fewer_records_than_its_header_declares() {
    /// The position of the last offset delta, and that of the record count.
    const CLAIMS: [(usize, i32); 2] = [(23, (1 << 20) - 1), (57, 1 << 20)];
    for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
        let valid = build(BatchBuilder::new().compression(codec), &[NOW], None);
        assert_eq!(code(valid.clone(), &[]), 0);
        let mut lying = valid.to_vec();
        for (at, claim) in CLAIMS {
            lying[at..at + 4].copy_from_slice(&claim.to_be_bytes());
        }
        write_checksum(&mut lying);
        assert_eq!(
            code(lying.into(), &[]),
            ResponseError::InvalidRecord.code(),
            "{codec:?}"
        );
    }
}

#[test]
fn malformed_records_with_a_valid_checksum_are_rejected() {
    let mut garbage = batch_at(&[NOW]).to_vec();
    garbage[HEADER_LEN..].fill(0x7f);
    write_checksum(&mut garbage);
    assert_eq!(
        code(garbage.into(), &[]),
        ResponseError::InvalidRecord.code()
    );
}
