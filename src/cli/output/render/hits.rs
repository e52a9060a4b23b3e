//! Formats search hits as a table: record, time, key, and document with its matches marked.
//!
//! Text from records is escaped, so that it cannot control the terminal.

use std::collections::BTreeMap;

use chronik_supervisor::escape;
use console::{measure_text_width, truncate_str};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::table::GAP;
use super::tables::or_dash;
use super::{Style, Table, clock, document, format_count, to_raw_json};

/// Marks the start of a search match in a node's response. It is a private-use character, because
/// normal text does not contain any.
pub(crate) const OPEN: char = '\u{e000}';
/// Marks the end of a search match in a node's response.
pub(crate) const CLOSE: char = '\u{e001}';
/// Maximum width of a document if there is no terminal.
const MOST: usize = 500;
/// Maximum width of a key.
const MAX_KEY_WIDTH: usize = 40;
/// Minimum width of a key and of a document.
const LEAST: usize = 12;
const TIME: usize = "1970-01-01T00:00:00.000Z".len();

/// A `_search` response.
#[derive(Debug, Deserialize)]
pub(crate) struct SearchResponse {
    #[serde(rename = "took")]
    pub took_ms: u64,
    pub hits: SearchHits,
    #[serde(rename = "_shards")]
    shards: Value,
    #[serde(rename = "_chronik")]
    extension: Extension,
    timed_out: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct SearchHits {
    pub total: Total,
    pub hits: Vec<Hit>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Total {
    pub value: u64,
}

#[derive(Debug, Deserialize)]
struct Extension {
    /// The offsets that a search which timed out has not reached.
    unsearched: u64,
}

/// A search hit, read from a node's response and written to the JSON output.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Hit {
    #[serde(rename(deserialize = "_source"), deserialize_with = "compact")]
    document: Box<RawValue>,
    #[serde(rename(deserialize = "_headers"), default)]
    headers: Value,
    #[serde(rename(deserialize = "_key"))]
    key: Option<String>,
    #[serde(rename(deserialize = "_offset"))]
    offset: i64,
    #[serde(rename(deserialize = "_partition"))]
    partition: u32,
    #[serde(rename(deserialize = "_timestamp"))]
    timestamp: Option<i64>,
    #[serde(rename(deserialize = "_index"))]
    topic: String,
    #[serde(default, skip_serializing)]
    sort: Vec<Value>,
    #[serde(default, skip_serializing)]
    highlight: BTreeMap<String, Vec<String>>,
}

fn compact<'de, D: Deserializer<'de>>(document: D) -> Result<Box<RawValue>, D::Error> {
    Ok(document::compact(&Box::deserialize(document)?))
}

/// The field `data` of the JSON output of `search`.
#[derive(Serialize)]
struct Data<'a> {
    hits: &'a [Hit],
    /// The offsets that were not searched.
    lag: u64,
    partitions: Value,
    query: Option<&'a str>,
    timed_out: bool,
    took_ms: u64,
    topic: &'a str,
    total: u64,
    total_is_exact: bool,
}

impl SearchResponse {
    /// Returns the hits and statistics of this search as JSON. `search --json` prints them as its `data` field, which
    /// also repeats `topic` and `query`.
    pub(crate) fn to_json(&self, topic: &str, query: Option<&str>) -> Box<RawValue> {
        to_raw_json(&Data {
            hits: &self.hits.hits,
            lag: self.extension.unsearched,
            partitions: json!({
                "asked": self.shards["total"],
                "answered": self.shards["successful"],
                "failures": self.failures(),
            }),
            query,
            timed_out: self.timed_out,
            took_ms: self.took_ms,
            topic,
            total: self.hits.total.value,
            total_is_exact: self.is_exact(),
        })
    }

    /// Whether the total number of hits is exact, not a lower bound.
    pub(crate) fn is_exact(&self) -> bool {
        !self.timed_out
    }

    fn failures(&self) -> &[Value] {
        let failures = self.shards["failures"].as_array();
        failures.map_or(&[], Vec::as_slice)
    }

    /// Returns warnings about partitions that did not answer, about offsets that were not reached, and about a sort
    /// field that no hit has.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(first) = self.failures().first() {
            warnings.push(format!(
                "{} of {} did not answer ({}/{}: {})",
                format_count(self.failures().len() as u64, "partition"),
                self.shards["total"],
                escape(first["index"].as_str().unwrap_or_default()),
                first["shard"],
                escape(first["reason"]["reason"].as_str().unwrap_or_default())
            ));
        }
        if self.shards["total"] == 0 {
            warnings.push("no topic matches this pattern".to_owned());
        }
        if self.extension.unsearched > 0 {
            let offsets = format_count(self.extension.unsearched, "offset");
            warnings.push(format!("the search ended with {offsets} left; a range of _offset in the query limits it to older records"));
        }
        let mut values = self.hits.hits.iter().flat_map(|hit| &hit.sort).peekable();
        if values.peek().is_some() && values.all(Value::is_null) {
            let warning = "no hit has the field to sort by, so the hits are not sorted";
            warnings.push(warning.to_owned());
        }
        warnings
    }
}

