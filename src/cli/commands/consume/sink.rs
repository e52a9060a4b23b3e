//! Prints consumed records, or collects them for the JSON output.

use std::collections::BTreeMap;
use std::io::Write;

use chronik_client::json_record::decoded_to_json;
use chronik_protocol::records::Record;
use chronik_registry::client::Decoder;
use serde_json::{Value, json};

use super::template::Template;
use super::{Args, Target};
use crate::cli::output::outcome::{Failure, Outcome};
use crate::cli::output::printer::{Format, Printer};

/// Default of `--max` with `--json`, which keeps all records in memory until the end.
const MAX_IN_ENVELOPE: u64 = 10_000;

pub(super) struct Sink<'a> {
    topic: &'a str,
    format: Style,
    /// Number of records that may still be printed.
    left: u64,
    /// Whether [`MAX_IN_ENVELOPE`] limits the output, because `--max` is not given. If the limit is
    /// reached, the command prints a warning.
    limited: bool,
    read: u64,
    decoder: Decoder,
}

enum Style {
    Template(Template),
    JsonLines,
    Envelope(Vec<Value>),
}

impl<'a> Sink<'a> {
    /// Creates the output of the `consume` command, with the record format and record limit from `args`. If `printer`
    /// is in `--json` mode, the records are collected for a single JSON result.
    pub(super) fn new(printer: &Printer, args: &'a Args, target: &Target) -> Self {
        let format = match (printer.format, args.format.as_str()) {
            (Format::Json, _) => Style::Envelope(Vec::new()),
            (Format::Text, "json") => Style::JsonLines,
            (Format::Text, text) => {
                let template = Template::parse(text);
                if let Some(warning) = template.warning() {
                    printer.warn(format!("{} {warning}", printer.stderr.yellow("warning:")));
                }
                Style::Template(template)
            }
        };
        let envelope = matches!(format, Style::Envelope(_));
        let all = if envelope { MAX_IN_ENVELOPE } else { u64::MAX };
        Self {
            topic: &args.topic,
            format,
            left: args.max.unwrap_or(all),
            limited: envelope && args.max.is_none(),
            read: 0,
            decoder: Decoder::new(target.registry.clone().filter(|_| !args.raw)),
        }
    }

    /// Whether the limit on the number of records is reached.
    pub(super) fn is_full(&self) -> bool {
        self.left == 0
    }

    /// Adds `records` to the output of the `consume` command, up to the command's record limit. They are printed at
    /// once or, with `--json`, kept for the final JSON document. Returns the offset after the last record added, or
    /// `None` if none was added. Fails if stdout cannot be written, or the Schema Registry does not answer.
    pub(super) async fn add_records(
        &mut self,
        partition: u32,
        records: &[Record],
    ) -> Result<Option<i64>, Failure> {
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX);
        let records = &records[..records.len().min(wanted)];
        self.decoder.prepare(records).await?;
        self.left -= records.len() as u64;
        self.read += records.len() as u64;
        let mut out = Vec::new();
        for original in records {
            let record = &self.decoder.decode(original);
            match &mut self.format {
                Style::Template(template) => {
                    template.fill(&mut out, self.topic, partition, record);
                }
                Style::JsonLines => out.extend(
                    decoded_to_json(partition, record, original)
                        .to_string()
                        .into_bytes(),
                ),
                Style::Envelope(all) => {
                    all.push(decoded_to_json(partition, record, original));
                    continue;
                }
            }
            out.push(b'\n');
        }
        print(&out)?;
        Ok(records.last().map(|record| record.offset + 1))
    }

    /// Builds the final result of the `consume` command: the record count, any records collected for `--json`, and
    /// `positions`. `positions` maps each partition to the next offset to read.
    pub(super) fn into_outcome(self, positions: &BTreeMap<u32, i64>) -> Outcome {
        let position =
            |(partition, offset)| json!({ "partition": partition, "next_offset": offset });
        let positions: Vec<Value> = positions.iter().map(position).collect();
        let messages = match self.format {
            Style::Envelope(all) => all,
            Style::Template(_) | Style::JsonLines => Vec::new(),
        };
        let outcome = Outcome::new(json!({
            "topic": self.topic,
            "count": self.read,
            "messages": messages,
            "positions": positions,
        }));
        if self.limited && self.left == 0 {
            let warning = format!("stopped after {MAX_IN_ENVELOPE} records; use --max for more");
            return outcome.with_warnings(vec![warning]);
        }
        outcome
    }
}

/// Writes raw bytes, because values need not be text.
fn print(out: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(out)
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::from_stdout_error(&error))
}
