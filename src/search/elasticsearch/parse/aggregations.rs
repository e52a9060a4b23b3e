//! Checks aggregations, counts them, and converts them to the format that tantivy reads.

use serde_json::{Map, Value, json};

use super::field::field;
use super::object::{RequestObject, invalid, shorten_and_escape};
use super::{Parsed, date_math};

/// Maximum nesting of aggregations.
const MAX_DEPTH: usize = 8;
const MAX_COUNT: usize = 64;
const MAX_BUCKETS: usize = 10_000;
/// The supported aggregations, for error messages.
const SERVED: &str = "terms, date_histogram, histogram, min, max, avg, sum, stats, value_count, \
                      cardinality";

/// The supported keys of an aggregation.
fn known(kind: &str) -> Parsed<&'static str> {
    Ok(match kind {
        "terms" => "field, size, order, min_doc_count, missing, shard_size",
        "date_histogram" => {
            "field, fixed_interval, calendar_interval, offset, min_doc_count, extended_bounds, \
             hard_bounds, keyed"
        }
        "histogram" => {
            "field, interval, offset, min_doc_count, extended_bounds, hard_bounds, keyed"
        }
        "min" | "max" | "avg" | "sum" | "stats" | "value_count" => "field, missing",
        // `precision_threshold` is accepted, as in Elasticsearch, but has no effect.
        "cardinality" => "field, missing, precision_threshold",
        _ => {
            let kind = shorten_and_escape(kind);
            return invalid(format!(
                "unknown aggregation [{kind}]; supported are {SERVED}"
            ));
        }
    })
}

/// Validates `aggs` of the request body and returns it as JSON for tantivy. Fails if an aggregation is invalid, or if
/// there are too many or they are nested too deeply.
pub fn aggregations(value: &Value) -> Parsed<Value> {
    let mut count = 0;
    level(value, 1, &mut count)
}

fn level(value: &Value, depth: usize, count: &mut usize) -> Parsed<Value> {
    if depth > MAX_DEPTH {
        return invalid(format!("aggregations are nested deeper than {MAX_DEPTH}"));
    }
    let mut all = Map::new();
    for (name, value) in RequestObject::with_any_keys("aggs", value)?.entries() {
        *count += 1;
        if *count > MAX_COUNT {
            return invalid(format!(
                "a request can have at most {MAX_COUNT} aggregations"
            ));
        }
        if name.is_empty() || name.len() > 256 || name.contains(['[', ']', '>']) {
            return invalid(format!(
                "invalid aggregation name [{}]",
                shorten_and_escape(name)
            ));
        }
        all.insert(name.to_owned(), one(value, depth, count)?);
    }
    Ok(Value::Object(all))
}

fn one(value: &Value, depth: usize, count: &mut usize) -> Parsed<Value> {
    let mut out = Map::new();
    let mut kind = None;
    for (key, value) in RequestObject::with_any_keys("aggs", value)?.entries() {
        match key {
            "aggs" | "aggregations" => {
                out.insert(String::from("aggs"), level(value, depth + 1, count)?);
            }
            "meta" => return invalid("[aggs] [meta] is not supported"),
            _ if kind.is_some() => {
                let key = shorten_and_escape(key);
                return invalid(format!("[aggs] takes one kind, and [{key}] is a second"));
            }
            key => {
                kind = Some(key);
                out.insert(key.to_owned(), body(key, value)?);
            }
        }
    }
    match kind {
        Some(_) => Ok(Value::Object(out)),
        None => invalid("[aggs] needs a kind, such as [terms]"),
    }
}

fn body(kind: &str, value: &Value) -> Parsed<Value> {
    let object = RequestObject::new(kind, value, known(kind)?)?;
    field(object.required_text("field")?)?;
    let mut out = value.clone();
    match kind {
        "terms" => terms(object, &mut out)?,
        "date_histogram" => date_histogram(object, &mut out)?,
        "histogram"
            if object
                .float("interval")?
                .is_none_or(|interval| interval <= 0.0) =>
        {
            return invalid("[histogram] needs an [interval] above 0");
        }
        _ => {}
    }
    if let Some(out) = out.as_object_mut() {
        // In tantivy, `shard_size` is another name for `segment_size`, and `calendar_interval` is
        // an error. tantivy has no `precision_threshold`.
        for key in ["shard_size", "calendar_interval", "precision_threshold"] {
            out.remove(key);
        }
    }
    Ok(out)
}

fn terms(object: RequestObject, out: &mut Value) -> Parsed<()> {
    let size = object.count("size")?.unwrap_or(10);
    if size == 0 || size > MAX_BUCKETS {
        return invalid(format!("[terms.size] must be 1 to {MAX_BUCKETS}"));
    }
    let wanted = object.count("shard_size")?.unwrap_or(0);
    out["size"] = json!(size);
    // Each node returns more terms than requested, because a term that is frequent overall can be
    // less frequent on one node.
    out["segment_size"] = json!(wanted.max(size * 3 / 2 + 10).min(MAX_BUCKETS * 2));
    Ok(())
}

/// Converts calendar intervals to fixed ones. Months and years are rejected, because their length
/// varies.
///
/// A week begins on Monday, as in ISO 8601 and Elasticsearch. The epoch began on a Thursday, so
/// weeks get an offset of 4 days.
fn date_histogram(object: RequestObject, out: &mut Value) -> Parsed<()> {
    let fixed = object.text("fixed_interval")?;
    let interval = match (fixed, object.text("calendar_interval")?) {
        (Some(fixed), None) => fixed,
        (None, Some("minute" | "1m")) => "1m",
        (None, Some("hour" | "1h")) => "1h",
        (None, Some("day" | "1d")) => "1d",
        (None, Some("week" | "1w")) if object.text("offset")?.is_none() => {
            out["offset"] = json!("4d");
            "7d"
        }
        (None, Some(other)) => {
            return invalid(format!(
                "[date_histogram.calendar_interval] [{}] is not supported; supported are \
                 minute, hour, day and (without [offset]) week, and any [fixed_interval]",
                shorten_and_escape(other)
            ));
        }
        _ => return invalid("[date_histogram] needs [fixed_interval] or [calendar_interval]"),
    };
    let length = date_math::parse_duration("date_histogram.fixed_interval", interval)?;
    if length.is_none_or(|length| length.as_millis() == 0) {
        return invalid("[date_histogram.fixed_interval] must be at least 1ms");
    }
    out["fixed_interval"] = json!(interval);
    Ok(())
}
