//! `produce TOPIC`: sends the lines of stdin, or generated records.

mod input;
mod record_args;
mod too_large;

use std::io::IsTerminal;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::producer::{
    Acked, Acks, AttemptError, Failed, Idempotence, OpenError, Producer, ProducerEvent,
    ProducerSettings, PushError,
};
use chronik_client::{CallError, ClientError, ErrorCode, LeaderlessPartition};
use chronik_project::json_error_message;
use chronik_registry::client::Encoder;
use clap::builder::NonEmptyStringValueParser;
use input::{Line, MAX_LINE, Source};
use serde_json::{Value, json};
use tokio::time::Instant;
use too_large::{TooLarge, topic_limit};

use super::bench::acks_parser;
use crate::cli::context::duration::millis;
use crate::cli::context::full_disk::FullDisk;
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs, no_leader_message};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::format_count;

/// Topic setting: the maximum size of a batch.
const MAX_BYTES: &str = "max.message.bytes";
/// A line of this many bytes fits the default of that setting.
const USUAL_LINE: usize = 1_000_000;
/// Minimum time between two error messages on stderr. During an outage, attempts fail every few
/// milliseconds.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of an attempt to reach a broker. After a failed attempt, the user gets a message.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to retry if no broker accepts connections.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry while the brokers have no majority. The producer retries a batch for the same
/// time.
const GIVE_UP_AFTER: Duration = Duration::from_mins(1);
/// KAFKA_STORAGE_ERROR: the answer of a leader whose disk is full.
const STORAGE_ERROR: ErrorCode = ErrorCode(56);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  echo 'alice:hello' | chronik-dev produce orders --key-separator :",
    after_long_help = "Records with a key go to the same partition as with Kafka's own clients. Records without a key go to all partitions in turn. \
Each batch is retried for up to a minute. With --acks all, the producer is idempotent. \
A batch that is too large for the topic is split. A single record that is too large ends the command.\n\n\
Exit codes:\n  0    all records were acked\n  1    some records were not acked\n  2    usage error\n  5    no such topic or partition\n  6    no such cluster, or not running\n  130  interrupted\n\n\
Example:\n  chronik-dev produce orders --count 1000 --size 512"
)]
pub(crate) struct Args {
    /// Topic name; the topic must exist
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    topic: String,
    #[command(flatten)]
    record: record_args::RecordArgs,
    /// Send all records to this partition
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
    /// Required acknowledgements
    #[arg(long, value_name = "WHO", default_value = "all", value_parser = acks_parser())]
    acks: Acks,
    /// Send this number of generated records instead of stdin
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Size of each generated record in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100, requires = "count", value_parser = clap::value_parser!(u32).range(1..=MAX_LINE.cast_signed()))]
    size: u32,
    #[command(flatten)]
    target: TargetArgs,
}

/// Produces stdin or generated records. Fails if the input cannot be read, or a record is not delivered.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        let target = args.target.resolve(printer).await?;
        let sent = send(printer, args, &target).await;
        target.suggest_topic(&args.topic, sent).await
    })
}

async fn send(printer: &Printer, args: &Args, target: &Target) -> CommandResult {
    let producer = open(printer, args, target).await?;
    let registry = target.registry.as_ref().filter(|_| !args.record.raw);
    let encoder = Encoder::of_topic(registry, &args.topic).await?;
    let sending = ProduceRun::new(args, producer, encoder);
    let mut sending = sending.map_err(|message| target.no_partition(&args.topic, message))?;
    if args.count.is_none() && std::io::stdin().is_terminal() {
        printer.print_progress("type one record on each line; Ctrl-D ends");
    }
    let source = Source::new(args.count, args.size as usize);
    tokio::select! {
        sent = sending.run(printer, args, (target, source)) => sent?,
        _interrupt = tokio::signal::ctrl_c() => return Err(Failure::interrupted()),
    }
    let limit = sending.limit(args, target).await;
    sending.conclude(printer, args, (target, limit))
}

