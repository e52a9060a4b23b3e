//! Metrics of the broker and the storage.

use chronik_protocol::api::SUPPORTED_APIS;

use super::families::{MetricFamilies, histogram};
use crate::broker::{BrokerStats, Counter};
use crate::storage::{SYNC_BOUNDS_US, StorageStats};

/// Adds the metrics of Kafka connections, traffic and requests.
pub(super) fn add_broker(families: &mut MetricFamilies, stats: &BrokerStats) {
    let connections = stats.connections.get() as f64;
    families.add("chronik_connections", "Kafka connections now.", connections);
    for (name, help, counter) in [
        (
            "chronik_connections_accepted_total",
            "Kafka connections accepted.",
            &stats.accepted,
        ),
        (
            "chronik_connections_refused_total",
            "Kafka connections rejected at the connection limit.",
            &stats.refused,
        ),
        (
            "chronik_connections_faulty_total",
            "Kafka connections closed after an invalid request.",
            &stats.faulty,
        ),
        (
            "chronik_request_bytes_total",
            "Bytes of Kafka requests.",
            &stats.bytes_in,
        ),
        (
            "chronik_response_bytes_total",
            "Bytes of Kafka responses.",
            &stats.bytes_out,
        ),
        (
            "chronik_produced_bytes_total",
            "Bytes of record batches appended.",
            &stats.produced_bytes,
        ),
        (
            "chronik_produced_batches_total",
            "Record batches appended.",
            &stats.produced_batches,
        ),
        (
            "chronik_fetched_bytes_total",
            "Bytes of record batches sent to consumers.",
            &stats.fetched_bytes,
        ),
    ] {
        families.add(name, help, counter.get() as f64);
    }
    add_requests(families, stats);
}

/// Adds the request count and the latency histogram of each Kafka API.
pub(super) fn add_requests(families: &mut MetricFamilies, stats: &BrokerStats) {
    let apis = || {
        SUPPORTED_APIS
            .iter()
            .map(|served| format!("{:?}", served.key))
            .map(|name| [("api", name)])
            .zip(&stats.apis.0)
    };
    families.add_all(
        "chronik_requests_total",
        "Completed Kafka requests, by API.",
        apis().map(|(labels, api)| (labels, api.requests.get() as f64)),
    );
    let bounds = BrokerStats::LATENCY_BOUNDS.map(|bound| bound.as_secs_f64());
    let latencies = apis().map(|(labels, api)| {
        let counts = api.buckets.iter().map(Counter::get);
        let seconds = api.micros.get() as f64 / 1e6;
        (labels, histogram(&bounds, counts, seconds))
    });
    let help = "Time from a request to its response, by API.";
    families.add_histograms("chronik_request_seconds", help, latencies);
}

/// Adds the metrics of the write-ahead log and of checkpoints.
pub(super) fn add_storage(families: &mut MetricFamilies, stats: &StorageStats) {
    for (name, help, value) in [
        (
            "chronik_wal_bytes_total",
            "Bytes written to the write-ahead log.",
            stats.wal_bytes,
        ),
        (
            "chronik_wal_records_total",
            "Records written to the write-ahead log.",
            stats.records,
        ),
        (
            "chronik_wal_batches_total",
            "Batches of the write-ahead log, one sync each.",
            stats.batches,
        ),
        (
            "chronik_checkpoints_total",
            "Checkpoints of the storage.",
            stats.checkpoints,
        ),
        (
            "chronik_torn_tails_total",
            "Incomplete batches dropped when the log was opened.",
            stats.torn_tails,
        ),
    ] {
        families.add(name, help, value as f64);
    }
    add_syncs(families, stats);
}

/// Adds the histogram of the write-ahead log's sync times.
pub(super) fn add_syncs(families: &mut MetricFamilies, stats: &StorageStats) {
    let bounds = SYNC_BOUNDS_US.map(|bound| bound as f64 / 1e6);
    let seconds = stats.sync_us as f64 / 1e6;
    let syncs = histogram(&bounds, stats.syncs.iter().copied(), seconds);
    let help = "Time of one sync of the write-ahead log.";
    families.add_histograms("chronik_wal_sync_seconds", help, [([], syncs)]);
}
