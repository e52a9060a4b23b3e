//! Decodes and filters records, and converts them to the rows of the page's table.

use std::time::Duration;

use chronik_client::json_record::to_json;
use chronik_protocol::records::Record;
use chronik_registry::client::{Decoder, RegistryClient};
use chronik_registry::schema::split_id;
use regex::bytes::{Regex, RegexBuilder};
use serde::Serialize;
use serde_json::Value;
use tokio::time::timeout;

use super::{BrowseError, Result};

/// A row has this many bytes of a record, so that large ones do not freeze the browser.
const MAX_SHOWN_BYTES: usize = 64 << 10;
const MAX_SHOWN_HEADERS: usize = 100;
const MAX_FILTER_BYTES: usize = 4000;
const SCHEMAS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
pub(super) struct Row {
    /// The fields of `consume --format json`.
    #[serde(flatten)]
    fields: Value,
    /// The id of the schema with which the key was decoded.
    key_schema: Option<i32>,
    value_schema: Option<i32>,
    /// The bytes of key, value and headers before decoding.
    size: usize,
    /// Whether `fields` lacks a part of the record.
    cut: bool,
    #[serde(skip)]
    pub shown_bytes: usize,
    #[serde(skip)]
    pub offset: i64,
    #[serde(skip)]
    pub timestamp: i64,
}

pub(super) struct RowFilter {
    /// `None` matches every record.
    text: Option<Regex>,
    decoder: Decoder,
    /// Whether the registry has failed, so that records may be shown and filtered as bytes.
    pub lacks_schemas: bool,
}

/// The page formats JSON, so text that is copied from it may be stored without spaces, or with escaped letters.
fn pattern_of(text: &str) -> String {
    let letters = text.chars().map(|letter| match letter {
        '\u{80}'..='\u{ffff}' => format!(r"(?:{letter}|\\u{:04x})", u32::from(letter)),
        _ => regex::escape(&letter.to_string()),
    });
    letters.collect::<String>().replace("\": ", "\": ?")
}

impl RowFilter {
    /// Matches the records that have `text` in the key, the value or a header, ignoring case. Fails if it is too long.
    pub(crate) fn new(text: &str, registry: Option<RegistryClient>) -> Result<Self> {
        if text.len() > MAX_FILTER_BYTES {
            return Err(BrowseError::LongFilter);
        }
        let pattern = || {
            RegexBuilder::new(&pattern_of(text))
                .case_insensitive(true)
                .build()
        };
        let pattern = (!text.is_empty()).then(pattern).transpose();
        Ok(Self {
            text: pattern.map_err(|_| BrowseError::LongFilter)?,
            decoder: Decoder::new(registry),
            lacks_schemas: false,
        })
    }

    pub(crate) async fn load_schemas(&mut self, records: &[Record]) {
        let loaded = timeout(SCHEMAS_TIMEOUT, self.decoder.prepare(records)).await;
        self.lacks_schemas |= !matches!(loaded, Ok(Ok(())));
    }

    /// `None` if the record does not match.
    pub(crate) fn row(&self, partition: u32, record: &Record) -> Option<Row> {
        let decoded = self.decoder.decode(record);
        if let Some(text) = &self.text
            && !decoded.parts().any(|bytes| text.is_match(bytes))
        {
            return None;
        }
        let shown = shortened(decoded.clone());
        Some(Row {
            fields: to_json(partition, &shown),
            key_schema: schema_id(record.key.as_deref(), decoded.key.as_deref()),
            value_schema: schema_id(record.value.as_deref(), decoded.value.as_deref()),
            size: record.size(),
            cut: shown != decoded,
            shown_bytes: shown.size(),
            offset: record.offset,
            timestamp: record.timestamp,
        })
    }
}

fn schema_id(stored: Option<&[u8]>, decoded: Option<&[u8]>) -> Option<i32> {
    let (id, _) = split_id(stored?)?;
    (stored != decoded).then_some(id)
}

fn shortened(mut record: Record) -> Record {
    let mut left = MAX_SHOWN_BYTES;
    record.headers.truncate(MAX_SHOWN_HEADERS);
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|(key, value)| std::iter::once(key).chain(value));
    for bytes in record
        .key
        .iter_mut()
        .chain(headers)
        .chain(&mut record.value)
    {
        bytes.truncate(str::from_utf8(bytes).map_or(left, |text| text.floor_char_boundary(left)));
        left -= bytes.len();
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_matches_json_however_it_is_written() {
        let pattern = RowFilter::new(r#""name": "Mü."#, None)
            .unwrap()
            .text
            .unwrap();
        let stored = [r#""name": "Mü."#, r#""name":"M\u00fc."#, r#""name":"Mül"#];
        assert_eq!(
            stored.map(|text| pattern.is_match(text.as_ref())),
            [true, true, false]
        );
    }
}