/// Opens a producer. Retries while the brokers do not answer or have no majority, because only a
/// majority can allocate a producer id.
async fn open(printer: &Printer, args: &Args, target: &Target) -> Result<Producer, Failure> {
    let begun = Instant::now();
    let settings = settings(args, target);
    loop {
        let error = match Producer::open(settings.clone(), ANSWER_TIMEOUT).await {
            Ok(producer) => return Ok(producer),
            Err(error) => error,
        };
        let wait_limit = match &error {
            OpenError::NoIdentity(source) if source.is_retriable() => GIVE_UP_AFTER,
            OpenError::Unreachable(source) if is_silent(source) => GIVE_UP_AFTER,
            OpenError::Unreachable(_) if !target.is_stopped() => UNREACHABLE_TIMEOUT,
            _ => Duration::ZERO,
        };
        if begun.elapsed() >= wait_limit {
            return Err(unopened(args, target, error));
        }
        printer.print_progress(format!("{error}; retrying"));
    }
}

/// Whether a broker accepts connections but does not respond, as nodes without a majority do.
fn is_silent(error: &CallError) -> bool {
    !matches!(error, CallError::Client(ClientError::Refused { .. }))
}

fn unopened(args: &Args, target: &Target, error: OpenError) -> Failure {
    match error {
        OpenError::NoTopic(topic) => target.no_topic(&topic),
        OpenError::NoIdentity(source) if !source.is_retriable() => {
            target.request_failure("start a producer", &source)
        }
        OpenError::Unreachable(source) if !is_silent(&source) => {
            target.no_response_error(&[source])
        }
        OpenError::NoIdentity(source) | OpenError::Unreachable(source) => {
            let message = format!(
                "no majority of the brokers answers: no record was sent to topic {:?}",
                args.topic
            );
            Failure::new(Exit::Failed, FailureCode::NotDelivered, message)
                .fact(format!("caused by: {source}"))
                .hint(target.status_hint())
        }
        other @ OpenError::NoBootstrap => {
            Failure::new(Exit::NoCluster, FailureCode::NotRunning, other.to_string())
                .hint(target.status_hint())
        }
    }
}

fn settings(args: &Args, target: &Target) -> ProducerSettings {
    let mut settings = ProducerSettings::new(target.brokers.clone(), args.topic.clone());
    settings.acks = args.acks;
    if args.acks == Acks::One {
        settings.idempotence = Idempotence::Off;
    }
    settings
}

#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    messages: u64,
    first: Option<i64>,
    last: Option<i64>,
}

struct ProduceRun {
    encoder: Encoder,
    producer: Producer,
    started: Instant,
    number: u64,
    lines: u64,
    /// Why the last line is not a record. The command then reads no more input.
    invalid_line: Option<String>,
    bytes: u64,
    tallies: Vec<Tally>,
    given_up: u64,
    failed_attempts: u64,
    last_trouble: Option<String>,
    last_message_at: Option<Instant>,
    /// Set from a storage error until all records are acked, or another error follows.
    full_disk: Option<FullDisk>,
    /// Set when a record is too large. The command then reads no more input.
    too_large: Option<TooLarge>,
    /// The command ended because these partitions have no leader.
    leaderless: Vec<LeaderlessPartition>,
}

impl ProduceRun {
    /// Returns an error message if the topic does not have the partition of `--partition`.
    fn new(args: &Args, producer: Producer, encoder: Encoder) -> Result<Self, String> {
        let partitions = producer.partition_count();
        if let Some(partition) = args.partition.filter(|partition| *partition >= partitions) {
            let topic = &args.topic;
            return Err(format!(
                "topic {topic:?} has no partition {partition}; it has {partitions}, numbered from 0"
            ));
        }
        Ok(Self {
            tallies: vec![Tally::default(); partitions as usize],
            producer,
            encoder,
            started: Instant::now(),
            number: 0,
            lines: 0,
            invalid_line: None,
            bytes: 0,
            given_up: 0,
            failed_attempts: 0,
            last_trouble: None,
            last_message_at: None,
            full_disk: None,
            too_large: None,
            leaderless: Vec::new(),
        })
    }

