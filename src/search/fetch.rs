//! Reads records from the log as documents.

use std::collections::HashMap;

use bytes::Bytes;
use chronik_node::{AbortedTransaction, AbortedTransactions, GroupLog};
use chronik_protocol::records::{BatchHeader, Batches, Record, Records};
use serde_json::{Map, Value};

use super::highlight::Highlighter;
use super::index::indexed_record::{MESSAGE, parse_object};
use super::request::{DocumentsRequest, SourceInclusion};
use super::results::{Document, SearchError};

/// Maximum records of one request.
const MAX_RECORDS: usize = 10_000;
/// After this many bytes no further record is read, so that messages between nodes stay small. The
/// caller sends another request for the rest.
const MAX_BYTES: usize = 1 << 20;

/// Reads the records at `request.offsets` as search documents, in that order. Skips deleted records, records of aborted
/// transactions, and offsets at or after `end_offset`. Stops after about 1 MiB; the caller must then request the rest.
///
/// Fails on more than 10,000 offsets, a highlight pattern that does not compile, or an unreadable log.
pub fn fetch(
    log: &GroupLog,
    aborted_transactions: &AbortedTransactions,
    end_offset: i64,
    request: &DocumentsRequest,
) -> Result<Vec<Document>, SearchError> {
    if request.offsets.len() > MAX_RECORDS {
        let what = format!("a request can fetch at most {MAX_RECORDS} records");
        return Err(SearchError::TooMuch(what));
    }
    let highlighter = request
        .highlight
        .as_ref()
        .map(Highlighter::new)
        .transpose()?;
    let mut documents = Vec::with_capacity(request.offsets.len());
    // Keeps the records of the last batch, because adjacent records are often requested together.
    let mut batch = HashMap::new();
    let mut bytes = 0;
    for offset in &request.offsets {
        if bytes > MAX_BYTES {
            break;
        }
        if *offset < log.log_start() || *offset >= end_offset {
            continue;
        }
        if !batch.contains_key(offset) {
            batch = match log.read_batches(*offset, end_offset, 1) {
                Ok(batches) => open(batches, &aborted_transactions.between(*offset, offset + 1))?,
                // Retention deleted the record meanwhile.
                Err(_) if *offset < log.log_start() => continue,
                Err(error) => return Err(SearchError::Failed(format!("cannot read log: {error}"))),
            };
        }
        if let Some(record) = batch.get(offset) {
            let document = document(record, request.source, highlighter.as_ref());
            bytes += document.estimated_bytes();
            documents.push(document);
        }
    }
    Ok(documents)
}

/// The records of complete batches, without markers and without records of aborted transactions.
fn open(
    batches: Bytes,
    aborted: &[AbortedTransaction],
) -> Result<HashMap<i64, Record>, SearchError> {
    let failed = |error| SearchError::Failed(format!("cannot read a batch of the log: {error}"));
    let mut opened = HashMap::new();
    for batch in Batches::new(batches) {
        let batch = batch.map_err(failed)?;
        let header = BatchHeader::parse(&batch).map_err(failed)?;
        if header.is_control() || aborted.iter().any(|aborted| aborted.contains(&header)) {
            continue;
        }
        let records = Records::of(&batch).map_err(failed)?;
        let records = records.map_while(Result::ok);
        opened.extend(records.map(|record| (record.offset, record)));
    }
    Ok(opened)
}

fn document(
    record: &Record,
    wanted: SourceInclusion,
    highlighter: Option<&Highlighter>,
) -> Document {
    let is_read = wanted == SourceInclusion::Included || highlighter.is_some();
    let value = record.value.as_deref().filter(|_| is_read);
    let (value, written) = value.map_or((Value::Null, String::from("null")), source);
    let highlight = highlighter
        .map(|highlighter| highlighter.highlight(&value))
        .unwrap_or_default();
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let headers = record.headers.iter();
    Document {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.as_ref().map(text),
        headers: headers
            .map(|(name, value)| (text(name), value.as_ref().map(text)))
            .collect(),
        source: (wanted == SourceInclusion::Included).then_some(written),
        highlight,
    }
}

/// A record's value as a JSON object, and the JSON text of that object. If the producer sent an
/// object, its text is kept, because parsing would change its numbers and the order of its keys.
/// Invalid UTF-8 is replaced.
fn source(value: &[u8]) -> (Value, String) {
    if let Ok(text) = std::str::from_utf8(value)
        && let Some(object) = parse_object(text)
    {
        return (Value::Object(object), text.trim().to_owned());
    }
    let text = String::from_utf8_lossy(value).into_owned();
    let message = Map::from_iter([(MESSAGE.to_owned(), Value::String(text))]);
    let message = Value::Object(message);
    let written = message.to_string();
    (message, written)
}
