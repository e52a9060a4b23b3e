//! `_cat/indices`: topics as a text table or as JSON.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use axum::response::IntoResponse;
use chronik_node::TopicImage;

use super::api_request::ApiRequest;
use super::error::ErrorResponse;
use super::parse::{Params, TOPICS, list_contains, shorten_and_escape, wrong_value};
use super::topics::{MissingTopicsPolicy, resolve, shards};
use super::{Reply, SOON, SearchApi, health};
use crate::IndexStats;
use crate::fan_out::ShardRequest;

/// All columns. The names are Elasticsearch's, except `splits`, `partitions.answered` and `lag`.
const COLUMNS: &str = "health, status, index, uuid, pri, rep, docs.count, docs.deleted, store.size, \
                       pri.store.size, splits, partitions.answered, lag";
/// Columns that are shown only if the parameter `h` names them.
const HIDDEN: &str = "splits, partitions.answered";

/// Values by column. They are strings, as in Elasticsearch's response.
type Row = BTreeMap<&'static str, String>;

/// `GET /_cat/indices/{topics}`: lists the topics as a text table or as JSON. Fails on an invalid parameter or column,
/// or a topic that is unknown or not searchable.
pub async fn indices(api: &SearchApi, request: &ApiRequest) -> Reply {
    let known = "v, h, s, local, master_timeout, health";
    let params = Params::parse(request.query_string(), &[known, TOPICS])?;
    let columns = match params.get("h") {
        None => COLUMNS
            .split(", ")
            .filter(|name| !list_contains(HIDDEN, name))
            .collect(),
        Some(names) => names
            .split(',')
            .map(column)
            .collect::<Result<Vec<_>, _>>()?,
    };
    let topics = resolve(
        api,
        request.topics(),
        MissingTopicsPolicy::from_params(&params)?,
    )?;
    let mut rows = rows(api, &topics).await;
    if let Some(wanted) = params.get("health") {
        rows.retain(|row| row["health"] == wanted);
    }
    if let Some(by) = params.get("s") {
        sort(&mut rows, by)?;
    }
    let has_header = params.flag("v", false)?;
    match params.get("format") {
        Some("json") => {
            for row in &mut rows {
                row.retain(|name, _| columns.contains(name));
            }
            Ok(request.reply(&rows))
        }
        None | Some("txt" | "text") => {
            if has_header {
                rows.insert(0, header(&columns));
            }
            Ok(table(&columns, &rows).into_response())
        }
        Some(other) => Err(wrong_value("format", "[json] or [text]", other)),
    }
}

fn column(name: &str) -> Result<&'static str, ErrorResponse> {
    let name = match name {
        "i" | "idx" => "index",
        "h" => "health",
        "s" => "status",
        "id" => "uuid",
        "p" | "shards.primary" => "pri",
        "r" | "shards.replica" => "rep",
        "dc" | "docsCount" => "docs.count",
        "ss" | "storeSize" => "store.size",
        name => name,
    };
    let found = COLUMNS.split(", ").find(|known| *known == name);
    found.ok_or_else(|| {
        let name = shorten_and_escape(name);
        ErrorResponse::illegal_argument(format!(
            "unknown column [{name}]; the columns are {COLUMNS}"
        ))
    })
}

async fn rows(api: &SearchApi, topics: &[Arc<TopicImage>]) -> Vec<Row> {
    let shards = shards(topics);
    let until = Instant::now() + SOON;
    let stats = api
        .search
        .index_stats(&shards, ShardRequest::FreshStats, until);
    let mut stats = stats.await.into_iter();
    let of_topic = |topic: &Arc<TopicImage>| {
        let stats = stats.by_ref().take(topic.partitions.len());
        let stats: Vec<IndexStats> = stats.filter_map(Result::ok).collect();
        row(api, topic, &stats)
    };
    topics.iter().map(of_topic).collect()
}

