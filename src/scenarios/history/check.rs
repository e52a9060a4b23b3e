//! Validates events before they are added to a history.
//!
//! Histories are also read from files, which may be damaged or edited. With valid events, no
//! integer in the checker can overflow, and the checker's memory use is proportional to the file
//! size.

use super::{
    Event, History, Micros, ProduceAttempt, ProduceOutcome, Read, ReadAnswer, Records, ReplicaRead,
    TopicPartition, Transaction, ValueRange,
};

/// Maximum number of values in a batch. A larger number means that the history file is damaged,
/// because scenarios send batches of at most 256 KiB, which hold fewer values.
const MAX_BATCH: u32 = 1 << 20;
/// Maximum number of values sent and records read in one history, in total. The checker keeps all
/// of them in memory.
const MAX_RECORDS: u64 = 32_000_000;
/// No real log has an offset this high.
const MAX_OFFSET: i64 = 1 << 48;
/// Maximum number of partitions of a topic. A history with a larger topic is rejected as invalid.
const MAX_PARTITIONS: usize = 100_000;

/// Why an event is not valid in a history.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    #[error("topic {0} has no partition {1} in this history")]
    NoPartition(u32, u32),
    #[error("fault {0} has not begun")]
    NoFault(u32),
    #[error("fault {0} begins twice")]
    SameFault(u32),
    #[error("answered at {answered}, before it was sent at {sent}")]
    Backwards { sent: Micros, answered: Micros },
    #[error("{count} {what}; the valid range is {least} to {most}")]
    Count {
        what: &'static str,
        count: u64,
        least: u64,
        most: u64,
    },
    #[error("error code {0} is an ack, but the attempt is not recorded as one")]
    AckAsFailure(i16),
    #[error("{offset} is not a valid offset")]
    Offset { offset: i64 },
    #[error("leader epochs are not sorted by offset at offset {offset}")]
    Epochs {
        /// The first offset that is out of order.
        offset: i64,
    },
    #[error("{count} values from number {first} on exceed the largest number")]
    Values { first: u64, count: u32 },
    #[error("more than {MAX_RECORDS} values and records in one history")]
    TooMany,
    #[error("an event follows the end of the scenario")]
    Over,
}

/// Checks that `event` may be appended to `history`. Fails if the history has ended, or its events would cover more
/// than `MAX_RECORDS` Kafka records. Also fails on impossible data, such as an unknown partition or a response that
/// precedes its request.
pub(super) fn check(history: &History, event: &Event) -> Result<(), EventError> {
    if history.end.is_some() {
        return Err(EventError::Over);
    }
    if history.records.saturating_add(records_in(event)) > MAX_RECORDS {
        return Err(EventError::TooMany);
    }
    check_contents(history, event)
}

fn check_contents(history: &History, event: &Event) -> Result<(), EventError> {
    let partition = |partition| check_partition(history, partition);
    match event {
        Event::Topic(topic) => {
            let partitions = topic.partitions.len() as u64;
            count("partitions", partitions, 1, MAX_PARTITIONS as u64)
        }
        Event::TopicDeleted(deleted) => partition(TopicPartition(deleted.topic, 0)),
        Event::Produce(attempt) => {
            partition(attempt.partition)?;
            check_attempt(attempt)
        }
        Event::Read(read) => {
            partition(read.partition)?;
            check_read(read)
        }
        Event::Replica(replica) => {
            partition(replica.partition)?;
            check_replica(replica)
        }
        Event::Search(search) => {
            partition(search.partition)?;
            in_time(search.sent, search.answered)?;
            search.goal.map_or(Ok(()), offset)?;
            records(&search.hits)
        }
        Event::Transaction(transaction) => {
            partition(transaction.input)?;
            check_transaction(transaction)
        }
        Event::StableRead(read) => {
            partition(read.partition)?;
            in_time(read.sent, read.answered)?;
            read.goal.map_or(Ok(()), offset)?;
            watermarks(read.high_watermark.unwrap_or(0), read.last_stable_lag)?;
            records(&read.records)
        }
        Event::Commit(commit) => {
            partition(commit.partition)?;
            in_time(commit.sent, commit.answered)?;
            offset(commit.offset)
        }
        Event::Committed(committed) => {
            partition(committed.partition)?;
            in_time(committed.sent, committed.answered)?;
            committed.offset.map_or(Ok(()), offset)
        }
        Event::LogEnd(end) => {
            partition(end.partition).and(watermarks(end.end, end.last_stable_lag))
        }
        Event::ListedEnd(end) => partition(end.partition)
            .and(offset(end.end))
            .and(watermarks(end.end, end.last_stable_lag)),
        Event::FaultBegan(_) | Event::FaultProven(_) | Event::FaultEnded(_) => {
            check_fault(history, event)
        }
        Event::ClientSpan(span) => partition(span.partition).and(in_time(span.began, span.ended)),
        Event::GapException(exception) => {
            exception
                .only
                .iter()
                .flatten()
                .try_for_each(|client| partition(client.1))?;
            in_time(exception.began, exception.ended)
        }
        _ => Ok(()),
    }
}