impl Hit {
    /// Partition and offset, such as `0-7`. After a search in several topics: `orders/0-7`.
    fn record(&self, searched: &str) -> String {
        let topic = match &self.topic {
            topic if topic == searched => String::new(),
            topic => format!("{topic}/"),
        };
        escape(&format!("{topic}{}-{}", self.partition, self.offset))
    }
}

/// Formats search hits as a table, or as an empty string if there are none. A row shows its topic only if that differs
/// from `searched_topic`. On a terminal, each row is shortened to fit in one line.
pub(crate) fn table(hits: &[Hit], searched_topic: &str, style: Style) -> String {
    if hits.is_empty() {
        return String::new();
    }
    let records: Vec<String> = hits.iter().map(|hit| hit.record(searched_topic)).collect();
    let keys: Vec<String> = hits
        .iter()
        .map(|hit| or_dash(hit.key.as_deref().map(shown)))
        .collect();
    let (key_width, document_width) = widths(&records, &keys, style.columns());
    let mut table = Table::new(&["RECORD", "TIME", "KEY", "VALUE"]);
    for ((hit, record), key) in hits.iter().zip(records).zip(keys) {
        let document = document::format_highlighted(&hit.document, &hit.highlight);
        table.add_row([
            record,
            or_dash(hit.timestamp.and_then(clock::timestamp_of)),
            truncate_str(&key, key_width, "…").into_owned(),
            marked(&document, document_width, style),
        ]);
    }
    table.text()
}

/// Widths of the columns KEY and VALUE. The other columns are never shortened.
fn widths(records: &[String], keys: &[String], columns: Option<u16>) -> (usize, usize) {
    let widest = |texts: &[String]| texts.iter().map(|text| measure_text_width(text)).max();
    let key = widest(keys)
        .unwrap_or(0)
        .max("KEY".len())
        .min(MAX_KEY_WIDTH);
    let Some(columns) = columns else {
        return (key, MOST);
    };
    let record = widest(records).unwrap_or(0).max("RECORD".len());
    let left = usize::from(columns).saturating_sub(record + TIME + 3 * GAP);
    let key = key.min((left / 3).max(LEAST));
    (key, left.saturating_sub(key).max(LEAST))
}

/// Escapes a text, cuts it around its first search match and marks all matches: bold with color,
/// otherwise between `«` and `»`.
fn marked(text: &str, width: usize, style: Style) -> String {
    let (from, is_cut) = beginning(text, width);
    let mut out = String::from(if is_cut { "…" } else { "" });
    // `truncate_str` below cuts the result to `width`, so the rest of a long text is not formatted.
    let part: String = text[from..].chars().take(4 * width).collect();
    let ends_early = part.len() < text.len() - from;
    for (index, piece) in part.split(OPEN).enumerate() {
        let (inside, outside) = match piece.split_once(CLOSE) {
            Some(parts) if index > 0 => parts,
            None if index > 0 && ends_early => (piece, ""),
            _ => ("", piece),
        };
        if !inside.is_empty() {
            out.push_str(&style.highlight(&shown(inside)));
        }
        out.push_str(&shown(outside));
    }
    truncate_str(&out, width, "…").into_owned()
}

/// Finds where to start a long text so that its first match is visible. Returns the byte index, and
/// whether the text before it is left out.
fn beginning(text: &str, width: usize) -> (usize, bool) {
    let Some(open) = text.find(OPEN) else {
        return (0, false);
    };
    let before = &text[..open];
    let wide = |text: &str| measure_text_width(&shown(text));
    if before.chars().take(width).count() < width && wide(before) + LEAST <= width * 2 / 3 {
        return (0, false);
    }
    if measure_text_width(&shown(&text.chars().take(2 * width).collect::<String>())) <= width {
        return (0, false);
    }
    let mut kept = 0;
    let first = before.char_indices().rev().find(|(_, c)| {
        kept += wide(c.encode_utf8(&mut [0; 4]));
        kept > width / 3
    });
    first.map_or((0, false), |(at, c)| (at + c.len_utf8(), true))
}

