//! Writes aggregations as Elasticsearch does: dates in ms and as text, counts as whole numbers.
//!
//! tantivy returns bucket keys of dates in ms, but metrics such as `min` in nanoseconds. Each
//! partition reports which fields hold dates. Buckets are written one by one, so that a large
//! response is not in memory a second time as JSON.

use indexmap::IndexMap;
use serde::ser::{Error, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tantivy::aggregation::agg_result::{
    AggregationResult, AggregationResults, BucketEntries, BucketEntry, BucketResult,
};
use time::OffsetDateTime;

use crate::{FieldType, FieldTypes, date};

const NANOS_PER_MS: f64 = 1e6;

/// The results of requested aggregations, with the types of their fields.
#[derive(Clone, Copy)]
pub struct AggregationBody<'a> {
    requested: &'a Value,
    kinds: &'a FieldTypes,
    results: &'a AggregationResults,
}

struct Requested<'a> {
    kind: &'a str,
    body: &'a Value,
    is_date: bool,
    inner: &'a Value,
    kinds: &'a FieldTypes,
}

struct AggregationJson<'a> {
    requested: Requested<'a>,
    result: &'a AggregationResult,
}

struct Bucket<'a> {
    requested: &'a Requested<'a>,
    entry: &'a BucketEntry,
}

impl<'a> AggregationBody<'a> {
    /// Creates the `aggregations` part of a search response from the JSON `definitions` in the request and their
    /// computed `results`.
    pub fn new(
        definitions: &'a Value,
        field_types: &'a FieldTypes,
        results: &'a AggregationResults,
    ) -> Self {
        Self {
            requested: definitions,
            kinds: field_types,
            results,
        }
    }

    fn write<M: SerializeMap>(self, map: &mut M) -> Result<(), M::Error> {
        let mut results: Vec<_> = self.results.0.iter().collect();
        results.sort_unstable_by_key(|(name, _)| *name);
        for (name, result) in results {
            let requested = Requested::read(&self.requested[name], self.kinds);
            map.serialize_entry(name, &AggregationJson { requested, result })?;
        }
        Ok(())
    }
}

impl Serialize for AggregationBody<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.write(&mut map)?;
        map.end()
    }
}

impl<'a> Requested<'a> {
    fn read(requested: &'a Value, kinds: &'a FieldTypes) -> Self {
        let mut parts = requested.as_object().into_iter().flatten();
        let kind = parts.find(|(key, _)| *key != "aggs");
        let (kind, body) = kind.map_or(("", &Value::Null), |(kind, body)| (kind.as_str(), body));
        let field = body["field"].as_str().unwrap_or_default();
        Self {
            kind,
            body,
            is_date: kinds.get(field) == Some(&FieldType::Date),
            inner: &requested["aggs"],
            kinds,
        }
    }

    fn buckets(&'a self, entries: &'a [BucketEntry]) -> Vec<Bucket<'a>> {
        let requested = self;
        let entries = entries.iter();
        entries.map(|entry| Bucket { requested, entry }).collect()
    }

    /// Whether the terms are sorted by key. Their counts are then exact: a term that is among the
    /// first in the merged list is also among the first on each node that has it, so no node omits
    /// it.
    fn is_by_key(&self) -> bool {
        let order = self.body["order"].as_object();
        order.is_some_and(|order| order.keys().all(|key| key == "_key"))
    }
}

impl Serialize for AggregationJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let requested = &self.requested;
        let result = match self.result {
            AggregationResult::MetricResult(metric) => {
                let metric = serde_json::to_value(metric).map_err(S::Error::custom)?;
                return requested.metric(metric).serialize(serializer);
            }
            AggregationResult::BucketResult(result) => result,
        };
        let mut map = serializer.serialize_map(None)?;
        match result {
            BucketResult::Terms {
                buckets,
                sum_other_doc_count,
                doc_count_error_upper_bound,
            } => {
                let error = doc_count_error_upper_bound.filter(|_| !requested.is_by_key());
                map.serialize_entry("doc_count_error_upper_bound", &error.unwrap_or(0))?;
                map.serialize_entry("sum_other_doc_count", sum_other_doc_count)?;
                map.serialize_entry("buckets", &requested.buckets(buckets))?;
            }
            BucketResult::Histogram {
                buckets: BucketEntries::Vec(buckets),
            } => map.serialize_entry("buckets", &requested.buckets(buckets))?,
            BucketResult::Histogram {
                buckets: BucketEntries::HashMap(buckets),
            } => {
                let mut named: IndexMap<&String, Bucket> = buckets
                    .iter()
                    .map(|(name, entry)| (name, Bucket { requested, entry }))
                    .collect();
                named.sort_by(|_, a, _, b| a.entry.key.cmp(&b.entry.key));
                map.serialize_entry("buckets", &named)?;
            }
            _ => return Err(S::Error::custom("an unsupported aggregation")),
        }
        map.end()
    }
}

