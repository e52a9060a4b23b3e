//! The Grafana dashboard. It uses only metrics that the nodes serve.
//!
//! [`SERIES`] lists the panels; the functions build Grafana's JSON model. Every series has the
//! labels `cluster` and `node`, which `prometheus.yml` adds to its targets.

use serde_json::{Value, json};

/// Label selector of every expression. It replaces `$all` in [`SERIES`].
const ALL: &str = r#"cluster="$cluster",node=~"$node""#;
/// Number of panels in a row. It must divide [`GRID`], the width of Grafana's grid.
const COLUMNS: usize = 3;
const GRID: usize = 24;
const HEIGHT: usize = 8;

/// Title of the panel, unit, legend and expression of each series. Consecutive series with the same
/// title are in one panel.
const SERIES: &str = r#"
Nodes ready | none | ready | sum(chronik_ready{$all})
Controller | none | {{node}} | max by (node) (chronik_metadata_role{$all,role="leader"})
Partitions led | none | {{node}} | sum by (node) (chronik_partition_role{$all,role="leader"})
Produced | Bps | {{node}} | sum by (node) (rate(chronik_produced_bytes_total{$all}[$__rate_interval]))
Fetched | Bps | {{node}} | sum by (node) (rate(chronik_fetched_bytes_total{$all}[$__rate_interval]))
Requests by API | reqps | {{api}} | sum by (api) (rate(chronik_requests_total{$all}[$__rate_interval])) > 0
Produce latency | s | p50 | histogram_quantile(0.5, sum by (le) (rate(chronik_request_seconds_bucket{$all,api="Produce"}[$__rate_interval])))
Produce latency | s | p99 | histogram_quantile(0.99, sum by (le) (rate(chronik_request_seconds_bucket{$all,api="Produce"}[$__rate_interval])))
Fetch latency, including the consumers' wait for records | s | p50 | histogram_quantile(0.5, sum by (le) (rate(chronik_request_seconds_bucket{$all,api="Fetch"}[$__rate_interval])))
Fetch latency, including the consumers' wait for records | s | p99 | histogram_quantile(0.99, sum by (le) (rate(chronik_request_seconds_bucket{$all,api="Fetch"}[$__rate_interval])))
Sync latency of the write-ahead log | s | {{node}} p50 | histogram_quantile(0.5, sum by (le, node) (rate(chronik_wal_sync_seconds_bucket{$all}[$__rate_interval])))
Sync latency of the write-ahead log | s | {{node}} p99 | histogram_quantile(0.99, sum by (le, node) (rate(chronik_wal_sync_seconds_bucket{$all}[$__rate_interval])))
Replica lag in records | short | {{node}} | sum by (node) (chronik_partition_lag_records{$all})
Uncommitted records | short | {{node}} | sum by (node) (chronik_partition_log_end_offset{$all} - chronik_partition_high_watermark{$all})
In-sync replicas, minimum per topic | none | {{topic}} | min by (topic) (chronik_partition_in_sync_replicas{$all})
Leader changes | none | {{node}} | sum by (node) (increase(chronik_leader_changes_total{$all}[$__rate_interval]))
Elections | none | {{node}} campaigns | sum by (node) (increase(chronik_candidacies_total{$all}[$__rate_interval]))
Elections | none | {{node}} won | sum by (node) (increase(chronik_elections_won_total{$all}[$__rate_interval]))
Terms | none | {{topic}}/{{partition}} | max by (topic, partition) (chronik_partition_term{$all})
Terms | none | metadata | max(chronik_metadata_term{$all})
Peers connected and up | none | {{node}} connected | sum by (node) (chronik_peer_linked{$all})
Peers connected and up | none | {{node}} up | sum by (node) (chronik_peer_alive{$all})
Write-ahead log | Bps | {{node}} | sum by (node) (rate(chronik_wal_bytes_total{$all}[$__rate_interval]))
Kafka connections | none | {{node}} | sum by (node) (chronik_connections{$all})
Kafka connections | none | {{node}} faulty | sum by (node) (increase(chronik_connections_faulty_total{$all}[$__rate_interval]))
Kafka connections | none | {{node}} rejected | sum by (node) (increase(chronik_connections_refused_total{$all}[$__rate_interval]))
CPU, 100 % is one core | percentunit | {{node}} | sum by (node) (rate(process_cpu_seconds_total{$all}[$__rate_interval]))
Memory | bytes | {{node}} | sum by (node) (process_resident_memory_bytes{$all})
Open files | none | {{node}} | sum by (node) (process_open_fds{$all})
"#;

