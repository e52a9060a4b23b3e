//! `topic`: creates, lists, describes, changes and deletes topics.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};

use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs};
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{Table, similar};
use crate::client::admin::{
    Admin, ClusterView, ConfigEntry, ConfigSource, NewTopic, OffsetSpec, PartitionView, TopicView,
};
use crate::client::{CallError, ErrorCode, bootstrap};
use crate::model::{NodeId, defaults};

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic create orders --partitions 3",
    after_long_help = "Exit codes:\n  0  ok\n  2  usage error\n  5  no such topic, or the broker returned an error\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic describe orders"
)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create a topic
    Create(CreateArgs),
    /// List all topics
    #[command(alias = "ls")]
    List(List),
    /// Show a topic's partitions, leaders, replicas and configuration
    #[command(
        after_help = "Example:\n  chronik-dev topic describe orders",
        after_long_help = "Exit codes:\n  0  ok\n  2  usage error\n  5  no such topic, or the broker did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic describe orders --json"
    )]
    Describe(TopicArg),
    /// Change the number of partitions or the settings of a topic
    Alter(AlterArgs),
    /// Delete a topic and its records
    #[command(
        after_help = "Example:\n  chronik-dev topic delete orders",
        after_long_help = "Exit codes:\n  0  deleted\n  2  usage error\n  5  no such topic, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic delete orders"
    )]
    Delete(TopicArg),
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic create orders --partitions 3 --config retention.ms=3600000",
    after_long_help = "Exit codes:\n  0  created\n  2  usage error\n  5  the topic exists, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic create orders --partitions 3 --config retention.ms=3600000"
)]
struct CreateArgs {
    /// Topic name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Number of partitions [default: set by the cluster]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Replicas of each partition [default: set by the cluster]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Topic setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic alter orders --partitions 6 --config retention.ms=3600000",
    after_long_help = "Exit codes:\n  0  changed\n  2  usage error\n  5  no such topic, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic alter orders --partitions 6 --config retention.ms=3600000"
)]
struct AlterArgs {
    /// Topic name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    changes: TopicChanges,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
struct TopicChanges {
    /// New number of partitions; it can only grow
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Topic setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Topic setting to reset to its default; can be repeated
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    reset: Vec<String>,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic list --json",
    after_long_help = "Exit codes:\n  0  ok\n  2  usage error\n  5  the broker did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic list --json"
)]
struct List {
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
struct TopicArg {
    /// Topic name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    target: TargetArgs,
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not of the form KEY=VALUE"))?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// Creates, lists, describes, alters or deletes topics. Fails if no broker responds, or the broker rejects the request.
pub fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        match &args.action {
            Action::Create(args) => create(printer, args).await,
            Action::List(args) => list(printer, args).await,
            Action::Describe(args) => describe(printer, args).await,
            Action::Alter(args) => alter(printer, args).await,
            Action::Delete(args) => delete(printer, args).await,
        }
    })
}

async fn create(printer: &Printer, args: &CreateArgs) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = controller(&target).await?;
    let topic = NewTopic {
        name: args.name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: args.config.clone(),
    };
    let doing = format!("create topic {:?}", args.name);
    let id = match admin.create_topic(topic.clone()).await {
        Err(error) if !target.has_ready_topics && lacks_defaults(&topic, &error) => {
            admin
                .create_topic(with_our_defaults(topic, &admin).await)
                .await
        }
        created => created,
    };
    let id = id.map_err(|error| target.refused(&doing, &error))?;
    if !target.has_ready_topics {
        bootstrap::wait_for_topic(&target.brokers, &args.name).await;
    }
    printer.say(format!("created topic {}", args.name));
    let id = id.map(|id| id.to_string());
    let outcome = Outcome::new(json!({ "name": args.name, "id": id }));
    Ok(outcome.with_warnings(never_searched(args, &target).into_iter().collect()))
}

/// Whether a broker has rejected a number that was left out. According to KIP-464, it should have used its
/// default.
fn lacks_defaults(topic: &NewTopic, error: &CallError) -> bool {
    match error.code() {
        Some(ErrorCode::INVALID_PARTITIONS) => topic.partitions.is_none(),
        Some(ErrorCode::INVALID_REPLICATION_FACTOR) => topic.replication_factor.is_none(),
        _ => false,
    }
}

async fn with_our_defaults(topic: NewTopic, admin: &Admin) -> NewTopic {
    let view = admin.metadata(Some(&[])).await;
    let brokers = view.map_or(1, |view| view.brokers.len());
    NewTopic {
        partitions: topic.partitions.or(Some(defaults::NUM_PARTITIONS)),
        replication_factor: topic
            .replication_factor
            .or(Some(brokers.min(defaults::REPLICATION_FACTOR) as u16)),
        ..topic
    }
}

/// Warning for a searchable topic in a cluster without search.
fn never_searched(args: &CreateArgs, target: &Target) -> Option<String> {
    let wanted = |(key, value): &(String, String)| key == "searchable.enabled" && value == "true";
    let why = "the cluster was created with --no-search: this topic cannot be searched";
    (target.searchless && args.config.iter().any(wanted)).then(|| why.to_owned())
}

