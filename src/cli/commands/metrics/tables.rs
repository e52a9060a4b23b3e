//! Formats the summary of metrics: two tables, with small plots on a terminal, or JSON.

use serde_json::{Value, json};

use super::{LatencyScope, NodeDigest, NodeFigures, OperationFigures, Quantile};
use crate::cli::output::render::tables::or_dash;
use crate::cli::output::render::{Style, Table, format_bytes, to_json};

/// The blocks of a plot, lowest first.
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Width of the CPU bar.
const BAR: usize = 10;

/// Formats the output of `metrics`: the headline, a summary table of the nodes, and a traffic table.
pub(super) fn render(headline: &str, nodes: &[NodeDigest], style: Style) -> String {
    let mut parts = vec![
        headline.to_owned(),
        String::new(),
        summary(nodes, style),
        String::new(),
        traffic(nodes, style),
    ];
    let mut figures = nodes.iter().filter_map(|node| node.figures.as_ref().ok());
    if figures.any(|figures| kinds(figures).iter().any(|(.., kind)| since_start(kind))) {
        let star = "* since the node's start, because there was none in the time that was measured";
        parts.push(style.dim(star));
    }
    parts.join("\n")
}

/// The operations of a node, one for each table row: name, unit and figures.
fn kinds(figures: &NodeFigures) -> [(&'static str, &'static str, &OperationFigures); 3] {
    [
        ("produce", "requests", &figures.produce),
        ("fetch", "requests", &figures.fetch),
        ("sync", "syncs", &figures.sync),
    ]
}

/// Whether the latency covers the time since the node's start, not only the measured time.
fn since_start(operation: &OperationFigures) -> bool {
    let latency = operation.latency.as_ref();
    latency.is_some_and(|latency| latency.over == LatencyScope::SinceStart)
}

fn summary(nodes: &[NodeDigest], style: Style) -> String {
    let mut table = Table::new(&[
        "NODE",
        "STATE",
        "METADATA",
        "LEADS",
        "LAG",
        "CPU",
        "MEMORY",
        "FILES",
        "LEADER CHANGES",
        "CAMPAIGNS",
        "WON",
    ]);
    for node in nodes {
        let name = node.node.to_string();
        match &node.figures {
            Ok(figures) => table.add_row(summary_row(name, figures, style)),
            Err(_) => table.add_row([name, style.red("✗ silent")]),
        }
    }
    table.render_to_fit(style)
}

fn summary_row(name: String, figures: &NodeFigures, style: Style) -> Vec<String> {
    let state = if figures.ready {
        style.green("● ready")
    } else {
        style.yellow("◐ not ready")
    };
    let metadata = match (&figures.role, figures.term) {
        (Some(role), Some(term)) if role == "leader" => format!("controller (term {term})"),
        (Some(role), Some(term)) => format!("{role} (term {term})"),
        _ => String::from("-"),
    };
    let repairing = match figures.repairing {
        0 => String::new(),
        count => format!(", {count} repairing"),
    };
    vec![
        name,
        state,
        metadata,
        format!("{}/{}{repairing}", figures.led, figures.partitions),
        whole(figures.lag_records),
        cpu(figures.cpu_percent, style),
        or_dash(figures.memory_bytes.map(format_bytes)),
        whole(figures.open_files),
        whole(figures.leader_changes),
        whole(figures.candidacies),
        whole(figures.elections_won),
    ]
}

/// CPU usage in percent, on a terminal with a bar. A full bar means one core.
fn cpu(percent: Option<f64>, style: Style) -> String {
    let Some(percent) = percent else {
        return or_dash(percent);
    };
    let number = format!("{percent:.0} %");
    if !style.can_redraw() {
        return number;
    }
    let full = (percent / 100.0 * BAR as f64)
        .round()
        .clamp(0.0, BAR as f64) as usize;
    format!("{}{} {number}", "█".repeat(full), "░".repeat(BAR - full))
}

fn traffic(nodes: &[NodeDigest], style: Style) -> String {
    let mut headers = vec!["NODE", "OPERATION", "BYTES/S", "PER SECOND", "P50", "P99"];
    if style.can_redraw() {
        headers.extend(["BYTES OVER TIME", "LATENCY HISTOGRAM"]);
    }
    let mut table = Table::new(&headers);
    for node in nodes {
        let mut name = node.node.to_string();
        let Ok(figures) = &node.figures else { continue };
        for (what, noun, kind) in kinds(figures) {
            let latency = kind.latency.as_ref();
            let mut row = vec![
                std::mem::take(&mut name),
                what.to_owned(),
                or_dash(kind.bytes_per_s.map(format_bytes)),
                or_dash(kind.per_s.map(|rate| format!("{rate:.0} {noun}"))),
                or_dash(latency.map(|latency| quantile(latency.p50, latency.over))),
                or_dash(latency.map(|latency| quantile(latency.p99, latency.over))),
            ];
            if style.can_redraw() {
                row.push(style.cyan(&spark(&kind.course_bytes_per_s)));
                row.push(latency.map_or_else(String::new, |found| spark(&found.counts)));
            }
            table.add_row(row);
        }
    }
    table.render_to_fit(style)
}

