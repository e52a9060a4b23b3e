//! The chart of acks: the number of records committed in each tenth of a second, and outages.
//!
//! The chart counts the records by which the high watermark of each partition rises. A producer
//! with acks=all gets its ack when the high watermark passes the record, so the chart shows the
//! acks of all clients. The dashboard samples the high watermarks twice for each column. If nodes
//! report different ones, the highest counts. Internal topics (`__consumer_offsets`) are left out.
//! The first sample of a partition adds no records.
//!
//! A partition is *stalled* if it received records steadily and now receives none. The chart marks
//! each column in which a partition is stalled. Samples are 50 ms apart, so a stall of a tenth of a
//! second always covers a whole interval between two samples, and marks at least one column. If all
//! nodes are healthy during the first half second of a stall, the chart assumes that the producers
//! have stopped, and removes the marks.

use std::collections::{HashMap, VecDeque};

use chronik_model::{NodeStatus, TopicId};

/// Number of samples in each column of the chart.
const SAMPLES: u32 = 2;
/// Number of columns that are kept: one minute, more than any screen shows.
const KEPT: usize = 600;
/// A partition receives records steadily after this many samples (half a second) with at least
/// [`FLOW`] records.
const STEADY: u32 = 10;
/// Maximum of [`PartitionRate::steady`], which counts samples with at least [`FLOW`] records.
/// Without a maximum, a long flow that becomes slow would count as steady for too long.
const MAX_STEADY: u32 = 2 * STEADY;
/// Minimum number of records in a sample of a steady flow. A slower flow has samples without
/// records although no partition is stalled.
const FLOW: i64 = 2;
/// [`PartitionRate::steady`] decreases by this number for each sample that has records, but fewer
/// than [`FLOW`].
const WEAKENS: u32 = 2;
/// After this many stalled samples (fifteen seconds), the producers count as stopped, even if the
/// cluster is not healthy.
const ENDED: u32 = 300;
/// If the cluster is healthy during this many stalled samples (half a second), the producers have
/// stopped. An outage would be visible in the nodes' statuses by then.
const ENDED_IF_HEALTHY: u32 = 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Column {
    pub acked: u64,
    pub stalled: usize,
}

impl Column {
    /// Whether the column shows an outage: no record was acked, and at least one partition was stalled.
    pub(crate) fn is_outage(self) -> bool {
        self.acked == 0 && self.stalled > 0
    }
}

/// The data of the chart. The newest column is the last one.
#[derive(Debug, Default)]
pub(crate) struct AckChart {
    flows: HashMap<(TopicId, u32), PartitionRate>,
    columns: VecDeque<Column>,
    open: Column,
    filled: u32,
}

/// The flow of records to one partition.
#[derive(Debug, Default)]
struct PartitionRate {
    high: i64,
    risen: i64,
    steady: u32,
    stalled: u32,
    /// Number of samples since the stall began; `None` if the cluster was unhealthy in one of them.
    healthy_samples: Option<u32>,
}

/// The state of a partition according to one sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SampleResult {
    Usual,
    /// No records, although some were expected.
    Stalled,
    /// The producers have stopped, so the stall was no outage. The value is the length of the stall
    /// in samples.
    Ended(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    /// Every node answers, is ready, is connected to all peers and knows all leaders.
    Well,
    Troubled,
}

/// The nodes' statuses at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct StatusSample {
    /// Number of sampling intervals since the last sample: more than 1 if samples were skipped.
    pub spans: u32,
    pub seen: Vec<NodeStatus>,
    /// Number of nodes that did not answer.
    pub silent: usize,
}

impl AckChart {
    /// Adds the records acked since the previous sample to the chart. Returns whether the chart has changed.
    pub(crate) fn add_sample(&mut self, sample: &StatusSample) -> bool {
        let (acked, stalled) = self.count(sample);
        let spans = u64::from(sample.spans);
        let mut changed = false;
        for span in 0..spans {
            // The records are spread evenly over the intervals that the sample covers.
            let share = acked * (span + 1) / spans - acked * span / spans;
            changed |= self.fill(share, stalled);
        }
        changed
    }

