//! Tests of the transaction coordinator: the rules of one id, failed writes, markers, timeouts,
//! reloading from the log, and the APIs over a log in memory.

mod apis;
mod random;
mod rules;

use std::time::Duration;

use chronik_model::Settings;
use chronik_model::defaults::TRANSACTION_ABORT_DELAY;
use chronik_protocol::records::TransactionResult;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::limits;
use super::records::{NO_PRODUCER_ID, ProtocolVersion, TransactionState};
use super::table::{Effects, PendingMarkers, TransactionTable};
use super::transaction::{Ending, Initialization, Producer, TransactionResponse};
use crate::coordinator::records::LogRecord;
use crate::coordinator::{EventTime, LogWrite, LoggedRecord, ReplayMode, RequestId, StateMachine};

const TIMEOUT_MS: i32 = 60_000;
/// The coordinator aborts a transaction that has been open for this long.
const TIME_TO_ABORT: Duration =
    Duration::from_millis(TIMEOUT_MS as u64).saturating_add(TRANSACTION_ABORT_DELAY);

/// A table with its log. Writes are stored at once, unless a test stores them itself.
struct Bench {
    table: TransactionTable,
    effects: Effects,
    log: Vec<LogRecord>,
    last_request: u64,
    next_id: i64,
    /// What happens to the next request's write.
    failure: Option<Failure>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// The record is not stored.
    Lost,
    /// The append reports an error, but the record is stored.
    Late,
}

impl Bench {
    fn new() -> Self {
        let now = EventTime {
            at: Instant::now(),
            wall_ms: 1_000_000,
        };
        Self {
            table: TransactionTable::new(&Settings::default()),
            effects: Effects::new(now),
            log: Vec::new(),
            last_request: 0,
            next_id: 0,
            failure: None,
        }
    }

    /// Runs a request. Returns its response if it needs no write.
    fn ask(
        &mut self,
        request: impl FnOnce(&mut TransactionTable, RequestId, &mut Effects),
    ) -> Option<TransactionResponse> {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        request(&mut self.table, id, &mut self.effects);
        self.response(id)
    }

    fn response(&mut self, id: RequestId) -> Option<TransactionResponse> {
        let responses = &mut self.effects.responses;
        let at = responses.iter().position(|(request, _)| *request == id)?;
        Some(responses.remove(at).1)
    }

    /// Ends all writes with this result. After an error, they are repeated after [`limits::RETRY`].
    fn end_writes(&mut self, result: Result<(), ResponseError>) {
        while !self.effects.writes.is_empty() {
            let write = self.effects.writes.remove(0);
            let result = result.map(|()| self.log.len() as i64);
            if result.is_ok() {
                self.log.extend(write.records().iter().cloned());
            }
            self.table.written(write, result, &mut self.effects);
        }
    }

    /// Ends the only write with an error.
    fn fail(&mut self, failure: Failure) {
        let record = self.effects.writes[0].records()[0].clone();
        self.end_writes(Err(ResponseError::CoordinatorNotAvailable));
        if failure == Failure::Late {
            self.log.push(record);
            self.replay(self.log.len() - 1, ReplayMode::CatchUp);
        }
    }

    /// Runs a request and stores what it writes.
    fn run(
        &mut self,
        request: impl FnOnce(&mut TransactionTable, RequestId, &mut Effects),
    ) -> TransactionResponse {
        if let Some(response) = self.ask(request) {
            return response;
        }
        match self.failure.take() {
            Some(failure) => self.fail(failure),
            None => self.end_writes(Ok(())),
        }
        let id = RequestId(self.last_request);
        self.response(id).expect("each request has a response")
    }

    fn initialization(&mut self, known: Option<Producer>) -> Initialization {
        self.next_id += 1;
        Initialization {
            timeout_ms: TIMEOUT_MS,
            known,
            new_id: self.next_id,
        }
    }

    fn init(&mut self, known: Option<Producer>) -> TransactionResponse {
        let init = self.initialization(known);
        self.run(|table, request, effects| table.init_producer_id("t", &init, request, effects))
    }

    /// Starts a session, after aborting the transaction of the last one.
    fn session(&mut self) -> Producer {
        match self.init(None) {
            Err(ResponseError::ConcurrentTransactions) => {
                self.finish();
                self.init(None).unwrap()
            }
            response => response.unwrap(),
        }
    }

    fn add(&mut self, producer: Producer, partition: i32) -> TransactionResponse {
        let partitions = [("a".to_owned(), partition)].into();
        self.run(|table, request, effects| {
            let now_ms = effects.now.wall_ms;
            table.change("t", request, effects, |transaction| {
                transaction.add_partitions(producer, &partitions, now_ms)
            });
        })
    }

    fn ending(&mut self, producer: Producer, result: TransactionResult) -> Ending {
        self.next_id += 1;
        Ending {
            producer,
            result,
            protocol: ProtocolVersion::NewEpochs,
            new_id: self.next_id,
        }
    }

    fn end(&mut self, producer: Producer, result: TransactionResult) -> TransactionResponse {
        let ending = self.ending(producer, result);
        self.run(|table, request, effects| table.end("t", &ending, request, effects))
    }

    /// Like [`Self::end`], as a producer that keeps its epoch.
    fn end_classic(
        &mut self,
        producer: Producer,
        result: TransactionResult,
    ) -> TransactionResponse {
        let ending = Ending {
            protocol: ProtocolVersion::Classic,
            new_id: NO_PRODUCER_ID,
            ..self.ending(producer, result)
        };
        self.run(|table, request, effects| table.end("t", &ending, request, effects))
    }

    /// Completes the transactions whose markers have to be written. Returns the markers.
    fn finish(&mut self) -> Vec<PendingMarkers> {
        let unsent = self.table.take_pending_markers();
        for pending in &unsent {
            self.complete(pending);
        }
        unsent
    }

    /// Repeats the call until it succeeds, as the marker task does.
    fn complete(&mut self, pending: &PendingMarkers) {
        while self
            .run(|table, request, effects| table.complete(pending, request, effects))
            .is_err()
        {
            self.retry();
        }
    }

    /// Repeats the writes that have failed, and stores them.
    fn retry(&mut self) {
        self.advance(limits::RETRY);
        self.end_writes(Ok(()));
    }

    fn advance(&mut self, by: Duration) {
        self.effects.now.at += by;
        self.effects.now.wall_ms += by.as_millis() as i64;
        self.table.expire(&mut self.effects);
    }

    /// Replaces the table with one that reads the log from its start.
    fn reload(&mut self) {
        self.table = TransactionTable::new(&Settings::default());
        self.effects = Effects::new(self.effects.now);
        for offset in 0..self.log.len() {
            self.replay(offset, ReplayMode::Load);
        }
        self.table.loaded(7, self.effects.now);
    }

    fn replay(&mut self, offset: usize, mode: ReplayMode) {
        let record = LoggedRecord {
            offset: offset as i64,
            key: &self.log[offset].key,
            value: self.log[offset].value.as_ref(),
            transaction: None,
        };
        let replayed = self.table.replay(record, mode, self.effects.now);
        replayed.unwrap();
    }

    fn state(&self) -> Option<TransactionState> {
        Some(self.table.get("t")?.stored.state)
    }
}
