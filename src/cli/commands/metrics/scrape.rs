//! Parses Prometheus' classic text format, as served at `/metrics`.
//!
//! If a line is invalid, the error contains it. Types, help texts and timestamps are ignored.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::Regex;

use super::histogram::Histogram;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {number} is not in Prometheus' text format: {line:?}")]
pub(super) struct BadLine {
    number: usize,
    line: String,
}

/// The samples of one scrape by metric name.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Scrape(HashMap<String, Vec<Sample>>);

#[derive(Debug, Clone, PartialEq)]
struct Sample {
    labels: Vec<(String, String)>,
    value: f64,
}

/// A label and its required value.
pub(super) type LabelFilter<'a> = (&'a str, &'a str);

impl Sample {
    fn label(&self, name: &str) -> Option<&str> {
        self.labels
            .iter()
            .find(|(label, _)| label == name)
            .map(|(_, value)| value.as_str())
    }

    fn has(&self, wanted: &[LabelFilter<'_>]) -> bool {
        wanted
            .iter()
            .all(|(name, value)| self.label(name) == Some(value))
    }
}

impl Scrape {
    /// Parses the Prometheus text format. Fails at the first line that is not a sample, a comment or blank.
    pub(super) fn parse(text: &str) -> Result<Self, BadLine> {
        let mut samples: HashMap<String, Vec<Sample>> = HashMap::new();
        for (position, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, sample) = sample(line).ok_or_else(|| BadLine {
                number: position + 1,
                line: line.chars().take(80).collect(),
            })?;
            samples.entry(name).or_default().push(sample);
        }
        Ok(Self(samples))
    }

    /// Sums the samples of the metric `name` whose labels match `filters`. `None` if no sample matches.
    pub(super) fn sum(&self, name: &str, filters: &[LabelFilter<'_>]) -> Option<f64> {
        let mut found = self.samples(name, filters).map(|sample| sample.value);
        let first = found.next()?;
        Some(found.fold(first, |sum, value| sum + value))
    }

    /// The number of samples of the metric `name` whose labels match `filters`.
    pub(super) fn count(&self, name: &str, filters: &[LabelFilter<'_>]) -> usize {
        self.samples(name, filters).count()
    }

    /// The value of `label` in the first positive sample of the metric `name`; `None` if there is none.
    ///
    /// Use it for a metric such as `chronik_metadata_role`, where only the sample of the current state is 1.
    pub(super) fn active_label_value(&self, name: &str, label: &str) -> Option<&str> {
        let mut found = self.samples(name, &[]);
        found.find(|sample| sample.value > 0.0)?.label(label)
    }

    /// The histogram with this name and these labels; `None` if it is missing or its buckets are invalid.
    pub(super) fn histogram(&self, name: &str, labels: &[LabelFilter<'_>]) -> Option<Histogram> {
        let buckets = format!("{name}_bucket");
        let bound = |sample: &Sample| Some((sample.label("le")?.parse().ok()?, sample.value));
        let buckets: Vec<(f64, f64)> = self
            .samples(&buckets, labels)
            .map(bound)
            .collect::<Option<_>>()?;
        Histogram::new(buckets)
    }

    fn samples<'a>(
        &'a self,
        name: &str,
        wanted: &'a [LabelFilter<'a>],
    ) -> impl Iterator<Item = &'a Sample> {
        self.0
            .get(name)
            .into_iter()
            .flatten()
            .filter(move |sample| sample.has(wanted))
    }
}

/// `name{label="value",...} value [timestamp]`
static SAMPLE: LazyLock<Regex> = LazyLock::new(|| {
    let labels = format!(r"\{{(?<labels>(?:[ ,]*{LABEL})*[ ,]*)\}}\s*");
    let name = "(?<name>[a-zA-Z_:][a-zA-Z0-9_:]*)";
    let sample = format!(r"^{name}(?:{labels}|\s+)(?<value>\S+)(?:\s+-?[0-9]+)?$");
    Regex::new(&sample).expect("the expression is valid")
});
/// `name="value"`, with escape sequences in the value.
const LABEL: &str = r#"([^={}," ]+)="((?:[^"\\]|\\.)*)""#;

fn sample(line: &str) -> Option<(String, Sample)> {
    static LABELS: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(LABEL).expect("the expression is valid"));
    let parts = SAMPLE.captures(line)?;
    let labels = parts.name("labels").map_or("", |labels| labels.as_str());
    let labels = LABELS.captures_iter(labels);
    let sample = Sample {
        value: parts["value"].parse().ok()?,
        labels: labels
            .map(|label| (label[1].to_owned(), unescape(&label[2])))
            .collect(),
    };
    Some((parts["name"].to_owned(), sample))
}

fn unescape(text: &str) -> String {
    let mut chars = text.chars();
    let unescaped = std::iter::from_fn(|| match chars.next()? {
        '\\' => chars.next().map(|c| if c == 'n' { '\n' } else { c }),
        c => Some(c),
    });
    unescaped.collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "\
# HELP a_total Help.
# TYPE a_total counter
a_total{topic=\"a\\\"b\\\\c\\nd\",partition=\"0\"} 3
a_total{topic=\"x\",partition=\"1\"} 4.5e1 1700000000000

role{role=\"leader\"} 0
role{role=\"follower\"} 1
plain NaN
h_bucket{le=\"0.1\"} 1
h_bucket{le=\"+Inf\"} 2
";

    #[test]
    fn scraped_metric_values_are_found_by_name_and_label() {
        let scrape = Scrape::parse(TEXT).unwrap();
        assert_eq!(scrape.sum("a_total", &[]), Some(48.0));
        assert_eq!(scrape.sum("a_total", &[("topic", "a\"b\\c\nd")]), Some(3.0));
        assert_eq!(scrape.sum("a_total", &[("topic", "y")]), None);
        assert_eq!(scrape.sum("b_total", &[]), None);
        assert_eq!(scrape.count("a_total", &[]), 2);
        assert_eq!(scrape.active_label_value("role", "role"), Some("follower"));
        assert!(scrape.sum("plain", &[]).unwrap().is_nan());
        assert_eq!(scrape.histogram("h", &[]).unwrap().counts(), [1.0, 1.0]);
        assert_eq!(scrape.histogram("a", &[]), None);
    }

    #[test]
    fn the_prometheus_parser_reports_the_line_number_of_an_invalid_sample() {
        for line in [
            "<html>",
            "a",
            "a b",
            "1a 2",
            "a{b=\"c\" 1",
            "a{b=\"c} 1",
            "a{b} 1",
            "a 1 2 3",
            "a 1 soon",
            "{} 1",
        ] {
            let error = Scrape::parse(&format!("ok 1\n{line}\n")).unwrap_err();
            assert_eq!(error.number, 2, "{line}");
        }
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_text_never_panics(text in "[a-z{}=\",\\\\0-9 \n.+#é-]{0,60}") {
            drop(Scrape::parse(&text));
        }

        #[test]
        fn the_metrics_parser_unescapes_label_values(value in ".{0,12}") {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            prop_assume!(!escaped.contains('\r'));
            let scrape = Scrape::parse(&format!("a{{b=\"{escaped}\"}} 1")).unwrap();
            prop_assert_eq!(scrape.sum("a", &[("b", &value)]), Some(1.0));
        }
    }
}
