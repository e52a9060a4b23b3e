//! Decides from the response to a produce request whether the batch was appended: yes, no or
//! unknown. Without a response, it is unknown.

use chronik_client::{ClientError, ErrorCode};
use kafka_protocol::messages::ProduceResponse;

use crate::history::ProduceOutcome;

/// Errors that mean that the batch was not appended. The cluster's brokers, like those of Apache
/// Kafka, check for these errors before the append. `NOT_LEADER_OR_FOLLOWER` (6) and
/// `REQUEST_TIMED_OUT` (7) are not in the list, because a broker may return them after the append.
const NOT_APPENDED: [i16; 19] = [
    2,   // CORRUPT_MESSAGE
    3,   // UNKNOWN_TOPIC_OR_PARTITION
    10,  // MESSAGE_TOO_LARGE
    17,  // INVALID_TOPIC_EXCEPTION
    18,  // RECORD_LIST_TOO_LARGE
    19,  // NOT_ENOUGH_REPLICAS
    21,  // INVALID_REQUIRED_ACKS
    29,  // TOPIC_AUTHORIZATION_FAILED
    31,  // CLUSTER_AUTHORIZATION_FAILED
    35,  // UNSUPPORTED_VERSION
    45,  // OUT_OF_ORDER_SEQUENCE_NUMBER
    47,  // INVALID_PRODUCER_EPOCH
    48,  // INVALID_TXN_STATE
    49,  // INVALID_PRODUCER_ID_MAPPING
    51,  // CONCURRENT_TRANSACTIONS
    59,  // UNKNOWN_PRODUCER_ID
    87,  // INVALID_RECORD
    90,  // PRODUCER_FENCED
    120, // TRANSACTION_ABORTABLE
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptDecision {
    /// The batch is in the log.
    Appended,
    /// Send the batch again.
    Retry,
    /// The broker rejected the producer id, its epoch or the sequence number. The reason may be
    /// that an earlier batch is missing. So the batch is sent again, and the producer gets a new id
    /// only after many such errors.
    NewIdentity,
    /// No attempt can succeed: give up.
    GiveUp,
}

/// The error code and the base offset of the requested partition in a produce response. `None` if the
/// response lacks the partition.
pub(super) fn partition_result(
    response: &ProduceResponse,
    topic: &str,
    partition: u32,
) -> Option<(i16, i64)> {
    let topic = response
        .responses
        .iter()
        .find(|one| one.name.as_str() == topic)?;
    let partition = topic
        .partition_responses
        .iter()
        .find(|result| u32::try_from(result.index) == Ok(partition))?;
    Some((partition.error_code, partition.base_offset))
}

/// Classifies the result of a produce request for one partition. Returns the outcome to record in the run's history,
/// and what the producer should do next.
pub(super) fn classify(
    result: &Result<ProduceResponse, ClientError>,
    topic: &str,
    partition: u32,
) -> (ProduceOutcome, AttemptDecision) {
    match result {
        Ok(result) => match partition_result(result, topic, partition) {
            Some((0, base)) if base >= 0 => {
                (ProduceOutcome::Ok { base }, AttemptDecision::Appended)
            }
            Some((code @ (0 | ProduceOutcome::DUPLICATE), _)) => (
                ProduceOutcome::OkWithoutOffset { code },
                AttemptDecision::Appended,
            ),
            Some((code, _)) => by_code(code),
            None => unknown("the response lacks the partition".to_owned()),
        },
        Err(error) => unknown(error.to_string()),
    }
}

fn unknown(why: String) -> (ProduceOutcome, AttemptDecision) {
    (
        ProduceOutcome::Unknown { code: None, why },
        AttemptDecision::Retry,
    )
}

fn by_code(code: i16) -> (ProduceOutcome, AttemptDecision) {
    let outcome = if NOT_APPENDED.contains(&code) {
        ProduceOutcome::Failed { code }
    } else {
        let why = ErrorCode(code).to_string();
        ProduceOutcome::Unknown {
            code: Some(code),
            why,
        }
    };
    let next = match code {
        45 | 47 | 59 | 90 => AttemptDecision::NewIdentity,
        2 | 10 | 17 | 18 | 21 | 29 | 31 | 35 | 48 | 49 | 87 | 120 => AttemptDecision::GiveUp,
        _ => AttemptDecision::Retry,
    };
    (outcome, next)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::produce_response::{
        PartitionProduceResponse, TopicProduceResponse,
    };

    use super::*;

    fn answered(code: i16, base: i64) -> (ProduceOutcome, AttemptDecision) {
        let partition = PartitionProduceResponse::default()
            .with_error_code(code)
            .with_base_offset(base);
        let topic = TopicProduceResponse::default().with_partition_responses(vec![partition]);
        classify(
            &Ok(ProduceResponse::default().with_responses(vec![topic])),
            "",
            0,
        )
    }

    #[test]
    fn the_producer_ignores_an_ack_for_a_topic_or_partition_that_it_did_not_request() {
        let partition = PartitionProduceResponse::default();
        let topic = TopicProduceResponse::default().with_partition_responses(vec![partition]);
        let answer = ProduceResponse::default().with_responses(vec![topic]);
        assert_eq!(partition_result(&answer, "", 0), Some((0, 0)));
        assert_eq!(partition_result(&answer, "", 7), None);
        assert_eq!(partition_result(&answer, "other", 0), None);
    }

    #[test]
    fn the_producer_treats_a_duplicate_sequence_error_as_an_ack() {
        assert_eq!(
            answered(0, 7),
            (ProduceOutcome::Ok { base: 7 }, AttemptDecision::Appended)
        );
        for code in [0, 46] {
            assert_eq!(
                answered(code, -1),
                (
                    ProduceOutcome::OkWithoutOffset { code },
                    AttemptDecision::Appended
                )
            );
        }
    }

    #[test]
    fn the_workload_classifies_an_ambiguous_produce_error_as_an_unknown_outcome() {
        for code in [-1, 5, 6, 7, 20] {
            assert!(
                matches!(answered(code, -1), (ProduceOutcome::Unknown { .. }, _)),
                "{code}"
            );
        }
        for code in [3, 10, 19, 45, 90] {
            assert!(
                matches!(answered(code, -1), (ProduceOutcome::Failed { .. }, _)),
                "{code}"
            );
        }
        let silent = classify(&Ok(ProduceResponse::default()), "", 0);
        assert!(matches!(
            silent,
            (ProduceOutcome::Unknown { code: None, .. }, _)
        ));
    }
}