    async fn run(
        &mut self,
        printer: &Printer,
        args: &Args,
        (target, mut source): (&Target, Source),
    ) -> Result<(), Failure> {
        let mut leaderless = pin!(target.wait_for_leaderless(&args.topic));
        let mut ended = false;
        let mut held: Option<Bytes> = None;
        while !ended || held.is_some() || self.producer.is_busy() {
            let busy = self.producer.is_busy();
            let reading = !ended && held.is_none();
            tokio::select! {
                line = source.next(self.number), if reading => {
                    let line = line.map_err(|error| Failure::system("cannot read stdin", &error))?;
                    ended = line.is_none();
                    if let Some(line) = line {
                        held = self.whole(line, args, target).await;
                    }
                }
                Some(event) = self.producer.next(), if busy => self.note(printer, target, event).await,
                found = &mut leaderless, if busy => {
                    if found.iter().any(|leaderless| self.producer.has_pending_records(leaderless.partition)) {
                        self.leaderless = found;
                        return Ok(());
                    }
                    leaderless.set(target.wait_for_leaderless(&args.topic));
                }
            }
            if self.too_large.is_some() || self.invalid_line.is_some() {
                // Read no more input, but wait for the acks of the records before the one that is
                // too large or invalid.
                ended = true;
                held = None;
            }
            if let Some(line) = held.take()
                && !self.push(args, &line)
            {
                held = Some(line);
            }
            ended |= self.invalid_line.is_some();
        }
        Ok(())
    }

    /// `None` for a line that is too long.
    async fn whole(&mut self, line: Line, args: &Args, target: &Target) -> Option<Bytes> {
        self.lines += 1;
        let (bytes, limit) = match line {
            Line::TooLong(bytes) => (bytes, MAX_LINE),
            Line::Whole(line)
                if line.len() <= USUAL_LINE
                    || args.record.format == record_args::LineFormat::Json =>
            {
                return Some(line.into());
            }
            Line::Whole(line) => match topic_limit(args, target)
                .await
                .and_then(|limit| limit.parse().ok())
            {
                Some(limit) if line.len() as u64 > limit => (line.len() as u64, limit),
                _ => return Some(line.into()),
            },
        };
        self.too_large = Some(TooLarge::Line {
            number: self.lines,
            bytes,
            limit,
        });
        None
    }

    /// Returns `false` if the producer's buffer is full. The caller then retries after the next
    /// event.
    fn push(&mut self, args: &Args, line: &Bytes) -> bool {
        let record = args
            .record
            .parse_record(line, &self.encoder)
            .inspect_err(|error| self.invalid_line = Some(json_error_message(error)));
        let Ok(Some(record)) = record else {
            return true;
        };
        let partition = args.partition.unwrap_or_else(|| {
            record.choose_partition(self.number, self.producer.partition_count())
        });
        match self
            .producer
            .push(partition, record.as_new(), Instant::now())
        {
            Ok(_number) => {
                self.number += 1;
                self.bytes += line.len() as u64;
            }
            Err(PushError::Full) => return false,
            Err(error @ PushError::NoPartition(_)) => self.invalid_line = Some(error.to_string()),
        }
        true
    }

    async fn note(&mut self, printer: &Printer, target: &Target, event: ProducerEvent) {
        match event {
            ProducerEvent::Acked(ack) => self.note_ack(printer, &ack),
            ProducerEvent::GaveUp(range) => self.given_up += u64::from(range.records),
            ProducerEvent::Failed(Failed {
                error: AttemptError::Code(STORAGE_ERROR),
                ..
            }) => self.note_full_disk(printer, target).await,
            ProducerEvent::Failed(failed) => {
                self.full_disk = None;
                self.note_failure(printer, &failed);
            }
            ProducerEvent::Unreachable(error) => self.trouble(printer, error.to_string()),
            ProducerEvent::Moved { partition, leader } => {
                printer.print_verbose(format!("partition {partition}: trying {leader}"));
            }
        }
    }

    async fn note_full_disk(&mut self, printer: &Printer, target: &Target) {
        self.failed_attempts += 1;
        if self.full_disk.is_none() {
            let FullDisk { cause, hint } = self.full_disk.insert(target.full_disk().await);
            printer.print_progress(format!(
                "{cause}; retrying for up to a minute\nhint: {hint}"
            ));
        }
    }

