//! The options that turn a line of input into a record.

use bytes::Bytes;
use chronik_client::json_record::InputRecord;
use chronik_protocol::records::Header;
use chronik_registry::client::Encoder;
use clap::builder::{StringValueParser, TypedValueParser};

#[derive(Debug, clap::Args)]
pub(super) struct RecordArgs {
    /// Format of a line
    #[arg(long, value_enum, default_value_t = LineFormat::Text, conflicts_with = "count")]
    pub format: LineFormat,
    /// Separator of key and value in a line; without it, records have no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = StringValueParser::new().map(|text| text.replace(r"\t", "\t")), conflicts_with_all = ["count", "format"])]
    key_separator: Option<String>,
    /// Key of the records that have none
    #[arg(short, long)]
    key: Option<String>,
    /// Add this header to each record; can be repeated
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = header)]
    header: Vec<Header>,
    /// Send empty values as null
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Do not encode records with the schemas of the subjects TOPIC-key and TOPIC-value
    #[arg(long)]
    pub raw: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum LineFormat {
    /// The value
    Text,
    /// An object with key, value, headers, timestamp and partition, as `consume --format json` prints
    Json,
}

/// kcat separates with `=`, and rpk with `:`.
fn header(text: &str) -> Result<Header, &'static str> {
    let (key, value) = text
        .split_once('=')
        .or(text.split_once(':'))
        .ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned().into(), Some(value.to_owned().into())))
}

impl RecordArgs {
    /// Converts one input line of the `produce` command to a record. With `--format json`, returns `None` for a blank
    /// line, and fails if the line does not describe a record. Also fails if the record does not fit its schemas.
    pub(super) fn parse_record(
        &self,
        line: &Bytes,
        encoder: &Encoder,
    ) -> serde_json::Result<Option<InputRecord>> {
        let mut record = match self.format {
            LineFormat::Json if line.trim_ascii().is_empty() => return Ok(None),
            LineFormat::Json => InputRecord::from_json(line)?,
            LineFormat::Text => {
                let (key, value) = split(
                    line,
                    self.key_separator.as_deref().unwrap_or_default().as_bytes(),
                );
                InputRecord {
                    key: key.map(|key| line.slice_ref(key)),
                    value: Some(line.slice_ref(value)),
                    ..InputRecord::default()
                }
            }
        };
        record.key = record.key.or_else(|| self.key.clone().map(Bytes::from));
        record
            .value
            .take_if(|value| self.tombstone && value.is_empty());
        record.headers.extend_from_slice(&self.header);
        encoder
            .encode(record)
            .map(Some)
            .map_err(serde::de::Error::custom)
    }
}

/// Key and value of a line. Without the separator there is no key.
fn split<'a>(line: &'a [u8], separator: &[u8]) -> (Option<&'a [u8]>, &'a [u8]) {
    if separator.is_empty() {
        return (None, line);
    }
    let at = line
        .windows(separator.len())
        .position(|part| part == separator);
    match at {
        Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
        None => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_line_is_split_into_key_and_value_at_the_first_separator() {
        assert_eq!(split(b"a:b:c", b":"), (Some(&b"a"[..]), &b"b:c"[..]));
        assert_eq!(split(b"abc", b"::"), (None, &b"abc"[..]));
        assert_eq!(split(b"abc", b""), (None, &b"abc"[..]));
    }
}
