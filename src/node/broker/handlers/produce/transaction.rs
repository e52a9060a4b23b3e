//! Transactional batches. Before the first one of a transaction on a partition, the coordinator has
//! to confirm that the partition is part of the transaction (KIP-890). Otherwise a late batch could
//! open a transaction that stays open.

use chronik_platform::host::HashMap;
use chronik_protocol::records::BatchHeader;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ProduceRequest, TopicName, TransactionalId};

use crate::partition::TransactionGuard;
use crate::transactions::{PartitionCheck, Producer};

/// The first version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 11;
/// The first version whose clients expect the broker to add partitions to the transaction.
const ADDS_PARTITIONS: i16 = 12;

/// The guards of the transactional batches in a request, or the errors that reject them.
pub(super) type Guards = HashMap<(TopicName, i32), Result<TransactionGuard, ResponseError>>;

/// A question to the transaction coordinator: are these partitions part of the transaction?
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verification {
    pub transactional_id: TransactionalId,
    pub producer: Producer,
    pub partitions: Vec<(TopicName, i32)>,
}

/// Prepares the check that each transactional batch in `request` belongs to an open transaction (KIP-890).
///
/// The first result has a guard per batch, from `guard(topic, partition, producer_id)`. It lets the partition reject
/// the batch if the transaction ends before the append. The second result lists the partitions that do not know the
/// transaction yet, which the caller must verify with the coordinator; it is `None` if there are none.
pub(super) fn take_guards(
    request: &ProduceRequest,
    guard: impl Fn(&TopicName, i32, i64) -> Result<TransactionGuard, ResponseError>,
) -> (Guards, Option<Verification>) {
    let mut guards = Guards::default();
    let mut verification = None;
    let Some(transactional_id) = &request.transactional_id else {
        return (guards, verification);
    };
    let batches = request.topic_data.iter().flat_map(|topic| {
        topic
            .partition_data
            .iter()
            .map(|data| ((topic.name.clone(), data.index), data.records.as_deref()))
    });
    for (partition, records) in batches {
        let header = BatchHeader::parse(records.unwrap_or_default());
        let Some(header) = header.ok().filter(BatchHeader::is_transactional) else {
            continue;
        };
        let producer = Producer {
            id: header.producer_id,
            epoch: header.producer_epoch,
        };
        let mut taken = guard(&partition.0, partition.1, producer.id);
        if taken.is_ok_and(|guard| !guard.is_open(header.producer_epoch)) {
            let question = verification.get_or_insert_with(|| Verification {
                transactional_id: transactional_id.clone(),
                producer,
                partitions: Vec::new(),
            });
            if question.producer == producer {
                question.partitions.push(partition.clone());
            } else {
                taken = Err(ResponseError::InvalidProducerIdMapping);
            }
        }
        guards.insert(partition, taken);
    }
    (guards, verification)
}

/// Marks partitions of a Produce request as rejected with `error`, because the coordinator did not confirm that they
/// belong to the producer's transaction. `partitions` lists them as (topic, partition index). The error is stored in
/// `guards`, which holds one verification result per partition.
pub(super) fn reject_unverified(
    guards: &mut Guards,
    partitions: Vec<(TopicName, i32)>,
    error: ResponseError,
) {
    for partition in partitions {
        guards.insert(partition, Err(error));
    }
}

/// Returns what the transaction coordinator must do before a transactional batch is appended (KIP-890). From Produce
/// version 12 on, it adds the partition to the transaction. For older versions, it only verifies that the client has
/// added the partition.
pub(super) fn partition_check(version: i16) -> PartitionCheck {
    match version {
        ADDS_PARTITIONS.. => PartitionCheck::Add,
        _ => PartitionCheck::Verify,
    }
}