/// Escapes a record's text for the terminal.
fn shown(text: &str) -> String {
    escape(&text.replace([OPEN, CLOSE], "")).replace('\t', "\\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(hit: &Value) -> SearchResponse {
        let answer = json!({
            "took": 3,
            "_shards": { "total": 3, "successful": 2, "failed": 1, "failures": [
                { "index": "orders", "shard": 1, "reason": { "reason": "the partition has no leader" } },
            ] },
            "hits": { "total": { "value": 1, "relation": "eq" }, "hits": [hit] },
            "timed_out": true,
            "_chronik": { "unsearched": 0 },
        });
        serde_json::from_str(&answer.to_string()).unwrap()
    }

    #[test]
    fn a_search_hit_is_printed_on_one_line_with_its_matches_highlighted() {
        let hit = json!({
            "_index": "orders", "_partition": 0, "_offset": 7, "_timestamp": 0, "_key": "k\u{1b}[1m",
            "_source": { "n": 1, "user": { "name": "ann b" } },
            "highlight": { "user.name": ["\u{e000}ann\u{e001} b"], "n": ["\u{e000}1\u{e001}"] },
        });
        let text = table(&found(&hit).hits.hits, "orders", Style::plain());
        let line = text.lines().last().unwrap();
        assert!(line.starts_with("0-7"), "{line}");
        assert!(line.contains("1970-01-01T00:00:00.000Z"), "{line}");
        assert!(line.contains("k\\u{1b}[1m"), "{line}");
        assert!(
            line.ends_with("{\"n\":1,\"user\":{\"name\":\"«ann» b\"}}"),
            "{line}"
        );
        let colored = table(&found(&hit).hits.hits, "other", Style::colored());
        assert!(
            colored.contains("\u{1b}[1mann\u{1b}[0m") && colored.contains("orders/0-7"),
            "{colored}"
        );
    }

    #[test]
    fn control_characters_in_hits_are_escaped() {
        let text = format!("\u{1b}[2J\nx\t{OPEN}y{CLOSE}{CLOSE}{OPEN}\u{202e}");
        assert_eq!(
            marked(&text, MOST, Style::plain()),
            "\\u{1b}[2J\\nx\\t«y»\\u{202e}"
        );
        let long = marked(&"x".repeat(2000), MOST, Style::plain());
        assert_eq!(long.chars().count(), MOST);
    }

    #[test]
    fn a_long_document_is_truncated_around_its_first_match() {
        let far = format!(
            "{}{OPEN}needle{CLOSE}{}",
            "é ".repeat(900),
            " z".repeat(900)
        );
        for width in [12, 40, MOST] {
            let line = marked(&far, width, Style::plain());
            assert!(line.contains("«needle") || width == 12, "{line}");
            assert!(line.starts_with('…') && line.ends_with('…'), "{line}");
            assert_eq!(measure_text_width(&line), width, "{line}");
            let colored = marked(&far, width, Style::colored());
            assert!(measure_text_width(&colored) <= width, "{colored}");
        }
        let near = format!("a {OPEN}b{CLOSE} c");
        assert_eq!(marked(&near, 40, Style::plain()), "a «b» c");
        let wide = format!("{}{OPEN}語{CLOSE}", "日".repeat(100));
        let line = marked(&wide, 40, Style::plain());
        assert!(
            line.contains("«語»") && measure_text_width(&line) <= 40,
            "{line}"
        );
        let whole = format!("{OPEN}{}", "x".repeat(900));
        let line = marked(&whole, 40, Style::plain());
        assert!(
            line.starts_with("«x") && measure_text_width(&line) <= 40,
            "{line}"
        );
    }

    #[test]
    fn long_search_results_are_truncated_to_the_terminal_width() {
        let hit = json!({
            "_index": "orders", "_partition": 0, "_offset": 7, "_timestamp": 0,
            "_key": "k".repeat(340), "_source": { "text": "x".repeat(900) },
        });
        let width = |style: Style| {
            let text = table(&found(&hit).hits.hits, "orders", style);
            assert!(
                text.contains("1970-01-01T00:00:00.000Z") && text.contains("0-7"),
                "{text}"
            );
            text.lines().map(measure_text_width).max().unwrap()
        };
        assert_eq!(width(Style::on_a_terminal_of(80)), 80);
        assert_eq!(width(Style::on_a_terminal_of(200)), 200);
        // Too narrow for a record and a time: these are not cut.
        assert!(width(Style::on_a_terminal_of(20)) > 20);
        let piped = width(Style::plain());
        assert_eq!(piped, 6 + TIME + 3 * GAP + MAX_KEY_WIDTH + MOST);
    }

    #[test]
    fn search_output_warns_about_partitions_that_did_not_respond() {
        let hit = json!({ "_index": "orders", "_partition": 0, "_offset": 7, "_source": {} });
        let warnings = found(&hit).warnings();
        assert_eq!(
            warnings,
            ["1 partition of 3 did not answer (orders/1: the partition has no leader)"]
        );
        let data = found(&hit).to_json("orders", None);
        let data: Value = serde_json::from_str(data.get()).unwrap();
        assert_eq!(data["partitions"]["answered"], 2);
    }

    #[test]
    fn search_output_warns_if_the_sort_field_is_missing_from_all_hits() {
        let mut hit = json!({ "_index": "orders", "_partition": 0, "_offset": 7, "_source": {} });
        hit["sort"] = json!([null]);
        assert!(found(&hit).warnings()[1].starts_with("no hit has the field"));
        hit["sort"] = json!([null, 3]);
        assert_eq!(found(&hit).warnings().len(), 1);
    }

    #[test]
    fn a_malformed_search_response_is_rejected() {
        for other in ["{\"hits\":[]}", "null", "", "{"] {
            assert!(
                serde_json::from_str::<SearchResponse>(other).is_err(),
                "{other}"
            );
        }
    }
}
