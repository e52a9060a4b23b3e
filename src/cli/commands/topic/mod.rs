//! `topic`: creates, lists, describes, changes and deletes topics.

mod show;

use chronik_client::admin::{Admin, ConfigEntry, NewTopic};
use chronik_client::{CallError, ErrorCode, bootstrap};
use chronik_model::configs::check_topic_config;
use chronik_model::{TopicId, closest_match, defaults};
use clap::builder::NonEmptyStringValueParser;
use indexmap::IndexSet;
use serde::Serialize;
use serde_json::json;

use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::to_json;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic create orders --partitions 3",
    after_long_help = "Exit codes:\n  0  ok\n  2  usage error\n  5  no such topic, or the broker returned an error\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic describe orders"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create topics
    Create(CreateArgs),
    /// List all topics
    #[command(alias = "ls")]
    List(List),
    /// Show a topic's partitions, leaders, replicas and configuration
    #[command(
        alias = "show",
        after_help = "Example:\n  chronik-dev topic describe orders",
        after_long_help = "Exit codes:\n  0  ok\n  2  usage error\n  5  no such topic, or the broker did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic describe orders --json"
    )]
    Describe(TopicArg),
    /// Change the number of partitions or the settings of a topic
    #[command(alias = "alter-config")]
    Alter(AlterArgs),
    /// Delete all records of a topic, and keep the topic and its offsets
    #[command(visible_alias = "empty", aliases = ["purge", "trim"], after_help = "Example:\n  chronik-dev topic truncate orders", after_long_help = "Exit codes:\n  0  emptied\n  2  usage error\n  5  no such topic, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic truncate orders")]
    Truncate(TopicArg),
    /// Delete topics and their records
    #[command(
        after_help = "Example:\n  chronik-dev topic delete orders",
        after_long_help = "Exit codes:\n  0  deleted\n  2  usage error\n  5  no such topic, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic delete orders"
    )]
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev topic create orders --partitions 3 --config retention.ms=3600000",
    after_long_help = "Exit codes:\n  0  created\n  2  usage error\n  5  the topic exists, or the broker returned an error or did not answer\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev topic create orders --partitions 3 --config retention.ms=3600000"
)]
struct CreateArgs {
    /// Topic names
    #[arg(value_name = "NAME", required = true, value_parser = NonEmptyStringValueParser::new())]
    names: Vec<String>,
    /// Leave a topic that exists as it is, instead of failing
    #[arg(long)]
    if_not_exists: bool,
    /// Number of partitions [default: set by the cluster]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Replicas of each partition [default: set by the cluster]
    #[arg(short, long, alias = "replicas", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Topic setting; can be repeated
    #[arg(short, long, alias = "topic-config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "chronik-dev topic alter [OPTIONS] <NAME>",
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
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Topic setting; can be repeated
    #[arg(short, long, alias = "set", value_name = "KEY=VALUE", value_parser = key_value)]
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

#[derive(Debug, clap::Args)]
struct DeleteArgs {
    /// Topic names
    #[arg(value_name = "NAME", required = true, value_parser = NonEmptyStringValueParser::new())]
    names: Vec<String>,
    /// Skip a topic that does not exist, instead of failing
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// The JSON output of `topic delete` and `group delete`.
#[derive(Serialize)]
pub(crate) struct Deletion<'a> {
    /// The first name on the command line.
    pub name: &'a str,
    pub deleted: IndexSet<&'a String>,
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not of the form KEY=VALUE"))?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// Creates, lists, describes, alters or deletes topics. Fails if no broker responds, or the broker rejects the request.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        match &args.action {
            Action::Create(args) => create(printer, args).await,
            Action::List(args) => show::list(printer, args).await,
            Action::Describe(args) => show::describe(printer, args).await,
            Action::Alter(args) => alter(printer, args).await,
            Action::Truncate(args) => truncate(printer, args).await,
            Action::Delete(args) => delete(printer, args).await,
        }
    })
}

/// Tries all topics, and then fails with the first error.
async fn create(printer: &Printer, args: &CreateArgs) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = controller(&target).await?;
    let mut topics = Vec::new();
    let mut failures = Vec::new();
    for name in &args.names {
        let topic = NewTopic {
            name: name.clone(),
            partitions: args.partitions,
            replication_factor: args.replication_factor,
            configs: args.config.clone(),
        };
        match create_one(&target, &admin, topic).await {
            Ok(id) => {
                printer.print_progress(format!("created topic {name}"));
                topics.push(
                    json!({ "name": name, "id": id.map(|id| id.to_string()), "created": true }),
                );
            }
            Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TOPIC_EXISTS) => {
                printer.print_progress(format!("topic {name} exists"));
                topics.push(json!({ "name": name, "id": null, "created": false }));
            }
            Err(error) => {
                failures.push(target.request_failure(&format!("create topic {name:?}"), &error));
            }
        }
    }
    if let Some(failure) = failures
        .into_iter()
        .reduce(|first, later| first.fact(later.message))
    {
        return Err(failure);
    }
    let outcome =
        Outcome::new(json!({ "name": topics[0]["name"], "id": topics[0]["id"], "topics": topics }));
    Ok(outcome.with_warnings(config_notes(&args.config, &target).collect()))
}