fn check_read(read: &Read) -> Result<(), EventError> {
    in_time(read.sent, read.answered)?;
    offset(read.offset)?;
    match &read.answer {
        ReadAnswer::Records {
            high_watermark,
            log_start,
            last_stable_lag,
            records: read,
        } => watermarks(*high_watermark, Some(*last_stable_lag))
            .and(reported_offset(*log_start))
            .and(records(read)),
        ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => Ok(()),
    }
}

fn check_attempt(attempt: &ProduceAttempt) -> Result<(), EventError> {
    // The checker would not look for the records of such an ack.
    if let Some(code @ (0 | ProduceOutcome::DUPLICATE)) = attempt.code() {
        return Err(EventError::AckAsFailure(code));
    }
    in_time(attempt.sent, attempt.answered)?;
    let values = u64::from(attempt.values.1);
    count("values", values, 1, u64::from(MAX_BATCH))?;
    numbers(attempt.values)?;
    attempt.acked_offset().map_or(Ok(()), offset)
}

fn check_replica(replica: &ReplicaRead) -> Result<(), EventError> {
    in_time(replica.began, replica.ended)?;
    let bounds = [replica.log_start, replica.end, replica.goal];
    bounds.into_iter().try_for_each(offset)?;
    records(&replica.records)
}

fn check_transaction(transaction: &Transaction) -> Result<(), EventError> {
    let answered = transaction.answered.unwrap_or(transaction.sent);
    in_time(transaction.sent, answered)?;
    offset(transaction.from)?;
    offset(transaction.end)?;
    transaction.values.iter().copied().try_for_each(numbers)
}

/// Returns how many Kafka records a history event covers, such as those produced, fetched or found by a search.
pub(super) fn records_in(event: &Event) -> u64 {
    match event {
        Event::Produce(attempt) => u64::from(attempt.values.1),
        Event::Replica(replica) => replica.records.count(),
        Event::Search(search) => search.hits.count(),
        Event::StableRead(read) => read.records.count(),
        Event::Transaction(transaction) => transaction
            .values
            .iter()
            .map(|range| u64::from(range.1))
            .sum(),
        Event::Read(read) => match &read.answer {
            ReadAnswer::Records { records, .. } => records.count(),
            ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => 0,
        },
        _ => 0,
    }
}

fn records(records: &Records) -> Result<(), EventError> {
    for values in &records.values {
        offset(values.0)?;
        count("values", u64::from(values.2), 1, MAX_RECORDS)?;
        numbers(values.range())?;
    }
    for unexpected in &records.unexpected {
        offset(unexpected.offset)?;
    }
    for pair in records.epochs.windows(2) {
        if pair[0].0 >= pair[1].0 {
            return Err(EventError::Epochs { offset: pair[1].0 });
        }
    }
    Ok(())
}

fn check_partition(history: &History, named: TopicPartition) -> Result<(), EventError> {
    let topic = history.topics.get(named.0 as usize);
    match topic {
        Some(topic) if (named.1 as usize) < topic.partitions.len() => Ok(()),
        _ => Err(EventError::NoPartition(named.0, named.1)),
    }
}

/// A fault must begin once, before its proof and its end.
fn check_fault(history: &History, event: &Event) -> Result<(), EventError> {
    let (fault, begins) = match event {
        Event::FaultBegan(began) => (began.fault, true),
        Event::FaultProven(proven) => (proven.fault, false),
        Event::FaultEnded(ended) => (ended.fault, false),
        _ => return Ok(()),
    };
    let begun = history
        .faults
        .iter()
        .any(|recorded| recorded.began.fault == fault);
    match (begins, begun) {
        (true, true) => Err(EventError::SameFault(fault.0)),
        (false, false) => Err(EventError::NoFault(fault.0)),
        _ => Ok(()),
    }
}

fn in_time(sent: Micros, answered: Micros) -> Result<(), EventError> {
    if sent <= answered {
        return Ok(());
    }
    Err(EventError::Backwards { sent, answered })
}

fn numbers(ValueRange(first, count): ValueRange) -> Result<(), EventError> {
    let first = first.0;
    let end = first.checked_add(u64::from(count));
    end.map(|_| ()).ok_or(EventError::Values { first, count })
}

fn offset(offset: i64) -> Result<(), EventError> {
    if (0..MAX_OFFSET).contains(&offset) {
        return Ok(());
    }
    Err(EventError::Offset { offset })
}

/// An offset in the header of a fetch response, where -1 stands for "unknown".
fn reported_offset(reported: i64) -> Result<(), EventError> {
    match reported {
        -1 => Ok(()),
        _ => offset(reported),
    }
}

fn watermarks(high_watermark: i64, last_stable_lag: Option<i64>) -> Result<(), EventError> {
    reported_offset(high_watermark)?;
    reported_offset(high_watermark.saturating_sub(last_stable_lag.unwrap_or(0)))
}

fn count(what: &'static str, count: u64, least: u64, most: u64) -> Result<(), EventError> {
    if (least..=most).contains(&count) {
        return Ok(());
    }
    Err(EventError::Count {
        what,
        count,
        least,
        most,
    })
}
