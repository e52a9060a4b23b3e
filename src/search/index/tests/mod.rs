//! Tests of real indexes over real logs, in temporary directories.

mod counts;
mod levels;
mod odd;
mod queries;
mod ranking;

use std::path::PathBuf;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_model::{SyncMode, TopicId};
use chronik_node::{LogEntry, LogKind, LogPosition, Payload, Storage, StorageOptions};
use chronik_protocol::records::{BatchBuilder, Header};
use serde_json::Value;

use super::*;
use crate::collect::{SearchScope, search_splits};
use crate::fetch::fetch;
use crate::request::{
    DocumentsRequest, Field, Operator, Query, Scalar, SearchQuery, SourceInclusion,
};
use crate::results::{Document, PartitionHits, SearchError};

const OPTIONS: StorageOptions = StorageOptions {
    sync: SyncMode::Os,
    wal_bytes: 4 << 20,
    segment_bytes: 1 << 20,
    voter_check: None,
};

struct Fixture {
    directory: tempfile::TempDir,
    log: GroupLog,
    index: PartitionIndex,
    term: u64,
}

fn group() -> GroupId {
    GroupId::partition(TopicId(uuid::Uuid::from_u128(7)), 3)
}

fn index(group: GroupId, log: &GroupLog, home: PathBuf) -> PartitionIndex {
    PartitionIndex::new(group, log.clone(), AbortedTransactions::default(), home)
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir_in("/dev/shm");
        let directory = directory.unwrap_or_else(|_| tempfile::tempdir().unwrap());
        let (storage, _) = Storage::open(directory.path(), OPTIONS).unwrap();
        let log = storage.open_log(group(), LogKind::Records).unwrap();
        Self {
            index: index(group(), &log, home(&directory)),
            directory,
            log,
            term: 1,
        }
    }

    /// Creates a log of records with these values, and indexes them.
    fn of(values: &[&str]) -> Self {
        let mut fixture = Self::new();
        fixture.push(values);
        fixture.settle();
        fixture
    }

    fn home(&self) -> PathBuf {
        home(&self.directory)
    }

    /// Reopens the index as after a restart of the node, which keeps only the files on disk.
    fn restart(&mut self) {
        self.index = index(group(), &self.log, self.home());
    }

    fn push(&mut self, values: &[&str]) {
        let mut batch = BatchBuilder::new();
        for value in values {
            batch.push(1000, None, Some(value.as_bytes()), &[]);
        }
        self.append(batch.build());
    }

    /// Adds small documents in batches of 1000: `n` is the offset, `word` is one of ten words.
    fn push_many(&mut self, count: i64) {
        let first = self.log.log_end();
        for from in (first..first + count).step_by(100) {
            let mut batch = BatchBuilder::new();
            for n in from..(from + 100).min(first + count) {
                let value = format!(r#"{{"n":{n},"word":"w{}"}}"#, n % 10);
                batch.push(n, Some(b"k"), Some(value.as_bytes()), &[]);
            }
            self.append(batch.build());
        }
    }

    fn push_record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Header]) {
        let mut batch = BatchBuilder::new();
        batch.push(1000, key, value, headers);
        self.append(batch.build());
    }

    fn append(&mut self, batch: Bytes) {
        let last = self.log.state().last;
        let index = last.map_or(0, |last| last.index + 1);
        let term = self.term;
        let entry = LogEntry {
            at: LogPosition { term, index },
            payload: Payload::Data(batch),
        };
        let (done, stored) = mpsc::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.log.append(vec![entry], done).unwrap();
        stored.recv().unwrap().unwrap();
    }

    fn below(&self) -> i64 {
        self.log.log_end()
    }

    /// Indexes and merges until there is nothing left to do.
    fn settle(&self) {
        self.settle_below(self.below());
    }

    fn settle_below(&self, below: i64) {
        let mut turn = self.index.blocking_lock();
        while self.index.index_next_chunk(&mut turn, below).unwrap() {}
        while self.index.merge_splits().unwrap() {}
    }

    fn ask(&self, question: &SearchQuery) -> Result<PartitionHits, SearchError> {
        self.ask_until(question, Instant::now() + Duration::from_mins(1))
    }

    fn ask_until(
        &self,
        question: &SearchQuery,
        until: Instant,
    ) -> Result<PartitionHits, SearchError> {
        let splits = self.index.splits();
        let place = SearchScope {
            splits: &splits,
            partition: group().partition,
            log_start: self.log.log_start(),
        };
        search_splits(&place, question, until)
    }

    /// The offsets of the hits, sorted.
    fn find(&self, query: Query) -> Vec<i64> {
        let found = self.ask(&question(query)).unwrap();
        let mut offsets: Vec<i64> = found.hits.iter().map(|hit| hit.offset).collect();
        offsets.sort_unstable();
        assert_eq!(
            found.total,
            offsets.len() as u64,
            "what is found is counted"
        );
        offsets
    }

    fn refuses(&self, query: Query) -> SearchError {
        match self.ask(&question(query)) {
            Err(error) => error,
            Ok(found) => panic!("found {}", found.total),
        }
    }

    fn count(&self, query: Query) -> u64 {
        let question = SearchQuery {
            top: 0,
            ..question(query)
        };
        self.ask(&question).unwrap().total
    }

    fn read(&self, offsets: &[i64]) -> Vec<Document> {
        self.read_of(offsets, SourceInclusion::Included)
    }

    fn read_of(&self, offsets: &[i64], source: SourceInclusion) -> Vec<Document> {
        let wanted = DocumentsRequest {
            offsets: offsets.to_vec(),
            highlight: None,
            source,
        };
        fetch(&self.log, &self.index.aborted, self.below(), &wanted).unwrap()
    }
}

fn home(directory: &tempfile::TempDir) -> PathBuf {
    directory.path().join("search").join("topic").join("3")
}

fn question(query: Query) -> SearchQuery {
    SearchQuery {
        query,
        top: 1000,
        sort: Vec::new(),
        count_to: u64::MAX,
        aggregations: None,
    }
}

fn path(path: &str) -> Field {
    Field::Path(path.to_owned())
}

fn whole(path: &str) -> Field {
    Field::Keyword(path.to_owned())
}

fn any_of(field: Field, text: &str) -> Query {
    Query::Match {
        field,
        text: text.to_owned(),
        words: Operator::Any,
    }
}

fn every_of(field: Field, text: &str) -> Query {
    Query::Match {
        field,
        text: text.to_owned(),
        words: Operator::Every,
    }
}

fn term(field: Field, value: impl Into<Scalar>) -> Query {
    Query::Terms {
        field,
        values: vec![value.into()],
    }
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<i64> for Scalar {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}