    fn note_failure(&mut self, printer: &Printer, failed: &Failed) {
        self.failed_attempts += 1;
        let partition = failed.range.partition;
        let bytes = failed.bytes;
        match (&failed.error, failed.range.records) {
            (AttemptError::Code(code), 1) if code.is_too_large() => {
                let large = TooLarge::Record { partition, bytes };
                self.too_large.get_or_insert(large);
            }
            (AttemptError::Code(code), records) if code.is_too_large() => printer.print_verbose(format!(
                "partition {partition}: a batch of {records} records is too large ({bytes} bytes); \
                 splitting it"
            )),
            // An earlier batch failed, and this error only follows from it. So it is printed with
            // `--verbose` only, or as the cause if the producer gives up.
            (AttemptError::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE), _) => {
                let trouble = format!("partition {partition}: {}", failed.error);
                printer.print_verbose(format!("{trouble}; retrying"));
                self.last_trouble = Some(trouble);
            }
            (error, _) => self.trouble(printer, format!("partition {partition}: {error}")),
        }
    }

    fn note_ack(&mut self, printer: &Printer, ack: &Acked) {
        let tally = &mut self.tallies[ack.range.partition as usize];
        tally.messages += u64::from(ack.range.records);
        if let Some(base) = ack.base_offset {
            tally.first = tally.first.or(Some(base));
            tally.last = Some(base + i64::from(ack.range.records) - 1);
        }
        if self.full_disk.is_some() && self.acked() == self.number {
            self.full_disk = None;
        }
        printer.print_verbose(format!(
            "partition {}: {} records acked by {}",
            ack.range.partition, ack.range.records, ack.broker
        ));
    }

    /// Prints a problem, at most once a second.
    fn trouble(&mut self, printer: &Printer, trouble: String) {
        if self
            .last_message_at
            .is_none_or(|at| at.elapsed() > MESSAGE_INTERVAL)
        {
            printer.print_progress(format!("{trouble}; retrying"));
            self.last_message_at = Some(Instant::now());
        }
        self.last_trouble = Some(trouble);
    }

    fn conclude(
        self,
        printer: &Printer,
        args: &Args,
        (target, limit): (&Target, Option<String>),
    ) -> CommandResult {
        let data = self.data(args);
        if let Some(large) = self.too_large {
            let acked = format_count(self.acked(), "record");
            return Err(large
                .failure(&args.topic, limit.as_deref())
                .fact(format!(
                    "{acked} acked before it; later records were not sent"
                ))
                .with_data(data));
        }
        if self.given_up > 0 || !self.leaderless.is_empty() {
            let lost = self.number - self.acked();
            let message = format!(
                "{lost} of {} records were not acked by topic {:?}",
                self.number, args.topic
            );
            let failure =
                Failure::new(Exit::Failed, FailureCode::NotDelivered, message).with_data(data);
            if !self.leaderless.is_empty() {
                let cause = no_leader_message(&self.leaderless);
                return Err(failure
                    .fact(format!("caused by: {cause}"))
                    .hint(target.replicas_down_hint()));
            }
            if let Some(FullDisk { cause, hint }) = self.full_disk {
                return Err(failure.fact(format!("caused by: {cause}")).hint(hint));
            }
            return Err(match self.last_trouble {
                Some(trouble) => failure.fact(format!("caused by: {trouble}")),
                None => failure,
            }
            .hint(target.status_hint()));
        }
        let acked = format!("{} acked", format_count(self.number, "record"));
        if let Some(why) = &self.invalid_line {
            return Err(Failure::usage(format!("line {}: {why}", self.lines))
                .fact(format!("{acked} before it; later records were not sent"))
                .with_data(data));
        }
        printer.print_progress(acked);
        Ok(Outcome::new(data))
    }

    fn acked(&self) -> u64 {
        self.tallies.iter().map(|tally| tally.messages).sum()
    }

    /// Looks up the topic's limit for the size of a batch. `None` if no record exceeded the limit,
    /// or if no broker answers.
    async fn limit(&self, args: &Args, target: &Target) -> Option<String> {
        let Some(TooLarge::Record { .. }) = self.too_large else {
            return None;
        };
        topic_limit(args, target).await
    }

    fn data(&self, args: &Args) -> Value {
        let partition = |(partition, tally): (usize, &Tally)| {
            json!({
                "partition": partition,
                "messages": tally.messages,
                "first_offset": tally.first,
                "last_offset": tally.last,
            })
        };
        let partitions: Vec<Value> = self.tallies.iter().enumerate().map(partition).collect();
        json!({
            "topic": args.topic,
            "messages": self.acked(),
            "bytes": self.bytes,
            "took_ms": millis(self.started.elapsed()),
            "failed_attempts": self.failed_attempts,
            "partitions": partitions,
        })
    }
}
