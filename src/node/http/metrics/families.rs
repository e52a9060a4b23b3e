//! Builds metric families from numbers.

use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// The metric families of one scrape. Families without samples are left out.
#[derive(Default)]
pub(super) struct MetricFamilies(Vec<MetricFamily>);

/// The names and values of a sample's labels.
pub(super) type Labels<const N: usize> = [(&'static str, String); N];

impl MetricFamilies {
    /// Adds a gauge, or a counter if the name ends with `_total`.
    pub(super) fn add(&mut self, name: &str, help: &str, value: f64) {
        self.add_all(name, help, [([], value)]);
    }

    /// Adds the metric `name` with one sample per set of labels. It is a counter if `name` ends in `_total`, and a
    /// gauge otherwise. The samples are sorted, so that each scrape has the same order.
    pub(super) fn add_all<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<N>, f64)>,
    ) {
        let mut samples: Vec<_> = samples.into_iter().collect();
        for (labels, _) in &mut samples {
            labels.sort();
        }
        samples.sort_by(|(a, _), (b, _)| a.cmp(b));
        let is_counter = name.ends_with("_total");
        let metrics = samples.into_iter().map(|(labels, value)| {
            let mut metric = labeled(labels);
            if is_counter {
                let mut counter = Counter::default();
                counter.set_value(value);
                metric.set_counter(counter);
            } else {
                let mut gauge = Gauge::default();
                gauge.set_value(value);
                metric.set_gauge(gauge);
            }
            metric
        });
        let kind = if is_counter {
            MetricType::COUNTER
        } else {
            MetricType::GAUGE
        };
        self.push(kind, name, help, metrics.collect());
    }

    /// Adds the histogram metric `name`, with one series for each set of labels in `samples`.
    pub(super) fn add_histograms<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<N>, Histogram)>,
    ) {
        let metrics = samples.into_iter().map(|(labels, histogram)| {
            let mut metric = labeled(labels);
            metric.set_histogram(histogram);
            metric
        });
        self.push(MetricType::HISTOGRAM, name, help, metrics.collect());
    }

    fn push(&mut self, kind: MetricType, name: &str, help: &str, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        self.0.push(family);
    }

    /// The families, sorted by name.
    pub(super) fn into_sorted(mut self) -> Vec<MetricFamily> {
        self.0.sort_by(|a, b| a.name().cmp(b.name()));
        self.0
    }
}

fn labeled<const N: usize>(labels: Labels<N>) -> Metric {
    let pairs = labels.into_iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    });
    Metric::from_label(pairs.collect())
}

/// Builds a Prometheus histogram. `bounds` has the buckets' upper bounds. `counts` has the number of values in each
/// bucket (not cumulative), followed by the number above the last bound. `sum` is the sum of all values.
pub(super) fn histogram(bounds: &[f64], counts: impl Iterator<Item = u64>, sum: f64) -> Histogram {
    let mut total = 0;
    let mut buckets = Vec::new();
    for (position, count) in counts.enumerate() {
        total += count;
        // Values above the last bound get no bucket here: the encoders add the `+Inf` bucket, which
        // contains all values.
        if let Some(bound) = bounds.get(position) {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(total);
            buckets.push(bucket);
        }
    }
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets);
    histogram.set_sample_count(total);
    histogram.set_sample_sum(sum);
    histogram
}