/// Plots values as blocks, scaled to the largest value. If all are 0, all blocks are the lowest.
fn spark(values: &[f64]) -> String {
    let most = values.iter().copied().fold(0.0, f64::max);
    let top = (BLOCKS.len() - 1) as f64;
    let block = |value: &f64| {
        let height = if most > 0.0 { value / most * top } else { 0.0 };
        // A value above 0 never gets the lowest block.
        let least = f64::from(u8::from(*value > 0.0));
        BLOCKS[height.round().max(least) as usize]
    };
    values.iter().map(block).collect()
}

fn quantile(quantile: Quantile, over: LatencyScope) -> String {
    let star = match over {
        LatencyScope::Window => "",
        LatencyScope::SinceStart => "*",
    };
    match quantile {
        Quantile::About(seconds) => format!("{:.2} ms{star}", seconds * 1e3),
        Quantile::MoreThan(seconds) => format!("> {:.0} ms{star}", seconds * 1e3),
    }
}

fn whole(number: Option<f64>) -> String {
    or_dash(number.map(|number| format!("{number:.0}")))
}

/// Returns a node's state and metrics summary as JSON. Unknown values are null.
pub(super) fn json(node: &NodeDigest) -> Value {
    let (mut data, state, reason) = match &node.figures {
        Ok(figures) if figures.ready => (to_json(figures), "ready", None),
        Ok(figures) => (to_json(figures), "not ready", None),
        Err(reason) => (json!({}), "silent", Some(reason)),
    };
    data["id"] = json!(node.node);
    data["name"] = json!(node.node.to_string());
    data["state"] = json!(state);
    data["reason"] = json!(reason);
    data
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;

    use super::*;
    use crate::cli::commands::metrics::{Latency, digest, samples};

    fn nodes() -> Vec<NodeDigest> {
        vec![
            NodeDigest {
                node: NodeId(1),
                figures: Ok(digest(&samples::three_scrapes()).unwrap()),
            },
            NodeDigest {
                node: NodeId(2),
                figures: Err("cannot connect".to_owned()),
            },
        ]
    }

    #[test]
    fn a_pipe_gets_plain_tables() {
        let text = render("cluster dev, over 2s", &nodes(), Style::plain());
        assert!(!text.contains(['\u{1b}', '▁', '█', '░']), "{text}");
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_terminal_gets_plots() {
        let text = render("cluster dev, over 2s", &nodes(), Style::on_a_terminal());
        insta::assert_snapshot!(console::strip_ansi_codes(&text));
    }

    #[test]
    fn a_narrow_terminal_gets_only_the_columns_that_fit() {
        let style = Style::on_a_terminal_of(80);
        let text = render("cluster dev, over 2s", &nodes(), style);
        insta::assert_snapshot!(console::strip_ansi_codes(&text));
        assert!(
            text.lines()
                .all(|line| console::measure_text_width(line) <= 80)
        );
    }

    #[test]
    fn json_output_has_every_figure() {
        let data: Value = nodes().iter().map(json).collect();
        insta::assert_json_snapshot!(data);
    }

    #[test]
    fn sparkline_bars_scale_with_their_values() {
        assert_eq!(spark(&[0.0, 1.0, 700.0, 350.0]), "▁▂█▅");
        assert_eq!(spark(&[0.0, 0.0]), "▁▁");
        assert_eq!(spark(&[]), "");
    }

    #[test]
    fn byte_counts_are_formatted_with_a_unit() {
        let shown = [0.0, 999.0, 1500.0, 43e6, 2.5e9].map(format_bytes);
        assert_eq!(shown, ["0 B", "999 B", "1.5 kB", "43.0 MB", "2.5 GB"]);
    }

    #[test]
    fn a_quantile_above_the_last_bucket_is_shown_as_a_lower_bound() {
        let latency = Latency {
            p50: Quantile::About(0.001),
            p99: Quantile::MoreThan(2.5),
            counts: Vec::new(),
            over: LatencyScope::Window,
        };
        assert_eq!(quantile(latency.p99, latency.over), "> 2500 ms");
        assert_eq!(json!(latency)["exceeds"], json!(["p99"]));
    }
}
