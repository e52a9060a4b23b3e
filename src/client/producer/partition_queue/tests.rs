//! The order of one partition's batches, without a broker.

use chronik_protocol::records::BatchHeader;
use proptest::prelude::*;

use super::*;

const LEADER: Leader = Leader {
    node: NodeId(1),
    epoch: 1,
};

fn queue() -> PartitionQueue {
    let mut queue = PartitionQueue::new_idempotent(ProducerIdentity { id: 7, epoch: 0 });
    assert!(queue.update_leader(LEADER, Instant::now()));
    queue
}

fn push(queue: &mut PartitionQueue) {
    let record = NewRecord {
        key: None,
        value: Some(b"v"),
        ..NewRecord::default()
    };
    queue.push(record, Instant::now(), 1 << 20).unwrap();
}

#[test]
fn at_most_five_batches_are_in_flight() {
    let mut queue = queue();
    for _ in 0..MAX_FLYING {
        push(&mut queue);
        assert!(queue.take_next_batch().is_some());
    }
    push(&mut queue);
    assert_eq!(queue.next_broker(), None);
    queue.remove_in_flight(0).unwrap();
    assert_eq!(queue.next_broker(), Some(LEADER.node));
}

#[test]
fn the_producer_stops_backing_off_from_a_leader_when_its_leader_epoch_increases() {
    let mut queue = queue();
    let now = Instant::now();
    queue.forget_leader(LEADER.node, Some(now + std::time::Duration::from_secs(1)));
    assert!(!queue.update_leader(LEADER, now));
    assert!(queue.update_leader(Leader { epoch: 2, ..LEADER }, now));
    assert!(queue.next_broker().is_none(), "there is nothing to send");
    push(&mut queue);
    assert_eq!(queue.next_broker(), Some(LEADER.node));
}

#[test]
fn the_producer_remembers_the_partition_leader_when_another_broker_fails() {
    let mut queue = queue();
    queue.forget_leader(NodeId(2), None);
    assert!(!queue.is_leader_unknown());
}

#[test]
fn the_producer_wraps_its_sequence_number_to_zero_after_i32_max() {
    let mut queue = queue();
    queue.next_sequence = i32::MAX;
    push(&mut queue);
    queue.seal();
    assert_eq!(queue.next_sequence, 0);
}

/// Checks a batch as a broker does: accepts a repeated sequence number or the next one.
#[derive(Default)]
struct Broker {
    due: i32,
    stored: u64,
}

impl Broker {
    fn takes(&mut self, batch: &SealedBatch) -> bool {
        let header = BatchHeader::parse(&batch.bytes).unwrap();
        if header.base_sequence == self.due {
            self.due += header.count;
            self.stored += header.count as u64;
            return true;
        }
        // A repeated batch.
        header.base_sequence < self.due
    }
}

proptest! {
    /// Whether requests or responses are lost, each record is stored once and in order.
    #[test]
    fn retries_neither_lose_nor_duplicate_records(fates in prop::collection::vec((0_u8..4, 1_usize..4), 1..200)) {
        let mut queue = queue();
        let mut broker = Broker::default();
        let mut pushed = 0;
        let mut fates = fates.into_iter();
        let mut flights: VecDeque<(u64, bool)> = VecDeque::new();
        loop {
            let fate = fates.next();
            let quiet = fate.is_none();
            let (fate, records) = fate.unwrap_or((0, 0));
            for _ in 0..records {
                push(&mut queue);
                pushed += 1;
            }
            while let Some(batch) = queue.take_next_batch() {
                let arrives = quiet || fate != 1;
                let stored = arrives && broker.takes(batch);
                // Fate 2 loses the response.
                flights.push_back((batch.first, stored && (quiet || fate != 2)));
            }
            let landing = if fate == 3 { 1 } else { flights.len() };
            for (first, acked) in flights.drain(..landing.min(flights.len())) {
                let batch = queue.remove_in_flight(first).unwrap();
                if !acked {
                    queue.requeue(batch);
                }
            }
            if quiet && !queue.is_busy() {
                break;
            }
        }
        prop_assert_eq!(broker.stored, pushed);
        prop_assert_eq!(queue.next_record, pushed);
    }
}