/// Converts a transaction coordinator's error into one that clients understand in a Produce response (KIP-890).
/// `version` is the version of that response. For example, `NotCoordinator` becomes `NotEnoughReplicas`, which makes
/// clients retry without refreshing their metadata.
pub(super) fn client_error(version: i16, error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if version < ABORTABLE => {
            ResponseError::InvalidTxnState
        }
        ResponseError::ConcurrentTransactions if version >= ADDS_PARTITIONS => error,
        ResponseError::ConcurrentTransactions
        | ResponseError::NetworkException
        | ResponseError::RequestTimedOut
        | ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::NotCoordinator => ResponseError::NotEnoughReplicas,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_protocol::records::BatchBuilder;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

    use super::super::text;
    use super::*;
    use crate::partition::{BatchKey, ProducerTable};

    fn batch(producer: i64) -> Bytes {
        let mut batch = BatchBuilder::new().producer(producer, 2, 0).transactional();
        batch.push(0, None, Some(b"value"), &[]);
        batch.build()
    }

    fn request(producers: &[i64]) -> ProduceRequest {
        let partitions = producers.iter().zip(0..).map(|(producer, index)| {
            PartitionProduceData::default()
                .with_index(index)
                .with_records(Some(batch(*producer)))
        });
        let topic = TopicProduceData::default()
            .with_name(TopicName(text("a")))
            .with_partition_data(partitions.collect());
        ProduceRequest::default()
            .with_transactional_id(Some(TransactionalId(text("t"))))
            .with_topic_data(vec![topic])
    }

    fn guard(is_open: bool) -> TransactionGuard {
        let mut producers = ProducerTable::default();
        if is_open {
            let header = BatchHeader::parse(&batch(7)).unwrap();
            producers.record_batch(&BatchKey::from_header(&header).unwrap(), 0);
            producers.open_transaction(7, 0);
        }
        producers.transaction_guard(7)
    }

    fn partition(index: i32) -> (TopicName, i32) {
        (TopicName(text("a")), index)
    }

    #[test]
    fn produce_asks_the_coordinator_to_verify_only_partitions_new_to_the_transaction() {
        let lost = Err(ResponseError::NotLeaderOrFollower);
        let (mut guards, question) = take_guards(&request(&[7, 7, 7]), |_, index, producer| {
            assert_eq!(producer, 7);
            [Ok(guard(true)), Ok(guard(false)), lost][index as usize]
        });
        let question = question.unwrap();
        assert_eq!(question.partitions, [partition(1)]);
        assert_eq!(question.producer, Producer { id: 7, epoch: 2 });
        assert_eq!(guards[&partition(2)], lost);
        let fenced = ResponseError::InvalidProducerEpoch;
        reject_unverified(&mut guards, question.partitions, fenced);
        assert_eq!(guards[&partition(0)], Ok(guard(true)));
        assert_eq!(guards[&partition(1)], Err(fenced));
    }

    #[test]
    fn the_broker_rejects_a_second_producer_id_in_one_transactional_request() {
        let (guards, question) = take_guards(&request(&[7, 8]), |_, _, _| Ok(guard(false)));
        assert_eq!(question.unwrap().partitions, [partition(0)]);
        let mixed = Err(ResponseError::InvalidProducerIdMapping);
        assert_eq!(guards[&partition(1)], mixed);
    }

    #[test]
    fn a_non_transactional_produce_request_does_not_look_up_transaction_state() {
        let plain = request(&[7]).with_transactional_id(None);
        let unused = |_: &TopicName, _, _| panic!("no guard is needed");
        assert_eq!(take_guards(&plain, unused), (Guards::new(), None));
    }

    #[test]
    fn older_produce_versions_get_the_older_equivalent_of_a_transaction_error_code() {
        let busy = ResponseError::ConcurrentTransactions;
        assert_eq!(client_error(11, busy), ResponseError::NotEnoughReplicas);
        assert_eq!(client_error(12, busy), busy);
        let late = ResponseError::TransactionAbortable;
        assert_eq!(client_error(10, late), ResponseError::InvalidTxnState);
        assert_eq!(client_error(11, late), late);
        let fenced = client_error(11, ResponseError::ProducerFenced);
        assert_eq!(fenced, ResponseError::InvalidProducerEpoch);
    }

    #[test]
    fn produce_versions_below_11_map_transaction_abortable_to_invalid_txn_state() {
        let code = |version| client_error(version, ResponseError::TransactionAbortable).code();
        assert_eq!((code(7), code(11)), (48, 120));
    }
}