async fn alter(printer: &Printer, args: &AlterArgs) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = controller(&target).await?;
    let altered = change(&target, &admin, args).await;
    target.suggest_topic(&args.name, altered).await?;
    printer.say(format!("changed topic {}", args.name));
    Ok(Outcome::new(json!({ "name": args.name })))
}

/// Changes the settings first, because this step can be repeated if the second one fails.
async fn change(target: &Target, admin: &Admin, args: &AlterArgs) -> Result<(), Failure> {
    let doing = format!("change topic {:?}", args.name);
    let refused = |error: CallError| target.refused(&doing, &error);
    let TopicChanges {
        partitions,
        config,
        reset,
    } = &args.changes;
    if !reset.is_empty() {
        let known = admin.topic_configs(&args.name).await.map_err(refused)?;
        check_reset(reset, &known)?;
    }
    if !(config.is_empty() && reset.is_empty()) {
        let set = config.iter().cloned();
        let set = set.map(|(key, value)| (key, Some(value)));
        let configs = set.chain(reset.iter().map(|key| (key.clone(), None)));
        let altered = admin.alter_configs(&args.name, configs).await;
        altered.map_err(refused)?;
    }
    if let Some(count) = partitions {
        let created = admin.create_partitions(&args.name, *count).await;
        created.map_err(refused)?;
    }
    Ok(())
}

/// Brokers ignore unknown names here, so a typo would look like a success.
fn check_reset(reset: &[String], known: &[ConfigEntry]) -> Result<(), Failure> {
    let names = || known.iter().map(|config| &*config.name);
    let is_unknown = |key: &&String| !names().any(|name| name == **key);
    let Some(unknown) = reset.iter().find(is_unknown) else {
        return Ok(());
    };
    let failure = Failure::usage(format!("there is no topic setting {unknown:?}"));
    let hint = similar(unknown, names()).map(|name| format!("did you mean {name}?"));
    Err(hint.into_iter().fold(failure, Failure::hint))
}

async fn delete(printer: &Printer, args: &TopicArg) -> CommandResult {
    let target = args.target.resolve_named(printer).await?;
    let admin = controller(&target).await?;
    let doing = format!("delete topic {:?}", args.name);
    let deleted = admin.delete_topic(&args.name).await;
    let deleted = deleted.map_err(|error| target.refused(&doing, &error));
    target.suggest_topic(&args.name, deleted).await?;
    printer.say(format!("deleted topic {}", args.name));
    Ok(Outcome::new(json!({ "name": args.name })))
}

async fn controller(target: &Target) -> Result<Admin, Failure> {
    let found = bootstrap::controller(&target.brokers, TIMEOUT).await;
    found.map_err(|error| target.unreachable(&error))
}

async fn any(target: &Target) -> Result<Admin, Failure> {
    let found = bootstrap::any(&target.brokers, TIMEOUT).await;
    Ok(found.map_err(|error| target.unreachable(&error))?.0)
}

async fn list(printer: &Printer, args: &List) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let view = any(&target).await?.metadata(None).await;
    let view = view.map_err(|error| target.refused("list the topics", &error))?;
    if view.topics.is_empty() {
        let create = target.command("topic create NAME");
        printer.say(format!("no topics; {create} creates one"));
    }
    let data: Vec<Value> = view.topics.iter().map(summary).collect();
    Ok(Outcome::new(Value::Array(data)).with_text(list_text(&view.topics)))
}

fn replicas(topic: &TopicView) -> usize {
    let counts = topic
        .partitions
        .iter()
        .map(|partition| partition.replicas.len());
    counts.max().unwrap_or(0)
}

fn summary(topic: &TopicView) -> Value {
    json!({
        "name": topic.name,
        "id": topic.id.map(|id| id.to_string()),
        "partitions": topic.partitions.len(),
        "replication_factor": replicas(topic),
        "internal": topic.internal,
    })
}

fn list_text(topics: &[TopicView]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICAS", ""]);
    for topic in topics {
        let internal = if topic.internal { "internal" } else { "" };
        table.add_row([
            topic.name.clone(),
            topic.partitions.len().to_string(),
            replicas(topic).to_string(),
            internal.to_owned(),
        ]);
    }
    table.text()
}

async fn describe(printer: &Printer, args: &TopicArg) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = any(&target).await?;
    let refused = |error: CallError| target.refused("describe the topic", &error);
    let view = admin.metadata(Some(&[&args.name])).await.map_err(refused)?;
    let topic = view.topic(&args.name);
    let topic = topic.filter(|topic| topic.error.is_none());
    let topic = topic.ok_or_else(|| target.no_topic(&args.name));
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
        let Ok(admin) = Admin::connect(addr, TIMEOUT).await else {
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
    let mut data = summary(topic);
    data["partitions"] = topic.partitions.iter().map(partition).collect();
    data["configs"] = configs.iter().map(config).collect();
    data
}

fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Topic => "topic",
        ConfigSource::Broker => "broker",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_create_detects_that_a_broker_has_no_default_replication_factor() {
        let rejected = |code| CallError::Broker {
            addr: ([127, 0, 0, 1], 1).into(),
            code: ErrorCode(code),
            message: None,
        };
        let topic = NewTopic {
            partitions: Some(5),
            ..NewTopic::default()
        };
        assert_eq!(
            [36, 37, 38].map(|code| lacks_defaults(&topic, &rejected(code))),
            [false, false, true]
        );
    }
}
