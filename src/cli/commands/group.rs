//! `group`: lists, describes, resets and deletes consumer groups.

use std::collections::BTreeSet;

use chronik_client::admin::{ClusterAdmin, GroupDescription};
use chronik_supervisor::escape;
use indexmap::IndexSet;

use super::topic::Deletion;
use crate::cli::context::log_position::LogPosition;
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{Table, format_count, to_json};

const EXIT_CODES: &str = "\
Exit codes:
  0  ok
  2  usage error
  5  no such group or topic, the group has members, or the broker returned an error
  6  no such cluster, or not running";

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  chronik-dev group describe billing", after_long_help = format!("{EXIT_CODES}\n\nExample:\n  chronik-dev group describe billing"))]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List all groups with their lag
    #[command(alias = "ls")]
    #[command(after_help = "Example:\n  chronik-dev group list", after_long_help = format!("{EXIT_CODES}\n\nExample:\n  chronik-dev group list"))]
    List(TargetArgs),
    /// Show a group's members, offsets and lag
    #[command(alias = "show")]
    #[command(after_help = "Example:\n  chronik-dev group describe billing", after_long_help = format!("{EXIT_CODES}\n\nExample:\n  chronik-dev group describe billing"))]
    Describe(GroupArg),
    /// Move the committed offsets of a group that has no members
    #[command(alias = "seek")]
    #[command(after_help = "Example:\n  chronik-dev group reset billing --to start", after_long_help = format!("{EXIT_CODES}\n\nExample:\n  chronik-dev group reset billing --to start"))]
    Reset(ResetArgs),
    /// Delete groups that have no members, with their offsets
    #[command(after_help = "Example:\n  chronik-dev group delete billing", after_long_help = format!("{EXIT_CODES}\n\nExample:\n  chronik-dev group delete billing"))]
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
struct DeleteArgs {
    /// Group ids
    #[arg(value_name = "NAME", required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    names: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
struct GroupArg {
    /// Group id
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Args)]
struct ResetArgs {
    /// start, end, an offset, or a time: @-5m, @2026-01-31T09:00:00Z, @MS since 1970
    #[arg(long, value_name = "WHERE", value_parser = destination)]
    to: LogPosition,
    /// Only these topics [default: those with a committed offset]
    #[arg(long, alias = "topics", value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,
    #[command(flatten)]
    group: GroupArg,
}

/// Refuses a negative number, which Kafka's tool counts from the committed offset, and `consume` from the end.
fn destination(text: &str) -> Result<LogPosition, &'static str> {
    match text.parse()? {
        LogPosition::BeforeEnd(_) => Err("an offset cannot be negative"),
        position => Ok(position),
    }
}

/// Lists, describes, resets or deletes consumer groups. Fails if no broker answers, if the group does not exist, or
/// if a group that is to be changed has members.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        match &args.action {
            Action::List(target) => list(printer, &target.resolve(printer).await?).await,
            Action::Describe(group) => {
                describe(&group.target.resolve(printer).await?, &group.name).await
            }
            Action::Reset(args) => {
                reset(&args.group.target.resolve_for_change().await?, args).await
            }
            Action::Delete(args) => delete(printer, args).await,
        }
    })
}

async fn list(printer: &Printer, target: &Target) -> CommandResult {
    let groups = target
        .run_admin("list the groups", ClusterAdmin::groups)
        .await?;
    let outcome = Outcome::new(to_json(&groups));
    if groups.is_empty() {
        printer.print_progress("no groups");
        return Ok(outcome);
    }
    let mut table = Table::new(&["GROUP", "STATE", "MEMBERS", "LAG"]);
    for group in groups {
        table.add_row([
            escape(&group.name),
            group.state,
            group.members.len().to_string(),
            number(group.lag),
        ]);
    }
    Ok(outcome.with_text(table.text()))
}

async fn describe(target: &Target, name: &str) -> CommandResult {
    let group = find(target, name)
        .await?
        .ok_or_else(|| no_group(target, name))?;
    let mut partitions = Table::new(&[
        "TOPIC",
        "PARTITION",
        "COMMITTED",
        "LOG END",
        "LAG",
        "MEMBER",
    ]);
    for row in &group.partitions {
        partitions.add_row([
            escape(&row.topic),
            row.partition.to_string(),
            number(row.committed),
            number(row.log_end),
            number(row.lag),
            escape(row.member.as_deref().unwrap_or("-")),
        ]);
    }
    let mut members = Table::new(&["MEMBER", "CLIENT", "HOST"]);
    for member in &group.members {
        members.add_row([&member.id, &member.client_id, &member.host].map(|text| escape(text)));
    }
    let size = format_count(group.members.len() as u64, "member");
    let mut parts = vec![format!(
        "{}: {}, {size}, lag {}",
        escape(name),
        group.state,
        number(group.lag)
    )];
    parts.extend((!group.partitions.is_empty()).then(|| partitions.text()));
    parts.extend((!group.members.is_empty()).then(|| members.text()));
    Ok(Outcome::new(to_json(&group)).with_text(parts.join("\n\n")))
}

async fn reset(target: &Target, args: &ResetArgs) -> CommandResult {
    let name = &args.group.name;
    let group = find_without_members(target, name).await?;
    let mut topics: BTreeSet<String> = args.topic.iter().cloned().collect();
    if topics.is_empty() {
        let group = group.ok_or_else(|| no_group(target, name))?;
        topics.extend(group.partitions.into_iter().map(|row| row.topic));
    }
    if topics.is_empty() {
        return Err(
            Failure::usage(format!("group {name:?} has no committed offsets"))
                .hint("name its topics with --topic"),
        );
    }
    for topic in &topics {
        target
            .suggest_topic(topic, target.require_topic(topic).await)
            .await?;
    }
    for topic in &topics {
        target
            .run_admin("commit the offsets", async |admin| {
                admin
                    .commit(name, topic, &args.to.offsets(admin, topic, None).await?)
                    .await
            })
            .await?;
    }
    describe(target, name).await
}

/// Deletes no group unless all exist and have no members.
async fn delete(printer: &Printer, args: &DeleteArgs) -> CommandResult {
    let target = args.target.resolve_for_change().await?;
    let names: IndexSet<&String> = args.names.iter().collect();
    for name in &names {
        find_without_members(&target, name)
            .await?
            .ok_or_else(|| no_group(&target, name))?;
    }
    for name in &names {
        target
            .run_admin("delete the group", async |admin| {
                admin.delete_group(name).await
            })
            .await?;
        printer.print_progress(format!("deleted group {}", escape(name)));
    }
    Ok(Outcome::new(to_json(&Deletion {
        name: &args.names[0],
        deleted: names,
    })))
}

async fn find(target: &Target, name: &str) -> Result<Option<GroupDescription>, Failure> {
    target
        .run_admin("describe the group", async |admin| admin.group(name).await)
        .await
}

async fn find_without_members(
    target: &Target,
    name: &str,
) -> Result<Option<GroupDescription>, Failure> {
    match find(target, name).await? {
        Some(group) if !group.members.is_empty() => {
            let members = format_count(group.members.len() as u64, "member");
            Err(Failure::new(
                Exit::Precondition,
                FailureCode::GroupNotEmpty,
                format!("group {name:?} has {members}"),
            )
            .hint("stop its consumers; one that was killed stays until its session times out"))
        }
        group => Ok(group),
    }
}

fn no_group(target: &Target, name: &str) -> Failure {
    Failure::new(
        Exit::Precondition,
        FailureCode::NoGroup,
        format!("there is no group {name:?}"),
    )
    .hint(target.command_line("group list"))
}

fn number(value: Option<i64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
