//! `GET /metrics`: the node's metrics in Prometheus' text format.
//!
//! Values are read from the components on each scrape; this module has no counters of its own. A
//! value that this node does not know is left out, never reported as 0.

mod components;
mod families;
mod node;
mod partitions;
mod process;
#[cfg(test)]
mod tests;

use families::MetricFamilies;
use prometheus::TextEncoder;

use super::StatusSources;

/// Renders all metrics of this node. Fails if the Prometheus encoder rejects a metric family.
pub(super) fn render(sources: &StatusSources) -> prometheus::Result<String> {
    let status = sources.status();
    let mut families = MetricFamilies::default();
    node::add(&mut families, sources, &status);
    partitions::add(&mut families, &sources.cluster, &status.partitions);
    components::add_broker(&mut families, &sources.broker);
    components::add_storage(&mut families, &sources.storage.stats());
    process::add(&mut families);
    TextEncoder::new().encode_to_string(&families.into_sorted())
}
