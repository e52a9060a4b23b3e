//! `bench`: measures produce throughput and latency.

use std::time::Duration;

use chronik_client::bench::{Bench, BenchError, BenchPlan, BenchReport, Progress};
use chronik_client::producer::Acks;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use crate::cli::context::duration::millis;
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::{Target, TargetArgs};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;

/// Maximum of `--in-flight` times `--size`. `bench` needs up to twice this much memory.
const MAX_IN_FLIGHT_BYTES: u64 = 1 << 30;
/// With the default of three nodes, each node leads one partition.
const PARTITIONS: u32 = 3;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev bench --messages 200000 --in-flight 500",
    after_long_help = "The benchmark writes to a topic of its own. --in-flight limits the unacked records of all its partitions together. \
There is one connection per broker. The producer batches the records that are waiting, and does not wait for more (as with linger.ms=0).\n\n\
Exit codes:\n  0    ok\n  1    some records were not acked\n  2    usage error\n  5    a broker returned an error or did not answer\n  6    no such cluster, or not running\n  130  interrupted\n\n\
Example:\n  chronik-dev bench --in-flight 1 --messages 5000"
)]
pub(crate) struct Args {
    /// Number of records to send
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    messages: u64,
    /// Value size of each record in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    size: u32,
    /// Maximum number of unacked records
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: u32,
    #[command(flatten)]
    target: TargetArgs,
}

/// Returns the command-line parser for a producer's `acks` setting. It accepts `1`, `all`, and `-1` as an alias of
/// `all`.
pub(crate) fn acks_parser() -> impl TypedValueParser<Value = Acks> {
    let words = [
        PossibleValue::new("all").alias("-1"),
        PossibleValue::new("1"),
    ];
    PossibleValuesParser::new(words).map(|word| match word.as_str() {
        "1" => Acks::One,
        _ => Acks::All,
    })
}

/// Runs the `bench` command, which measures produce throughput and latency. Fails if `--in-flight` times `--size`
/// exceeds 1 GiB, the topic cannot be set up, or a record is not acked.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    if u64::from(args.in_flight) * u64::from(args.size) > MAX_IN_FLIGHT_BYTES {
        return Err(Failure::usage(
            "--in-flight times --size must be at most 1 GiB",
        ));
    }
    let report =
        block_on(async { measure(printer, args, &args.target.resolve(printer).await?).await })?;
    let outcome = Outcome::new(data(args, &report)).with_text(text(args, &report));
    if report.given_up > 0 {
        let message = format!(
            "{} of {} records were not acked",
            report.given_up, args.messages
        );
        return Err(
            Failure::new(Exit::Failed, FailureCode::NotDelivered, message).with_data(outcome.data),
        );
    }
    let warnings = match report.failed_attempts {
        0 => Vec::new(),
        failed => vec![format!("failed attempts that were retried: {failed}")],
    };
    Ok(outcome.with_warnings(warnings))
}

async fn measure(printer: &Printer, args: &Args, target: &Target) -> Result<BenchReport, Failure> {
    let failed = |error| failure(target, &error);
    let mut bench = Bench::prepare(plan(args, target)).await.map_err(failed)?;
    let bar = bar(printer, args.messages);
    let measured = tokio::select! {
        measured = bench.run(Box::new(|progress| show(&bar, progress))) => measured.map_err(failed),
        _interrupt = tokio::signal::ctrl_c() => Err(Failure::interrupted()),
    };
    bar.finish_and_clear();
    if let Err(error) = bench.clean_up().await {
        printer.warn(format!("warning: {error}"));
    }
    measured
}

fn plan(args: &Args, target: &Target) -> BenchPlan {
    BenchPlan {
        bootstrap: target.brokers.clone(),
        messages: args.messages,
        size: args.size as usize,
        in_flight: args.in_flight,
        partitions: PARTITIONS,
        disk: target.disk.clone(),
    }
}

fn failure(target: &Target, error: &BenchError) -> Failure {
    match error {
        BenchError::Bootstrap(error) => target.unreachable(error),
        BenchError::Create { source, .. } => target.request_failure("create the topic", source),
        BenchError::Delete { source, .. } => target.request_failure("delete the topic", source),
        BenchError::Open(_) | BenchError::Push { .. } => {
            Failure::new(Exit::Precondition, FailureCode::NoAnswer, error.to_string())
                .hint(target.status_hint())
        }
    }
}

fn bar(printer: &Printer, messages: u64) -> ProgressBar {
    if !printer.draws_progress() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:30} {percent:>3}%  {msg}  {elapsed}");
    ProgressBar::new(messages).with_style(style.expect("the template is valid"))
}

fn show(bar: &ProgressBar, progress: Progress) {
    let rate = progress.acked as f64 / progress.elapsed.as_secs_f64().max(f64::EPSILON);
    bar.set_position(progress.acked);
    bar.set_message(format!("{rate:.0} acks/s"));
}

fn data(args: &Args, report: &BenchReport) -> Value {
    let latency = report.latency.map(|found| {
        json!({
            "p50": millis(found.p50),
            "p95": millis(found.p95),
            "p99": millis(found.p99),
            "max": millis(found.max),
        })
    });
    json!({
        "messages": report.messages,
        "bytes": report.bytes,
        "took_ms": millis(report.took),
        "messages_per_s": rounded(report.messages_per_second()),
        "mb_per_s": rounded(report.megabytes_per_second()),
        "latency_ms": latency,
        "acks": "all",
        "in_flight": args.in_flight,
        "partitions": PARTITIONS,
        "records_per_batch": rounded(report.records_per_batch),
        "largest_gap_ms": millis(report.largest_gap),
        "failed_attempts": report.failed_attempts,
        "given_up": report.given_up,
        "sync_p50_ms": report.sync_p50.map(millis),
        "load_average": report.load_average,
    })
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

fn text(args: &Args, report: &BenchReport) -> String {
    let latency = report.latency.map_or_else(String::new, |found| {
        let p50 = ms(found.p50);
        let p95 = ms(found.p95);
        let p99 = ms(found.p99);
        let max = ms(found.max);
        format!("\n  latency  p50 {p50}, p95 {p95}, p99 {p99}, max {max}")
    });
    let unknown = || String::from("unknown");
    format!(
        "\
{} records of {} bytes, acks=all, {} in flight, {PARTITIONS} partitions
  rate     {:.0} records/s, {:.1} MB/s, in {:.2} s{latency}
  batches  {:.1} records each
  gap      {} at most between two acks of a partition
  machine  {} for a 4 KiB write with fdatasync (p50), load average {}",
        report.messages,
        args.size,
        args.in_flight,
        report.messages_per_second(),
        report.megabytes_per_second(),
        report.took.as_secs_f64(),
        report.records_per_batch,
        ms(report.largest_gap),
        report.sync_p50.map_or_else(unknown, ms),
        report
            .load_average
            .map_or_else(unknown, |load| load.to_string())
    )
}

fn ms(duration: Duration) -> String {
    format!("{:.2} ms", millis(duration))
}
