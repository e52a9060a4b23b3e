//! Tests of the text format, and of families without samples.

use std::time::Duration;

use prometheus::TextEncoder;
use prometheus::proto::MetricFamily;

use super::components::{add_requests, add_syncs};
use super::families::MetricFamilies;
use crate::broker::BrokerStats;
use crate::storage::StorageStats;

/// One family of each kind, with a label that needs escaping.
fn families() -> Vec<MetricFamily> {
    let mut families = MetricFamilies::default();
    let labels = [("version", "0.1.0"), ("topic", "a\"b\\c\nd")];
    let labels = labels.map(|(name, value)| (name, value.to_owned()));
    families.add_all("chronik_build_info", "Build.", [(labels, 1.0)]);
    families.add("chronik_ready", "1 when \"ready\".", 1.0);
    let fetches = ([("api", "Fetch".to_owned())], 3.0);
    families.add_all("chronik_requests_total", "Requests.", [fetches]);
    families.add("chronik_wal_bytes_total", "Bytes\\written.", 7.0);
    families.add("process_cpu_seconds_total", "CPU.", 0.25);
    let mut families = families.into_sorted();
    let mut syncs = MetricFamilies::default();
    add_syncs(&mut syncs, &storage());
    families.extend(syncs.into_sorted());
    families
}

fn storage() -> StorageStats {
    let mut storage = StorageStats {
        sync_us: 2_500_000,
        ..StorageStats::default()
    };
    storage.syncs[0] = 2;
    storage.syncs[3] = 5;
    // This sync took longer than every bucket's bound.
    storage.syncs[storage.syncs.len() - 1] = 1;
    storage
}

#[test]
fn the_text_matches_its_snapshot() {
    let text = TextEncoder::new().encode_to_string(&families()).unwrap();
    insta::assert_snapshot!(text);
}

#[test]
fn kafka_api_latency_histograms_are_exported_even_before_the_first_request() {
    let mut families = MetricFamilies::default();
    add_requests(&mut families, &BrokerStats::default());
    let text = TextEncoder::new()
        .encode_to_string(&families.into_sorted())
        .unwrap();
    for api in ["Produce", "Fetch", "Metadata", "JoinGroup"] {
        let all = format!("chronik_request_seconds_bucket{{api=\"{api}\",le=\"+Inf\"}} 0\n");
        assert!(text.contains(&all), "{text}");
    }
    let bounds = BrokerStats::LATENCY_BOUNDS;
    assert_eq!(bounds[bounds.len() - 1], Duration::from_millis(2_500));
}