/// The dashboard as JSON, for import in Grafana.
pub(super) fn dashboard() -> Value {
    json!({
        "title": "chronik-dev",
        "uid": "chronik-dev",
        "tags": ["chronik-dev", "kafka", "raft"],
        "schemaVersion": 39,
        "version": 1,
        "editable": true,
        "graphTooltip": 1,
        "refresh": "5s",
        "time": { "from": "now-5m", "to": "now" },
        "templating": { "list": variables() },
        "panels": panels(),
    })
}

fn variables() -> Value {
    let query = |name: &str, query: &str| {
        json!({
            "name": name,
            "type": "query",
            "datasource": source(),
            "query": { "query": query, "refId": name },
            "refresh": 2,
            "sort": 1,
        })
    };
    let mut nodes = query(
        "node",
        r#"label_values(chronik_ready{cluster="$cluster"}, node)"#,
    );
    nodes["multi"] = json!(true);
    nodes["includeAll"] = json!(true);
    nodes["current"] = json!({ "text": ["All"], "value": ["$__all"] });
    json!([
        { "name": "datasource", "label": "Prometheus", "type": "datasource", "query": "prometheus" },
        query("cluster", "label_values(chronik_ready, cluster)"),
        nodes,
    ])
}

fn source() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn panels() -> Value {
    let series: Vec<Vec<&str>> = SERIES
        .trim()
        .lines()
        .map(|line| line.split(" | ").collect())
        .collect();
    let panels = series.chunk_by(|one, next| one[0] == next[0]);
    panels.enumerate().map(panel).collect()
}

fn panel((position, series): (usize, &[Vec<&str>])) -> Value {
    let width = GRID / COLUMNS;
    let targets = series.iter().zip('A'..).map(|(series, id)| {
        json!({
            "refId": id.to_string(),
            "datasource": source(),
            "expr": series[3].replace("$all", ALL),
            "legendFormat": series[2],
        })
    });
    json!({
        "id": position + 1,
        "type": "timeseries",
        "title": series[0][0],
        "datasource": source(),
        "gridPos": {
            "x": position % COLUMNS * width,
            "y": position / COLUMNS * HEIGHT,
            "w": width,
            "h": HEIGHT,
        },
        "fieldConfig": {
            "defaults": { "unit": series[0][1], "min": 0, "custom": { "showPoints": "never" } },
            "overrides": [],
        },
        "options": {
            "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom" },
            "tooltip": { "mode": "multi", "sort": "desc" },
        },
        "targets": targets.collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_dashboard_query_filters_by_cluster_and_node() {
        let dashboard = dashboard();
        let panels = dashboard["panels"].as_array().unwrap();
        let mut places: Vec<String> = panels.iter().map(|p| p["gridPos"].to_string()).collect();
        places.sort_unstable();
        places.dedup();
        assert_eq!((places.len(), panels.len()), (21, 21));
        for target in panels.iter().flat_map(|p| p["targets"].as_array().unwrap()) {
            let expr = target["expr"].as_str().unwrap();
            let selectors = expr.matches('{').count();
            assert!(selectors > 0 && !expr.contains("$all"), "{expr}");
            assert_eq!(expr.matches(ALL).count(), selectors, "{expr}");
        }
    }
}