impl Serialize for Bucket<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let requested = self.requested;
        let entry = self.entry;
        let mut bucket = json!({ "key": entry.key, "doc_count": entry.doc_count });
        if let Some(text) = &entry.key_as_string {
            bucket["key_as_string"] = json!(text);
        }
        if let Some(ms) = requested.key_in_ms(&bucket["key"]) {
            insert_date(&mut bucket, "key", ms);
        }
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in bucket.as_object().into_iter().flatten() {
            map.serialize_entry(name, value)?;
        }
        let inner = AggregationBody::new(requested.inner, requested.kinds, &entry.sub_aggregation);
        inner.write(&mut map)?;
        map.end()
    }
}

impl Requested<'_> {
    /// The key of a bucket, if it is a date.
    fn key_in_ms(&self, key: &Value) -> Option<i64> {
        match self.kind {
            "date_histogram" if self.is_date => key.as_f64().map(|ms| ms as i64),
            "terms" if self.is_date => {
                let date = key.as_str().and_then(date::parse);
                date.map(tantivy::DateTime::into_timestamp_millis)
            }
            _ => None,
        }
    }

    fn metric(&self, mut metric: Value) -> Value {
        match self.kind {
            // `stats` without values has the sum 0, which must not be written as a date.
            "min" | "max" | "avg" | "sum" | "stats" if self.is_date && metric["count"] != 0 => {
                for key in ["value", "min", "max", "avg", "sum"] {
                    if let Some(nanos) = metric.get(key).and_then(Value::as_f64) {
                        insert_date(&mut metric, key, (nanos / NANOS_PER_MS).round() as i64);
                    }
                }
            }
            "cardinality" | "value_count" => {
                if let Some(count) = metric["value"].as_f64() {
                    metric["value"] = json!(count.round() as u64);
                }
            }
            _ => {}
        }
        metric
    }
}

fn insert_date(object: &mut Value, key: &str, ms: i64) {
    object[key] = json!(ms);
    if let Some(text) = text(ms) {
        object[format!("{key}_as_string")] = json!(text);
    }
}

/// A date in Elasticsearch's format; `None` if it is out of range.
fn text(ms: i64) -> Option<String> {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()?;
    let date = at.date();
    let time = at.time();
    Some(format!(
        "{date}T{:02}:{:02}:{:02}.{:03}Z",
        time.hour(),
        time.minute(),
        time.second(),
        time.millisecond()
    ))
}

#[cfg(test)]
mod tests {
    use tantivy::aggregation::Key;
    use tantivy::aggregation::agg_result::MetricResult;
    use tantivy::aggregation::metric::{SingleMetricResult, Stats};

    use super::*;

    fn kinds() -> FieldTypes {
        let kind = |name: &str, kind| (name.to_owned(), kind);
        FieldTypes::from([
            kind("_timestamp", FieldType::Date),
            kind("paid.at", FieldType::Date),
            kind("amount", FieldType::Long),
        ])
    }

    fn all<const N: usize>(named: [(&str, AggregationResult); N]) -> AggregationResults {
        let named = named.into_iter();
        AggregationResults(named.map(|(name, one)| (name.to_owned(), one)).collect())
    }

    fn value(value: f64) -> AggregationResult {
        AggregationResult::MetricResult(MetricResult::Max(value.into()))
    }

    fn bucket(key: Key, text: Option<&str>, inner: AggregationResults) -> BucketEntry {
        BucketEntry {
            key_as_string: text.map(str::to_owned),
            key,
            doc_count: 1,
            sub_aggregation: inner,
        }
    }

    fn list(buckets: Vec<BucketEntry>) -> AggregationResult {
        let buckets = BucketEntries::Vec(buckets);
        AggregationResult::BucketResult(BucketResult::Histogram { buckets })
    }

    fn terms(buckets: Vec<BucketEntry>) -> AggregationResult {
        AggregationResult::BucketResult(BucketResult::Terms {
            buckets,
            sum_other_doc_count: 4,
            doc_count_error_upper_bound: Some(3),
        })
    }

