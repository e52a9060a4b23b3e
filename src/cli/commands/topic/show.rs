//! `topic list` and `topic describe`.

use std::collections::BTreeMap;

use chronik_client::CallError;
use chronik_client::admin::{
    Admin, ClusterView, ConfigEntry, ConfigSource, OffsetSpec, PartitionView, TopicSize, TopicView,
    topic_sizes,
};
use chronik_model::NodeId;
use serde::Serialize;
use serde_json::{Value, json};

use super::{List, TIMEOUT, TopicArg, any};
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::tables::or_dash;
use crate::cli::output::render::{Table, format_bytes, to_json};

/// Lists all topics. Fails if no broker answers.
pub(super) async fn list(printer: &Printer, args: &List) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let view = any(&target)
        .await?
        .metadata(None)
        .await
        .map_err(|error| target.request_failure("list the topics", &error))?;
    if view.topics.is_empty() {
        let create = target.command_line("topic create NAME");
        printer.print_progress(format!("no topics; {create} creates one"));
    }
    let sizes = topic_sizes(&view).await;
    let rows: Vec<_> = view
        .topics
        .iter()
        .map(|topic| ListedTopic {
            summary: TopicSummary::of(topic),
            size: sizes[&topic.name],
        })
        .collect();
    Ok(Outcome::new(to_json(&rows)).with_text(list_text(&rows)))
}

/// A row of `topic list`.
#[derive(Serialize)]
struct ListedTopic<'a> {
    #[serde(flatten)]
    summary: TopicSummary<'a>,
    #[serde(flatten)]
    size: TopicSize,
}

#[derive(Serialize)]
struct TopicSummary<'a> {
    name: &'a str,
    /// `None` if the brokers have no topic ids.
    id: Option<String>,
    partitions: usize,
    replication_factor: usize,
    internal: bool,
}

impl<'a> TopicSummary<'a> {
    fn of(topic: &'a TopicView) -> Self {
        Self {
            name: &topic.name,
            id: topic.id.map(|id| id.to_string()),
            partitions: topic.partitions.len(),
            replication_factor: replicas(topic),
            internal: topic.internal,
        }
    }
}

fn replicas(topic: &TopicView) -> usize {
    topic
        .partitions
        .iter()
        .map(|partition| partition.replicas.len())
        .max()
        .unwrap_or(0)
}

fn list_text(topics: &[ListedTopic<'_>]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE", ""]);
    for ListedTopic {
        summary: topic,
        size,
    } in topics
    {
        let internal = if topic.internal { "internal" } else { "" };
        table.add_row([
            topic.name.to_owned(),
            topic.partitions.to_string(),
            topic.replication_factor.to_string(),
            or_dash(size.records),
            or_dash(size.bytes.map(|bytes| format_bytes(bytes as f64))),
            internal.to_owned(),
        ]);
    }
    table.text()
}

/// Describes the partitions and configs of a topic. Fails if it does not exist, or no broker answers.
pub(super) async fn describe(printer: &Printer, args: &TopicArg) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = any(&target).await?;
    let refused = |error: CallError| target.request_failure("describe the topic", &error);
    let view = admin.metadata(Some(&[&args.name])).await.map_err(refused)?;
    let topic = view.topic(&args.name);
    let topic = topic
        .filter(|topic| topic.error.is_none())
        .ok_or_else(|| target.no_topic(&args.name));
    let topic = target.suggest_topic(&args.name, topic).await?;
    let configs = admin.topic_configs(&args.name).await.map_err(refused)?;
    let extents = extents(&view, topic).await;
    let data = described(topic, &extents, &configs);
    Ok(Outcome::new(data).with_text(described_text(topic, &extents, &configs)))
}

/// The earliest and the latest offset of each partition whose leader answered.
type OffsetRanges = BTreeMap<u32, (i64, i64)>;

async fn extents(view: &ClusterView, topic: &TopicView) -> OffsetRanges {
    let mut leaders: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
    for partition in &topic.partitions {
        if let Some(leader) = partition.leader {
            leaders.entry(leader).or_default().push(partition.index);
        }
    }
    let mut found = OffsetRanges::new();
    for (leader, partitions) in leaders {
        let Some(addr) = view.addr(leader) else {
            continue;
        };
        // If the leader does not answer, the offsets of its partitions are shown as unknown.
        let Ok(admin) = Admin::connect(&addr, TIMEOUT).await else {
            continue;
        };
        for partition in partitions {
            if let Ok(extent) = extent(&admin, &topic.name, partition).await {
                found.insert(partition, extent);
            }
        }
    }
    found
}

async fn extent(admin: &Admin, topic: &str, partition: u32) -> Result<(i64, i64), CallError> {
    let first = admin
        .list_offset(topic, partition, OffsetSpec::Earliest)
        .await?;
    let next = admin
        .list_offset(topic, partition, OffsetSpec::Latest)
        .await?;
    Ok((first, next))
}

fn described(topic: &TopicView, extents: &OffsetRanges, configs: &[ConfigEntry]) -> Value {
    let partition = |partition: &PartitionView| {
        let extent = extents.get(&partition.index);
        json!({
            "partition": partition.index,
            "leader": partition.leader,
            "epoch": partition.epoch,
            "replicas": partition.replicas,
            "isr": partition.isr,
            "log_start": extent.map(|extent| extent.0),
            "log_end": extent.map(|extent| extent.1),
            "error": partition.error.map(|error| error.to_string()),
        })
    };
    let config = |config: &ConfigEntry| json!({ "name": config.name, "value": config.value, "source": source(config.source) });
    let mut data = to_json(&TopicSummary::of(topic));
    data["partitions"] = topic.partitions.iter().map(partition).collect();
    data["configs"] = configs.iter().map(config).collect();
    data
}

fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Topic => "topic",
        ConfigSource::Broker | ConfigSource::DynamicBroker => "broker",
        ConfigSource::Default => "default",
        ConfigSource::Other(_) => "other",
    }
}

fn described_text(topic: &TopicView, extents: &OffsetRanges, configs: &[ConfigEntry]) -> String {
    let mut table = Table::new(&["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "OFFSETS"]);
    for partition in &topic.partitions {
        let extent = extents.get(&partition.index);
        let trouble = partition.error.map(|error| error.to_string());
        let leader = partition.leader.map(|leader| leader.to_string());
        table.add_row([
            partition.index.to_string(),
            leader.or(trouble).unwrap_or_else(|| "none".to_owned()),
            partition.epoch.to_string(),
            ids(&partition.replicas),
            ids(&partition.isr),
            extent.map_or_else(
                || "unknown".to_owned(),
                |(first, next)| format!("{first}..{next}"),
            ),
        ]);
    }
    let id = topic
        .id
        .map_or_else(String::new, |id| format!(" (id {id})"));
    let mut lines = vec![format!("{}{id}", topic.name), table.text()];
    let set = configs
        .iter()
        .filter(|config| config.source == ConfigSource::Topic);
    for config in set {
        let value = config.value.as_deref().unwrap_or("(hidden)");
        lines.push(format!("{}={value}", config.name));
    }
    lines.join("\n")
}

fn ids(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    nodes.join(",")
}
