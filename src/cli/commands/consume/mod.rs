//! `consume TOPIC`: prints records, one per line, alone or as a member of a consumer group.

mod group;
mod sink;
mod template;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_client::consumer::{
    ConsumeError, Consumer, ConsumerEvent, ConsumerSettings, End, Isolation, Partitions, Start,
};
use chronik_model::parse_duration;
use sink::Sink;

use crate::cli::context::log_position::LogPosition;
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs, no_leader_message};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

/// Kafka's console consumer also starts at the end, but kcat and rpk do not.
const ONLY_NEW: &str = "waiting for new records; --from-beginning or --last 10 prints stored ones";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev consume orders --from-beginning",
    after_long_help = "By default, and with --offset end, the command prints only new records, until --max or Ctrl-C. \
With --from-beginning, --last or another --offset, it prints the records that the topic already has, and then exits. \
Add --follow to wait for new records too.\n\n\
A time for --offset is @-5m, @2026-01-31, @2026-01-31T09:00:00 (UTC, unless it has a zone), or @ and the milliseconds since 1970.\n\n\
With --group, the partitions are shared with the group's other consumers. Any client with the range assignor can join. \
Reading starts at the group's committed offset. A group without one reads only new records, unless you add --from-beginning. \
Reading continues until --max or Ctrl-C. Printed records are committed every half second and at the end.\n\n\
--format is a template with {topic} {partition} {offset} {timestamp} {key} {value} {headers} \\t and \\n, or the word json. \
Instead of these fields, a template may use the placeholders of kcat and rpk: %t %p %o %k %h, %s or %v for the value, and %T or %d for the timestamp.\n\n\
Exit codes:\n  0    ok\n  2    usage error\n  3    a partition had no leader for 10 s, or --timeout has passed\n  5    no such topic or partition, or the group rejected this consumer\n  6    no such cluster, or not running\n\n\
Example:\n  chronik-dev consume orders --offset 10 --max 5 --format '{partition}@{offset} {key}={value}'"
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// Topic name
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topic: String,
    /// Start at the earliest offset
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Start of each partition: start, end, an offset, -N before the end, or a time such as @-5m
    #[arg(short, long, value_name = "WHERE", allow_negative_numbers = true)]
    offset: Option<LogPosition>,
    /// Start with the last N records of the topic
    #[arg(long, alias = "tail", value_name = "N", conflicts_with_all = ["offset", "from_beginning", "group"])]
    last: Option<u32>,
    /// Read only this partition
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
    /// Join this consumer group, and commit the printed records
    #[arg(short, long, value_name = "NAME", conflicts_with_all = ["offset", "partition"],
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Stop after this number of records
    #[arg(short = 'n', short_alias = 'c', long, aliases = ["max-messages", "num", "count"], value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Wait for new records at the end
    #[arg(short, long)]
    follow: bool,
    /// Leave out aborted and open transactions
    #[arg(long)]
    read_committed: bool,
    /// json, or a template
    #[arg(long, value_name = "FORMAT", default_value = "{value}")]
    format: String,
    /// Do not decode records with the Schema Registry
    #[arg(long)]
    raw: bool,
    /// Give up if a partition cannot be read, or the group cannot be joined, for this long
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    target: TargetArgs,
}

impl Args {
    fn start(&self) -> Start {
        match self.offset {
            Some(LogPosition::Offset(offset)) => Start::Offset(offset),
            Some(LogPosition::Start | LogPosition::BeforeEnd(_) | LogPosition::Time(_)) => {
                Start::Earliest
            }
            None if self.from_beginning || self.last.is_some() => Start::Earliest,
            Some(LogPosition::End) | None => Start::Latest,
        }
    }

    fn isolation(&self) -> Isolation {
        if self.read_committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }

    fn end(&self) -> End {
        if self.follow || self.group.is_some() || self.start() == Start::Latest {
            End::Never
        } else {
            End::Now
        }
    }
}

/// Prints a topic's records. Fails if no broker responds, or the topic or partition does not exist.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(read(printer, args))
}

async fn read(printer: &Printer, args: &Args) -> CommandResult {
    let target = args.target.resolve(printer).await?;
    let result = match &args.group {
        Some(group) => group::read(printer, args, &target, group).await,
        None => alone(printer, args, &target).await,
    };
    target.suggest_topic(&args.topic, result).await
}

async fn alone(printer: &Printer, args: &Args, target: &Target) -> CommandResult {
    let settings = ConsumerSettings {
        bootstrap: target.brokers.clone(),
        topic: args.topic.clone(),
        partitions: partitions(args, target).await?,
        start: args.start(),
        end: args.end(),
        isolation: args.isolation(),
        place_within: args.timeout,
        give_up_after: args.timeout,
    };
    let mut leaderless = pin!(leaderless(args, target));
    let mut consumer = tokio::select! {
        opened = Consumer::open(settings) => {
            opened.map_err(|error| failure(target, &args.topic, error))?
        }
        failure = &mut leaderless => return Err(failure),
    };
    if args.start() == Start::Latest {
        printer.print_progress(ONLY_NEW);
    }
    let mut reading = TopicPrinter {
        printer,
        target,
        sink: Sink::new(printer, args, target),
        cut: BTreeMap::new(),
    };
    let interrupted = tokio::select! {
        read = reading.run(&args.topic, &mut consumer) => read.map(|()| false)?,
        failure = &mut leaderless => return Err(failure),
        _interrupt = tokio::signal::ctrl_c() => true,
    };
    // Ctrl-C is the normal end of a consumer that waits for new records. With `End::Now`, the
    // consumer ends by itself, so after Ctrl-C its output is incomplete, which is an error.
    if interrupted && args.end() == End::Now {
        return Err(Failure::interrupted());
    }
    let mut positions: BTreeMap<u32, i64> = consumer.positions().collect();
    positions.extend(reading.cut);
    Ok(reading.sink.into_outcome(&positions))
}