    fn rendered(asked: &Value, results: &AggregationResults) -> Value {
        serde_json::to_value(AggregationBody::new(asked, &kinds(), results)).unwrap()
    }

    #[test]
    fn aggregation_results_render_dates_as_whole_milliseconds() {
        let asked = json!({
            "first": { "min": { "field": "_timestamp" } },
            "least": { "min": { "field": "amount" } },
            "days": {
                "date_histogram": { "field": "paid.at", "fixed_interval": "1d" },
                "aggs": { "last": { "max": { "field": "paid.at" } } },
            },
            "paid": { "terms": { "field": "paid.at" } },
        });
        let last = all([("last", value(1e12))]);
        let paid = Key::Str(String::from("1970-01-01T00:00:01.5Z"));
        let answer = rendered(
            &asked,
            &all([
                ("first", value(1.795_647_968_757e18)),
                ("least", value(2.5)),
                (
                    "days",
                    list(vec![bucket(Key::F64(8.64e7), Some("x"), last)]),
                ),
                ("paid", terms(vec![bucket(paid, None, all([]))])),
            ]),
        );
        let first = json!({ "value": 1_795_647_968_757_i64, "value_as_string": "2026-11-25T23:06:08.757Z" });
        assert_eq!(answer["first"], first);
        assert_eq!(answer["least"], json!({ "value": 2.5 }));
        let expected = json!([{
            "key": 86_400_000,
            "key_as_string": "1970-01-02T00:00:00.000Z",
            "doc_count": 1,
            "last": { "value": 1_000_000, "value_as_string": "1970-01-01T00:16:40.000Z" },
        }]);
        assert_eq!(answer["days"]["buckets"], expected);
        let expected =
            json!([{ "key": 1500, "key_as_string": "1970-01-01T00:00:01.500Z", "doc_count": 1 }]);
        assert_eq!(answer["paid"]["buckets"], expected);
    }

    #[test]
    fn min_and_stats_aggregations_on_a_date_field_without_values_render_null_dates() {
        let asked = json!({
            "first": { "min": { "field": "_timestamp" } },
            "all": { "stats": { "field": "paid.at" } },
        });
        let nothing = json!({ "count": 0, "min": null, "max": null, "avg": null, "sum": 0.0 });
        let stats: Stats = serde_json::from_value(nothing.clone()).unwrap();
        let stats = AggregationResult::MetricResult(MetricResult::Stats(stats));
        let none: SingleMetricResult = serde_json::from_value(json!({ "value": null })).unwrap();
        let none = AggregationResult::MetricResult(MetricResult::Min(none));
        let answer = rendered(&asked, &all([("first", none), ("all", stats)]));
        assert_eq!(
            answer,
            json!({ "first": { "value": null }, "all": nothing })
        );
    }

    #[test]
    fn aggregation_results_are_serialized_in_the_elasticsearch_format() {
        let asked = json!({
            "kinds": { "cardinality": { "field": "amount" } },
            "values": { "value_count": { "field": "amount" } },
            "most": { "max": { "field": "amount" } },
            "steps": { "histogram": { "field": "amount", "interval": 5, "keyed": true } },
            "by_key": { "terms": { "field": "amount", "order": { "_key": "asc" } } },
            "by_count": { "terms": { "field": "amount" } },
        });
        let step = |key: f64| (key.to_string(), bucket(Key::F64(key), None, all([])));
        let buckets = BucketEntries::HashMap([10.0, 5.0].map(step).into_iter().collect());
        let steps = AggregationResult::BucketResult(BucketResult::Histogram { buckets });
        let results = all([
            ("kinds", value(2999.6)),
            ("values", value(7.0)),
            ("most", value(7.0)),
            ("steps", steps),
            ("by_key", terms(Vec::new())),
            ("by_count", terms(Vec::new())),
        ]);
        let text =
            serde_json::to_string(&AggregationBody::new(&asked, &kinds(), &results)).unwrap();
        assert!(text.contains(r#""kinds":{"value":3000}"#), "{text}");
        assert!(text.contains(r#""values":{"value":7}"#), "{text}");
        assert!(text.contains(r#""most":{"value":7.0}"#), "{text}");
        assert!(text.find(r#""5":{"#) < text.find(r#""10":{"#), "{text}");
        let rendered = rendered(&asked, &results);
        assert_eq!(rendered["by_key"]["doc_count_error_upper_bound"], 0);
        assert_eq!(rendered["by_count"]["doc_count_error_upper_bound"], 3);
        assert_eq!(rendered["by_count"]["sum_other_doc_count"], 4);
    }
}