fn row(api: &SearchApi, topic: &Arc<TopicImage>, stats: &[IndexStats]) -> Row {
    let sum = |of: fn(&IndexStats) -> u64| stats.iter().map(of).sum::<u64>();
    let replicas = topic.partitions.first().map_or(1, |one| one.replicas.len());
    let size = bytes(sum(|stats| stats.bytes));
    let health = health::topic_health(&api.search.cluster, topic);
    Row::from([
        ("health", health.as_str().to_owned()),
        ("status", String::from("open")),
        ("index", topic.name.clone()),
        ("uuid", topic.id.to_string()),
        ("pri", topic.partitions.len().to_string()),
        ("rep", (replicas - 1).to_string()),
        ("docs.count", sum(|stats| stats.records).to_string()),
        ("docs.deleted", String::from("0")),
        ("store.size", size.clone()),
        ("pri.store.size", size),
        ("splits", sum(|stats| stats.splits).to_string()),
        ("partitions.answered", stats.len().to_string()),
        ("lag", sum(|stats| stats.lag).to_string()),
    ])
}

fn bytes(count: u64) -> String {
    const UNITS: [(&str, u64); 3] = [("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];
    match UNITS.into_iter().find(|(_, unit)| count >= *unit) {
        Some((name, unit)) => format!("{:.1}{name}", count as f64 / unit as f64),
        None => format!("{count}b"),
    }
}

/// Sorts the rows by `?s=column:desc`.
fn sort(rows: &mut [Row], by: &str) -> Result<(), ErrorResponse> {
    let (name, order) = by.split_once(':').unwrap_or((by, "asc"));
    if !matches!(order, "asc" | "desc") {
        let reason = "[s] must be a column with :asc or :desc";
        return Err(ErrorResponse::illegal_argument(reason));
    }
    let name = column(name)?;
    let compare = |a: &Row, b: &Row| match (a[name].parse::<u64>(), b[name].parse::<u64>()) {
        (Ok(a), Ok(b)) => a.cmp(&b),
        _ => a[name].cmp(&b[name]),
    };
    match order {
        "asc" => rows.sort_by(compare),
        _ => rows.sort_by(|a, b| compare(b, a)),
    }
    Ok(())
}

fn header(columns: &[&'static str]) -> Row {
    let names = columns.iter();
    names.map(|name| (*name, (*name).to_owned())).collect()
}

/// Aligns the columns; numbers are right-aligned, as in Elasticsearch.
fn table(columns: &[&str], rows: &[Row]) -> String {
    let mut table = String::new();
    let width = |name: &&str| rows.iter().map(|row| row[*name].len()).max().unwrap_or(0);
    let widths: Vec<usize> = columns.iter().map(width).collect();
    for row in rows {
        let cells = columns.iter().zip(&widths);
        let cells = cells.map(|(name, width)| match *name {
            "health" | "status" | "index" | "uuid" => format!("{:<width$}", row[*name]),
            _ => format!("{:>width$}", row[*name]),
        });
        table.push_str(cells.collect::<Vec<_>>().join(" ").trim_end());
        table.push('\n');
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Vec<Row> {
        let row = |name: &str, count: &str| {
            Row::from([("index", name.to_owned()), ("docs.count", count.to_owned())])
        };
        vec![row("orders", "9"), row("a", "10")]
    }

    #[test]
    fn a_cat_api_table_aligns_index_names_left_and_document_counts_right() {
        let columns = ["index", "docs.count"];
        let mut with_header = rows();
        with_header.insert(0, header(&columns));
        assert_eq!(
            table(&columns, &with_header),
            "index  docs.count\norders          9\na              10\n"
        );
        assert_eq!(table(&["index"], &rows()), "orders\na\n");
    }

    #[test]
    fn numeric_columns_are_sorted_numerically() {
        let mut rows = rows();
        sort(&mut rows, "docs.count:desc").unwrap();
        assert_eq!(rows[0]["index"], "a");
        sort(&mut rows, "docs.count").unwrap();
        assert_eq!(rows[0]["index"], "orders");
        assert!(sort(&mut rows, "nope").is_err());
    }

    #[test]
    fn the_cat_api_formats_byte_sizes_with_units() {
        assert_eq!(bytes(0), "0b");
        assert_eq!(bytes(1536), "1.5kb");
        assert_eq!(bytes(3 << 30), "3.0gb");
    }
}