    fn count(&mut self, sample: &StatusSample) -> (u64, usize) {
        let highest = highest(&sample.seen);
        if sample.silent == 0 {
            // All nodes answered, so a partition that no node reports belongs to a deleted topic.
            self.flows.retain(|key, _| highest.contains_key(key));
        }
        for (key, high) in highest {
            let new = || PartitionRate {
                high,
                ..PartitionRate::default()
            };
            self.flows.entry(key).or_insert_with(new).rise(high);
        }
        let risen: i64 = self.flows.values().map(|flow| flow.risen).sum();
        let health = sample.health();
        let results: Vec<SampleResult> = self
            .flows
            .values_mut()
            .map(|flow| flow.settle(sample.spans, health))
            .collect();
        let mut stalled = 0;
        for result in results {
            match result {
                SampleResult::Usual => {}
                SampleResult::Stalled => stalled += 1,
                SampleResult::Ended(samples) => self.clear_marks(samples),
            }
        }
        (risen as u64, stalled)
    }

    /// Removes one partition's marks from the columns of the last `samples` samples, because its
    /// stall was no outage.
    fn clear_marks(&mut self, samples: u32) {
        let columns = samples.div_ceil(SAMPLES) as usize;
        self.open.stalled = self.open.stalled.saturating_sub(1);
        for column in self.columns.iter_mut().rev().take(columns) {
            column.stalled = column.stalled.saturating_sub(1);
        }
    }

    fn fill(&mut self, acked: u64, stalled: usize) -> bool {
        self.open.acked += acked;
        self.open.stalled = self.open.stalled.max(stalled);
        self.filled += 1;
        if self.filled < SAMPLES {
            return false;
        }
        self.filled = 0;
        let column = std::mem::take(&mut self.open);
        let changed =
            column != Column::default() || self.columns.iter().any(|old| *old != Column::default());
        self.columns.push_back(column);
        if self.columns.len() > KEPT {
            self.columns.pop_front();
        }
        changed
    }

    /// Returns up to `max_columns` of the chart's latest columns, oldest first.
    pub(crate) fn latest_columns(
        &self,
        max_columns: usize,
    ) -> impl DoubleEndedIterator<Item = Column> {
        let skipped = self.columns.len().saturating_sub(max_columns);
        self.columns.iter().skip(skipped).copied()
    }

    /// The number of records acked in the last second.
    pub(crate) fn rate(&self) -> u64 {
        self.latest_columns(10).map(|column| column.acked).sum()
    }

    /// Returns the length, in columns, of the longest outage within the chart's latest `max_columns`. A column shows an
    /// outage if no record was acked and at least one partition was stalled.
    pub(crate) fn longest_outage(&self, max_columns: usize) -> usize {
        let mut longest = 0;
        let mut run = 0;
        for column in self.latest_columns(max_columns) {
            run = if column.is_outage() { run + 1 } else { 0 };
            longest = longest.max(run);
        }
        longest
    }

    /// Returns how many partitions were acking records steadily but have stopped, as of the chart's latest time
    /// interval.
    pub(crate) fn stalled_partition_count(&self) -> usize {
        self.columns.back().map_or(0, |column| column.stalled)
    }

    /// Marks all partitions as idle, so that stopping the dashboard's test load is not shown as an outage.
    pub(crate) fn mark_all_idle(&mut self) {
        for flow in self.flows.values_mut() {
            flow.steady = 0;
        }
    }
}

impl PartitionRate {
    /// Records a new high watermark. Ignores one that is lower than the last: a lagging follower
    /// reports it while the leader is down.
    fn rise(&mut self, high: i64) {
        self.risen = (high - self.high).max(0);
        self.high = self.high.max(high);
    }

