//! Random requests, lost responses, failed writes, timeouts and new coordinators.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// A new process starts with the same transactional id.
    Restart,
    /// The producer number (0 is the latest) adds a partition.
    Add(usize),
    End(usize, TransactionResult),
    /// The next write fails.
    Fail(Failure),
    /// Failed writes are repeated.
    Retry,
    Finish,
    Reload,
    Wait,
}

fn event() -> impl Strategy<Value = Event> {
    let result = prop_oneof![
        Just(TransactionResult::Commit),
        Just(TransactionResult::Abort)
    ];
    prop_oneof![
        2 => Just(Event::Restart),
        4 => (0_usize..3).prop_map(Event::Add),
        4 => (0_usize..3, result).prop_map(|(producer, result)| Event::End(producer, result)),
        1 => prop_oneof![Just(Failure::Lost), Just(Failure::Late)].prop_map(Event::Fail),
        2 => Just(Event::Retry),
        4 => Just(Event::Finish),
        1 => Just(Event::Reload),
        1 => Just(Event::Wait),
    ]
}

/// The producers that have received an id, the latest last, and what is known about them.
#[derive(Default)]
struct Model {
    sessions: Vec<Producer>,
    /// The result of each transaction, by the producer id and epoch of its marker.
    outcomes: BTreeMap<(i64, i16), TransactionResult>,
}

impl Model {
    fn producer(&self, age: usize) -> Option<usize> {
        self.sessions.len().checked_sub(age + 1)
    }

    fn finish(&mut self, bench: &mut Bench) {
        for pending in bench.table.take_pending_markers() {
            let marker = pending.marker;
            let producer = Producer {
                id: marker.producer_id,
                epoch: marker.producer_epoch,
            };
            self.decide(producer, marker.result);
            bench.complete(&pending);
        }
    }

    fn decide(&mut self, next: Producer, result: TransactionResult) {
        let before = self.outcomes.insert((next.id, next.epoch), result);
        assert!(before.is_none_or(|before| before == result), "two outcomes");
    }

    fn apply(&mut self, bench: &mut Bench, event: Event) {
        match event {
            Event::Restart => {
                if let Ok(producer) = bench.init(None) {
                    let last = self.sessions.last();
                    assert!(last.is_none_or(|last| producer.id > last.id
                        || (producer.id == last.id && producer.epoch > last.epoch)));
                    self.sessions.push(producer);
                }
            }
            Event::Add(age) => {
                if let Some(at) = self.producer(age) {
                    let added = bench.add(self.sessions[at], 0);
                    assert!(
                        age == 0 || added.is_err(),
                        "a fenced producer added a partition"
                    );
                }
            }
            Event::End(age, result) => {
                if let Some(at) = self.producer(age) {
                    let ended = bench.end(self.sessions[at], result);
                    assert!(
                        age == 0 || ended.is_err(),
                        "a fenced producer ended a transaction"
                    );
                    if let Ok(next) = ended {
                        self.decide(next, result);
                        self.sessions[at] = next;
                    }
                }
            }
            Event::Fail(failure) => bench.failure = Some(failure),
            Event::Retry => bench.retry(),
            Event::Finish => self.finish(bench),
            Event::Reload => bench.reload(),
            Event::Wait => {
                bench.advance(TIME_TO_ABORT);
                bench.end_writes(Ok(()));
            }
        }
    }
}

proptest! {
    #[test]
    fn only_the_newest_producer_of_a_transactional_id_can_commit_or_abort(events in prop::collection::vec(event(), 1..60)) {
        let mut bench = Bench::new();
        let mut model = Model::default();
        for event in events {
            model.apply(&mut bench, event);
            bench.effects.responses.clear();
        }
        // Whatever happened, a new producer can start.
        bench.failure = None;
        bench.retry();
        model.finish(&mut bench);
        let producer = bench.session();
        prop_assert!(bench.add(producer, 0).is_ok());
    }
}