async fn create_one(
    target: &Target,
    admin: &Admin,
    topic: NewTopic,
) -> Result<Option<TopicId>, CallError> {
    let id = match admin.create_topic(topic.clone()).await {
        Err(error) if !target.has_ready_topics && lacks_defaults(&topic, &error) => {
            admin
                .create_topic(with_our_defaults(topic.clone(), admin).await)
                .await?
        }
        created => created?,
    };
    if !target.has_ready_topics {
        bootstrap::wait_for_topic(&target.brokers, &topic.name).await;
    }
    Ok(id)
}

fn config_notes(configs: &[(String, String)], target: &Target) -> impl Iterator<Item = String> {
    configs
        .iter()
        .filter(|_| target.has_own_settings)
        .filter_map(|(name, value)| check_topic_config(name, value).ok()?.note(name))
}

async fn truncate(printer: &Printer, args: &TopicArg) -> CommandResult {
    let target = args.target.resolve_for_change().await?;
    let name = &args.name;
    target
        .suggest_topic(name, target.require_topic(name).await)
        .await?;
    let is_allowed = target
        .run_admin(&format!("empty topic {name:?}"), async |admin| match admin
            .empty_topic(name)
            .await
        {
            Err(error) if error.code() == Some(ErrorCode::POLICY_VIOLATION) => Ok(false),
            result => result.map(|()| true),
        })
        .await?;
    if !is_allowed {
        return Err(Failure::new(
            Exit::Precondition,
            FailureCode::Refused,
            format!("the cleanup policy of topic {name:?} does not allow deleting records"),
        )
        .hint(target.command_line(&format!(
            "topic alter {name} --config cleanup.policy=compact,delete"
        ))));
    }
    printer.print_progress(format!("emptied topic {name}"));
    Ok(Outcome::new(json!({ "name": name })))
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

async fn alter(printer: &Printer, args: &AlterArgs) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let admin = controller(&target).await?;
    let altered = change(&target, &admin, args).await;
    target.suggest_topic(&args.name, altered).await?;
    printer.print_progress(format!("changed topic {}", args.name));
    Ok(Outcome::new(json!({ "name": args.name }))
        .with_warnings(config_notes(&args.changes.config, &target).collect()))
}

/// Changes the settings first, because this step can be repeated if the second one fails.
async fn change(target: &Target, admin: &Admin, args: &AlterArgs) -> Result<(), Failure> {
    let doing = format!("change topic {:?}", args.name);
    let refused = |error: CallError| target.request_failure(&doing, &error);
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
        let set = config
            .iter()
            .cloned()
            .map(|(key, value)| (key, Some(value)));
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
    let hint = closest_match(unknown, names()).map(|name| format!("did you mean {name}?"));
    Err(hint.into_iter().fold(failure, Failure::hint))
}

/// Deletes no topic if one is missing, because that word may not have been meant as a topic.
async fn delete(printer: &Printer, args: &DeleteArgs) -> CommandResult {
    let target = args.target.resolve_for_change().await?;
    let admin = controller(&target).await?;
    if args.names.len() > 1 && !args.if_exists {
        for name in &args.names {
            let found = target.require_topic(name).await.map_err(|mut failure| {
                if failure.code == FailureCode::NoTopic {
                    failure.hints = vec!["--if-exists skips missing topics".into()];
                }
                failure.fact("no topic was deleted")
            });
            target.suggest_topic(name, found).await?;
        }
    }
    let mut deleted = IndexSet::new();
    for name in args.names.iter().collect::<IndexSet<_>>() {
        // A verdict counts each request as a change, so a missing topic gets none.
        let is_missing = |failure: Failure| failure.code == FailureCode::NoTopic;
        if args.if_exists && target.require_topic(name).await.is_err_and(is_missing) {
            continue;
        }
        match admin.delete_topic(name).await {
            Ok(()) => {
                printer.print_progress(format!("deleted topic {name}"));
                deleted.insert(name);
            }
            Err(error) if args.if_exists && error.code() == Some(ErrorCode::UNKNOWN_TOPIC) => {}
            Err(error) => {
                let failure = target.request_failure(&format!("delete topic {name:?}"), &error);
                return target.suggest_topic(name, Err(failure)).await;
            }
        }
    }
    Ok(Outcome::new(to_json(&Deletion {
        name: &args.names[0],
        deleted,
    })))
}

async fn controller(target: &Target) -> Result<Admin, Failure> {
    let found = bootstrap::connect_to_controller(&target.brokers, TIMEOUT).await;
    found.map_err(|error| target.unreachable(&error))
}

async fn any(target: &Target) -> Result<Admin, Failure> {
    let found = bootstrap::connect_any(&target.brokers, TIMEOUT).await;
    Ok(found.map_err(|error| target.unreachable(&error))?.0)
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