    fn settle(&mut self, spans: u32, health: Health) -> SampleResult {
        let risen = std::mem::take(&mut self.risen);
        if risen > 0 {
            self.steady = if risen >= FLOW * i64::from(spans) {
                (self.steady + spans).min(MAX_STEADY)
            } else {
                // A sample just before an outage may have few records. It lowers the counter only a
                // little, so that the flow still counts as steady.
                self.steady.saturating_sub(WEAKENS * spans)
            };
            self.stalled = 0;
            return SampleResult::Usual;
        }
        if self.steady < STEADY || self.stalled > ENDED {
            self.steady = 0;
            self.stalled = 0;
            return SampleResult::Usual;
        }
        self.stall(spans, health)
    }

    fn stall(&mut self, spans: u32, health: Health) -> SampleResult {
        let before = if self.stalled == 0 {
            Some(0)
        } else {
            self.healthy_samples
        };
        self.stalled += spans;
        self.healthy_samples = before
            .filter(|_| health == Health::Well)
            .map(|samples| samples + spans);
        match self.healthy_samples {
            Some(samples) if samples >= ENDED_IF_HEALTHY => {
                self.steady = 0;
                self.stalled = 0;
                SampleResult::Ended(samples)
            }
            _ => SampleResult::Stalled,
        }
    }
}

impl StatusSample {
    fn health(&self) -> Health {
        let well = |node: &NodeStatus| {
            let linked = node.links.iter().all(|link| link.linked && link.alive);
            let led = node.partitions.iter().all(|one| one.leader.is_some());
            node.ready && !node.leaving && linked && led
        };
        if self.silent == 0 && self.seen.iter().all(well) {
            Health::Well
        } else {
            Health::Troubled
        }
    }
}

