//! Writes metric families as OpenMetrics 1.0.0 text.
//!
//! The `prometheus` crate writes only the classic format. `prometheus-client` writes OpenMetrics,
//! but only from its own registry. So this module encodes the families of the `prometheus` crate.
//!
//! Differences from the classic format: the family names of counters have no `_total` and those of
//! infos no `_info`, units are declared, bucket bounds are floats, and the text ends with `# EOF`.
//! Exemplars and `_created` series are optional and left out.
//!
//! <https://prometheus.io/docs/specs/om/open_metrics_spec/>

use std::fmt::Write as _;

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

/// The base units that our metric names end with.
const UNITS: [&str; 2] = ["seconds", "bytes"];

/// Renders the metrics in the OpenMetrics text format, including the final `# EOF`.
pub(super) fn encode(families: &[MetricFamily]) -> String {
    let mut text = String::new();
    for family in families {
        write_family(&mut text, family);
    }
    text.push_str("# EOF\n");
    text
}

/// How a metric family is written in OpenMetrics.
struct OpenMetricsFamily<'a> {
    kind: &'static str,
    name: &'a str,
    suffix: &'static str,
}

fn shape(family: &MetricFamily) -> OpenMetricsFamily<'_> {
    let full = family.name();
    let (kind, suffix) = match family.get_field_type() {
        MetricType::COUNTER => ("counter", "_total"),
        MetricType::HISTOGRAM => ("histogram", ""),
        MetricType::GAUGE if full.ends_with("_info") => ("info", "_info"),
        MetricType::GAUGE => ("gauge", ""),
        MetricType::SUMMARY | MetricType::UNTYPED => unreachable!("we make none: {full}"),
    };
    OpenMetricsFamily {
        kind,
        name: full.strip_suffix(suffix).unwrap_or(full),
        suffix,
    }
}

fn write_family(text: &mut String, family: &MetricFamily) {
    let OpenMetricsFamily { kind, name, suffix } = shape(family);
    line(text, format_args!("# TYPE {name} {kind}"));
    let unit = |unit: &&&str| {
        let before = name.strip_suffix(**unit);
        before.is_some_and(|before| before.ends_with('_'))
    };
    if let Some(unit) = UNITS.iter().find(unit) {
        line(text, format_args!("# UNIT {name} {unit}"));
    }
    line(
        text,
        format_args!("# HELP {name} {}", escaped(family.help())),
    );
    for metric in family.get_metric() {
        match family.get_field_type() {
            MetricType::HISTOGRAM => write_histogram(text, name, metric),
            kind => {
                let value = match kind {
                    MetricType::COUNTER => metric.get_counter().get_value(),
                    _ => metric.get_gauge().get_value(),
                };
                let labels = labels(metric.get_label(), None);
                line(text, format_args!("{name}{suffix}{labels} {value}"));
            }
        }
    }
}

fn write_histogram(text: &mut String, name: &str, metric: &Metric) {
    let histogram = metric.get_histogram();
    let count = histogram.get_sample_count();
    for bucket in histogram.get_bucket() {
        let labels = labels(metric.get_label(), Some(&bound(bucket.upper_bound())));
        let count = bucket.cumulative_count();
        line(text, format_args!("{name}_bucket{labels} {count}"));
    }
    let all = labels(metric.get_label(), Some("+Inf"));
    let labels = labels(metric.get_label(), None);
    let sum = histogram.get_sample_sum();
    line(text, format_args!("{name}_bucket{all} {count}"));
    line(text, format_args!("{name}_sum{labels} {sum}"));
    line(text, format_args!("{name}_count{labels} {count}"));
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a string takes everything");
}

/// Formats the upper bound of a histogram bucket, with `.0` if it is a whole number. The same bound
/// must always have the same text, because each text is a separate series.
fn bound(bound: f64) -> String {
    format!("{bound:?}")
}

fn labels(pairs: &[LabelPair], le: Option<&str>) -> String {
    let pairs = pairs.iter().map(|pair| (pair.name(), pair.value()));
    let all: Vec<String> = pairs
        .chain(le.map(|le| ("le", le)))
        .map(|(name, value)| format!("{name}=\"{}\"", escaped(value)))
        .collect();
    if all.is_empty() {
        return String::new();
    }
    format!("{{{}}}", all.join(","))
}

fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('"', "\\\"");
    text.replace('\n', "\\n")
}
