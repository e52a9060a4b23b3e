//! The JSON form of a record, which `consume` prints, and which `produce` and seed files read.
//!
//! Bytes that are not UTF-8 are also in a field with the suffix `_base64`, which wins when both are read.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use chronik_protocol::records::{Header, Record};
use indexmap::IndexMap;
use serde::Deserialize;
use serde::de::Error;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::partitioner;
use super::producer::NewRecord;

/// Converts a record to an object with `partition`, `offset`, `timestamp`, `key`, `value` and `headers`.
pub fn to_json(partition: u32, record: &Record) -> Value {
    let mut object = key_and_value(record.key.as_deref(), record.value.as_deref());
    object["partition"] = partition.into();
    object["offset"] = record.offset.into();
    object["timestamp"] = record.timestamp.into();
    object["headers"] = record
        .headers
        .iter()
        .map(|(key, value)| key_and_value(Some(key), value.as_deref()))
        .collect();
    object
}

/// Like [`to_json`] for a record that was decoded with its schemas. The `_base64` fields have the original bytes.
pub fn decoded_to_json(partition: u32, decoded: &Record, original: &Record) -> Value {
    let mut object = to_json(partition, decoded);
    for (name, shown, bytes) in [
        ("key_base64", &decoded.key, &original.key),
        ("value_base64", &decoded.value, &original.value),
    ] {
        if shown != bytes {
            object[name] = bytes
                .as_ref()
                .map(|bytes| BASE64_STANDARD.encode(bytes))
                .into();
        }
    }
    object
}

fn key_and_value(key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
    let mut object = json!({});
    for (name, bytes) in [("key", key), ("value", value)] {
        object[name] = bytes.map(String::from_utf8_lossy).into();
        if let Some(binary) = bytes.filter(|bytes| str::from_utf8(bytes).is_err()) {
            object[format!("{name}_base64")] = BASE64_STANDARD.encode(binary).into();
        }
    }
    object
}

/// A record from a line of input.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InputRecord {
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    /// Unix time in ms; `None` for the time of sending.
    pub timestamp: Option<i64>,
    pub partition: Option<u32>,
    /// Whether `consume` has printed the record, from a topic that may have more partitions.
    pub is_copy: bool,
}

/// A record, or one of its headers.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonFields<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "even_if_null")]
    value: Option<&'a RawValue>,
    key_base64: Option<String>,
    value_base64: Option<String>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    timestamp: Option<i64>,
    partition: Option<u32>,
    offset: Option<i64>,
}

fn even_if_null<'a, D: serde::Deserializer<'a>>(
    input: D,
) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(input).map(Some)
}

impl InputRecord {
    /// Parses a record from a JSON object such as `{"key": "k1", "value": "v1"}`. If the record's key or value is a
    /// number, boolean, array or object, its JSON text is used as the bytes. Fails on invalid JSON or base64, an
    /// unknown field, a missing value, or a timestamp below -1.
    pub fn from_json(line: &[u8]) -> serde_json::Result<Self> {
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err(Error::custom(
                r#"expected an object such as {"key": "k1", "value": "v1"}"#,
            ));
        }
        let fields: JsonFields<'_> = serde_json::from_slice(line)?;
        if fields.value.is_none() && fields.value_base64.is_none() {
            return Err(Error::custom(
                r#"the value is missing; a tombstone has "value": null"#,
            ));
        }
        if fields.timestamp.is_some_and(|ms| ms < -1) {
            return Err(Error::custom("the timestamp is negative"));
        }
        Ok(Self {
            key: bytes(fields.key, fields.key_base64)?,
            value: bytes(fields.value, fields.value_base64)?,
            headers: headers(fields.headers.map_or("[]", RawValue::get))?,
            timestamp: fields.timestamp,
            partition: fields.partition,
            is_copy: fields.offset.is_some(),
        })
    }

    /// Chooses this record's partition: the one that the record names, or else one by the hash of its key, or else
    /// round-robin by `record_index`.
    ///
    /// The result is out of range if the record names a partition that does not exist. Only records copied from the
    /// output of `consume` fall back to the key or round-robin then, because their source topic may have had more
    /// partitions.
    pub fn choose_partition(&self, record_index: u64, partition_count: u32) -> u32 {
        match (self.partition, &self.key) {
            (Some(partition), _) if partition < partition_count || !self.is_copy => partition,
            (_, Some(key)) => partitioner::partition_for_key(key, partition_count),
            (_, None) => (record_index % u64::from(partition_count)) as u32,
        }
    }

    /// Borrows the record for a producer.
    pub fn as_new(&self) -> NewRecord<'_> {
        NewRecord {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &self.headers,
            timestamp: self.timestamp,
        }
    }
}

fn bytes(json: Option<&RawValue>, base64: Option<String>) -> serde_json::Result<Option<Bytes>> {
    Ok(Some(match (base64, json.map_or("null", RawValue::get)) {
        (Some(text), _) => BASE64_STANDARD
            .decode(text)
            .map_err(|error| Error::custom(format!("invalid base64: {error}")))?
            .into(),
        (None, "null") => return Ok(None),
        (None, text) if text.starts_with('"') => serde_json::from_str::<String>(text)?.into(),
        (None, text) => text.to_owned().into(),
    }))
}

/// Reads `{"a": "b"}` or `[{"key": "a", "value": "b"}]`.
fn headers(json: &str) -> serde_json::Result<Vec<Header>> {
    if json.starts_with('{') {
        let all: IndexMap<String, &RawValue> = serde_json::from_str(json)?;
        return all
            .into_iter()
            .map(|(key, value)| Ok((key.into(), bytes(Some(value), None)?)))
            .collect();
    }
    let all: Vec<JsonFields<'_>> = serde_json::from_str(json)?;
    all.into_iter()
        .map(|header| {
            let key = bytes(header.key, header.key_base64)?
                .ok_or_else(|| Error::custom("a header has no key"))?;
            Ok((key, bytes(header.value, header.value_base64)?))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_null_fields_survive_printing_and_parsing() {
        let binary = Bytes::from_static(b"\xff\0");
        let record = Record {
            offset: 1,
            timestamp: 7,
            key: Some(binary.clone()),
            value: None,
            headers: vec![(binary.clone(), None), ("a".into(), Some(binary))],
        };
        let read = InputRecord::from_json(to_json(2, &record).to_string().as_bytes()).unwrap();
        assert_eq!([3, 1].map(|count| read.choose_partition(0, count)), [2, 0]);
        assert_eq!(
            (read.key, read.value, read.headers, read.timestamp),
            (record.key, None, record.headers, Some(7))
        );
    }

    #[test]
    fn a_json_value_keeps_its_text() {
        let read =
            InputRecord::from_json(br#"{"value": {"b": 1.0, "a": 2}, "headers": {"h": "v"}}"#)
                .unwrap();
        assert_eq!(read.value.unwrap(), r#"{"b": 1.0, "a": 2}"#);
        assert_eq!(read.headers, [("h".into(), Some("v".into()))]);
    }

    #[test]
    fn a_line_without_a_valid_value_is_rejected() {
        for line in [
            "[]",
            r#"{"key": "k"}"#,
            r#"{"id": 1}"#,
            r#"{"value_base64": "?"}"#,
        ] {
            assert!(InputRecord::from_json(line.as_bytes()).is_err(), "{line}");
        }
    }
}