fn highest(seen: &[NodeStatus]) -> HashMap<(TopicId, u32), i64> {
    let mut highest = HashMap::new();
    let partitions = seen.iter().flat_map(|node| &node.partitions);
    for partition in partitions.filter(|partition| !partition.topic.starts_with("__")) {
        let key = (partition.topic_id, partition.partition);
        let high = highest.entry(key).or_insert(partition.high_watermark);
        *high = (*high).max(partition.high_watermark);
    }
    highest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::ui::model::fixture::{node, partition};

    fn sample(high: i64) -> StatusSample {
        StatusSample {
            spans: 1,
            seen: vec![node(1, vec![partition("t", 0, 1, high)])],
            silent: 0,
        }
    }

    /// Ten columns of a steady flow of five records per sample. Returns the last high watermark.
    fn steady(chart: &mut AckChart) -> i64 {
        for number in 0..=20 {
            chart.add_sample(&sample(1_000 + 5 * number));
        }
        1_100
    }

    fn shape(chart: &AckChart) -> String {
        let shape = |column: Column| match column {
            gap if gap.is_outage() => 'x',
            Column { acked: 0, .. } => '.',
            Column { stalled: 0, .. } => '#',
            Column { .. } => '%',
        };
        chart.latest_columns(KEPT).map(shape).collect()
    }

    #[test]
    fn the_ack_chart_ignores_records_acked_before_it_started_sampling() {
        let mut chart = AckChart::default();
        assert!(!chart.add_sample(&sample(1_000_000)));
        assert!(!chart.add_sample(&sample(1_000_000)));
        assert_eq!(chart.rate(), 0);
        assert_eq!(shape(&chart), ".");
    }

    #[test]
    fn the_ack_chart_shows_a_100_ms_stall_even_if_it_spans_two_columns() {
        for offset in 0..2 {
            let mut chart = AckChart::default();
            let high = steady(&mut chart);
            for number in 1..=offset {
                chart.add_sample(&sample(high + 5 * number));
            }
            let high = high + 5 * offset;
            chart.add_sample(&sample(high));
            chart.add_sample(&sample(high));
            for number in 1..=4 {
                chart.add_sample(&sample(high + 5 * number));
            }
            let shape = shape(&chart);
            assert!(shape.contains('x') || shape.contains("%%"), "{shape}");
        }
    }

    #[test]
    fn the_chart_does_not_show_an_idle_cluster_as_an_outage() {
        let mut chart = AckChart::default();
        for _ in 0..100 {
            assert!(!chart.add_sample(&sample(7)));
        }
        chart.add_sample(&sample(1_007));
        assert!(chart.add_sample(&sample(1_007)), "a burst shows");
        for _ in 0..20 {
            chart.add_sample(&sample(1_007));
        }
        assert_eq!(chart.longest_outage(KEPT), 0, "a burst's end is no outage");
    }

    #[test]
    fn the_chart_shows_an_outage_while_no_node_responds() {
        let mut chart = AckChart::default();
        let high = steady(&mut chart);
        let silence = StatusSample {
            spans: 1,
            seen: Vec::new(),
            silent: 3,
        };
        // One sample completes the open column, and each two more make a column.
        for _ in 0..9 {
            chart.add_sample(&silence);
        }
        assert_eq!(chart.longest_outage(KEPT), 4);
        assert_eq!(chart.stalled_partition_count(), 1);
        chart.add_sample(&sample(high + 5));
        chart.add_sample(&sample(high + 10));
        assert_eq!(chart.stalled_partition_count(), 0);
    }

    #[test]
    fn the_chart_shows_an_outage_if_acks_slow_down_and_then_stop() {
        let mut chart = AckChart::default();
        let high = steady(&mut chart);
        for high in [high + 1, high + 2, high + 2, high + 2, high + 2] {
            chart.add_sample(&sample(high));
        }
        assert_eq!(chart.stalled_partition_count(), 1);
    }

    #[test]
    fn the_chart_shows_no_outage_when_the_user_stops_the_producer_load() {
        let mut chart = AckChart::default();
        let high = steady(&mut chart);
        chart.mark_all_idle();
        for _ in 0..4 {
            chart.add_sample(&sample(high));
        }
        assert_eq!(chart.stalled_partition_count(), 0);
    }

    #[test]
    fn the_chart_shows_no_outage_when_producers_stop_sending_to_a_healthy_cluster() {
        let mut chart = AckChart::default();
        let high = steady(&mut chart);
        for _ in 0..ENDED_IF_HEALTHY - 1 {
            chart.add_sample(&sample(high));
        }
        assert!(chart.stalled_partition_count() > 0, "it could be one");
        chart.add_sample(&sample(high));
        chart.add_sample(&sample(high));
        assert_eq!(
            (chart.stalled_partition_count(), chart.longest_outage(KEPT)),
            (0, 0)
        );
    }

    #[test]
    fn the_chart_still_shows_a_past_outage_after_the_partition_regains_a_leader() {
        let mut chart = AckChart::default();
        let high = steady(&mut chart);
        let mut leaderless = sample(high);
        leaderless.seen[0].partitions[0].leader = None;
        for _ in 0..ENDED {
            chart.add_sample(&leaderless);
        }
        assert!(chart.stalled_partition_count() > 0);
        for _ in 0..ENDED_IF_HEALTHY {
            chart.add_sample(&sample(high));
        }
        assert_eq!(chart.stalled_partition_count(), 0);
        assert!(
            chart.longest_outage(KEPT) as u32 >= ENDED / SAMPLES - 1,
            "and stays on record"
        );
    }

    #[test]
    fn deleting_a_topic_is_not_shown_as_an_outage() {
        let mut chart = AckChart::default();
        steady(&mut chart);
        let without = StatusSample {
            spans: 2,
            seen: vec![node(1, Vec::new())],
            silent: 0,
        };
        chart.add_sample(&without);
        assert_eq!(chart.stalled_partition_count(), 0);
    }

    #[test]
    fn the_chart_spreads_acks_over_several_columns_after_a_delayed_status_poll() {
        let mut chart = AckChart::default();
        chart.add_sample(&sample(0));
        chart.add_sample(&StatusSample {
            spans: 7,
            ..sample(100)
        });
        let columns: Vec<u64> = chart
            .latest_columns(KEPT)
            .map(|column| column.acked)
            .collect();
        assert_eq!(columns, [14, 28, 29, 29]);
    }
}