/// The partitions to read, with their first offsets if these depend on the log.
async fn partitions(args: &Args, target: &Target) -> Result<Partitions, Failure> {
    let selected = args.partition.map_or(Partitions::All, Partitions::One);
    let position = match args.offset {
        Some(position @ (LogPosition::BeforeEnd(_) | LogPosition::Time(_))) => position,
        None if args.last.is_some() => LogPosition::End,
        _ => return Ok(selected),
    };
    target.require_topic(&args.topic).await?;
    let starts: BTreeMap<_, _> = target
        .run_admin("find the first offsets", async |admin| {
            let mut starts = position.offsets(admin, &args.topic, args.partition).await?;
            if let Some(count) = args.last {
                let ranges = admin.offset_ranges(&args.topic, args.partition).await?;
                let last = admin
                    .last_records(&args.topic, &ranges, count as usize)
                    .await?;
                starts.extend(
                    last.iter()
                        .map(|(partition, record)| (*partition, record.offset)),
                );
            }
            Ok(starts)
        })
        .await?
        .into_iter()
        .map(|(partition, offset)| (partition, Some(offset)))
        .collect();
    // The consumer reports a partition that does not exist.
    Ok(if starts.is_empty() {
        selected
    } else {
        Partitions::From(starts)
    })
}

/// Waits until [`Target::wait_for_leaderless`] reports a partition that this command reads, and returns the
/// error.
async fn leaderless(args: &Args, target: &Target) -> Failure {
    let is_read = |partition| args.partition.is_none_or(|wanted| wanted == partition);
    loop {
        let mut found = target.wait_for_leaderless(&args.topic).await;
        found.retain(|leaderless| is_read(leaderless.partition));
        if !found.is_empty() {
            return Failure::new(
                Exit::NotReady,
                FailureCode::NoAnswer,
                no_leader_message(&found),
            )
            .hint(target.replicas_down_hint());
        }
    }
}

struct TopicPrinter<'a> {
    printer: &'a Printer,
    target: &'a Target,
    sink: Sink<'a>,
    /// The offset of the first record that was fetched but not printed because of `--max`, by
    /// partition. It replaces the consumer's position, which is after all fetched records.
    cut: BTreeMap<u32, i64>,
}

impl TopicPrinter<'_> {
    async fn run(&mut self, topic: &str, consumer: &mut Consumer) -> Result<(), Failure> {
        while !self.sink.is_full() {
            let next = consumer.next().await;
            match next.map_err(|error| failure(self.target, topic, error))? {
                Some(ConsumerEvent::Records { partition, records }) => {
                    let next = self.sink.add_records(partition, &records).await?;
                    let last = records.last().map(|record| record.offset + 1);
                    self.cut
                        .extend(next.filter(|_| next != last).map(|next| (partition, next)));
                }
                Some(other) => report(self.printer, &other),
                None => break,
            }
        }
        Ok(())
    }
}

/// Prints consumer events other than records.
fn report(printer: &Printer, event: &ConsumerEvent) {
    match event {
        ConsumerEvent::Records { .. } => {}
        ConsumerEvent::Transactional => printer.print_progress(
            "the topic has transactions; --read-committed leaves out aborted and open ones",
        ),
        ConsumerEvent::Trouble(error) => {
            printer.print_verbose(format!("{error}; looking up the leader"));
        }
        ConsumerEvent::Skipped {
            partition,
            from,
            to,
        } => printer.warn(format!(
            "partition {partition}: records from offset {from} to before {to} no longer exist"
        )),
    }
}

fn failure(target: &Target, topic: &str, error: ConsumeError) -> Failure {
    match error {
        ConsumeError::Bootstrap(error) => target.unreachable(&error),
        ConsumeError::NoTopic(topic) => target.no_topic(&topic),
        ConsumeError::NoPartition { .. } => target.no_partition(topic, error.to_string()),
        ConsumeError::Stuck { .. } => {
            Failure::new(Exit::NotReady, FailureCode::NoAnswer, error.to_string())
                .hint(target.status_hint())
        }
        // No broker returned the offsets in time: an outage. The next arm handles an unknown topic.
        ConsumeError::OffsetsUnknown { ref source, .. }
            if source.code() != Some(ErrorCode::UNKNOWN_TOPIC) =>
        {
            Failure::new(Exit::NotReady, FailureCode::NoAnswer, error.to_string())
                .hint(target.status_hint())
        }
        ConsumeError::OffsetsUnknown {
            ref source,
            partition,
        }
        | ConsumeError::Offsets {
            ref source,
            partition,
        } => target.request_failure(
            &format!("find the offsets of partition {partition}"),
            source,
        ),
    }
}
