//! `crash-test -- CMD`: runs a service on an ephemeral cluster, one round for each fault.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use chronik_application::crash_test::{CrashTest, CrashTestError, CrashTestPlan, FeedPlan};
use chronik_application::fault::ApplicationFault;
use chronik_application::report::ApplicationReport;
use chronik_application::round::{RoundResult, RoundStatus};
use chronik_application::rule::Rule;
use chronik_application::{CommandSpec, RunnerError};
use chronik_model::{Capability, defaults};
use chronik_project::Project;
use chronik_scenarios::checker::Conclusion;
use chronik_supervisor::{
    LaunchRequest, ProcessGroup, StdoutTarget, UserCommand, escape, remove_abandoned,
};

use super::run;
use super::verdict::{self, VerdictArgs};
use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::cluster_options::ClusterOptions;
use crate::cli::context::fault_names::round_of_crash_test;
use crate::cli::context::launch;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, termination_signals};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Style;
use crate::cli::output::render::progress::spinner;

const PARTITIONS: u32 = 3;
const SPINNER_FRAME: Duration = Duration::from_millis(100);
/// A report has this much of the end of the service's output.
const OUTPUT_BYTES: u64 = 64 << 10;
/// An error shows this many lines of it.
const OUTPUT_LINES: usize = 10;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev crash-test --feed orders --expect 'orders -> invoices' -- ./service",
    after_long_help = "\
CMD is a service that connects to $KAFKA_BOOTSTRAP_SERVERS and never exits. It is killed and started
again many times. The first round that fails ends the test, and is explained in report/report.html.
A feed and a rule are required, as options or in the table [crash-test] of chronik.toml.

Exit codes:
  0  all rounds that apply have passed
  1  a round has failed
  5  the service did not start or connect
  7  inconclusive: inputs are pending, or a fault did not hit the service

Examples:
  chronik-dev crash-test --feed orders --expect 'orders -> invoices' -- ./service
  chronik-dev crash-test --feed orders=samples.jsonl --expect 'orders.id => exec:./ids.sh' -- ./sink"
)]
pub struct Args {
    /// Write numbered records to this topic: {"id": N} with the key N, or the lines of FILE as values
    #[arg(long, value_name = "TOPIC[=FILE]")]
    feed: Vec<String>,
    /// A shell command that writes $FEED_COUNT records, numbered from $FEED_FIRST
    #[arg(long, value_name = "COMMAND", conflicts_with = "feed")]
    feed_command: Option<String>,
    /// Create this topic too, or with other than 3 partitions. Needed for an output with a dot in its name
    #[arg(long, value_name = "NAME[:PARTITIONS]", value_parser = topic)]
    topic: Vec<(String, u32)>,
    /// Run only these rounds after the first
    #[arg(long, value_name = "ROUND", value_delimiter = ',', value_parser = round_of_crash_test)]
    only: Vec<ApplicationFault>,
    #[command(flatten)]
    verdict: VerdictArgs,
    #[command(flatten)]
    options: ClusterOptions,
    /// The service and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

fn topic(text: &str) -> Result<(String, u32), std::num::ParseIntError> {
    Ok(match text.split_once(':') {
        Some((name, partitions)) => (name.to_owned(), partitions.parse::<NonZeroU32>()?.get()),
        None => (text.to_owned(), PARTITIONS),
    })
}

/// Runs the `crash-test` command: starts a cluster and tests the user's service against it under a series of faults.
/// Fails if the cluster or the service does not start. A failed test is reported in the result, not as an error.
pub fn run(printer: &Printer, mut args: Args) -> CommandResult {
    args.verdict.remove_old_report()?;
    // Removes the clusters of killed commands. An error is ignored: old clusters do no harm.
    drop(remove_abandoned(&user_dirs()));
    let mut project = args.options.load_project()?;
    args.complete_from(&project)?;
    let request = args.request(printer, &project)?;
    let feed = args.feed()?;
    args.adapt_topics(printer, &mut project, &feed);
    let report = block_on(async {
        let mut signals = termination_signals()?;
        let (mut launched, ready) = launch::start_with_project(printer, &request, &project).await?;
        ready.print_warnings(printer);
        let cluster = Cluster {
            name: request.cluster,
        };
        let failed = |source| Failure::system("cannot watch the processes of the service", &source);
        let reaper = UserCommand::start_watchdog(cluster.name.as_str()).map_err(failed)?;
        let report = tokio::select! {
            report = test(printer, &args, feed, &cluster) => report,
            () = signals.next() => Err(Failure::interrupted()),
            () = async { while launched.next().await.is_some() {} } => Err(Failure::new(Exit::NoCluster, "NOT_RUNNING", "the cluster has stopped")),
        };
        reaper.run_cleanup().await.map_err(failed)?;
        launched.stop().await?;
        report
    })?;
    let default = || (report.conclusion() != Conclusion::Pass).then(verdict::default_directory);
    Ok(verdict::outcome(
        printer,
        &report,
        args.verdict.report.as_deref().or_else(default),
    ))
}

async fn test(
    printer: &Printer,
    args: &Args,
    feed: FeedPlan,
    cluster: &Cluster,
) -> Result<ApplicationReport, Failure> {
    let spec = cluster.spec()?;
    let handle = cluster.connect().await?;
    let no_log = |source| Failure::system("cannot create the log of the service", &source);
    let log = unlinked_file(&handle.dir().path().join("service.log")).map_err(no_log)?;
    let options = args.verdict.options();
    let plan = CrashTestPlan {
        command: CommandSpec {
            words: args.command.clone(),
            variables: run::variables(&spec),
            stdout: StdoutTarget::File(log.try_clone().map_err(no_log)?),
            group: ProcessGroup::New,
        },
        topics: args.topics(&feed, &options.rules),
        feed,
        options,
        only: args.only.clone(),
    };
    let played = async {
        printer.print_progress("starting the service");
        let mut test = CrashTest::start(&plan, &handle, &spec).await?;
        while let Some(round) = test.next_round() {
            let line = printer
                .draws_progress()
                .then(|| spinner().with_message(round.to_string()));
            line.as_ref()
                .inspect(|line| line.enable_steady_tick(SPINNER_FRAME));
            let result = test.execute_round(round).await?;
            drop(line);
            if !matches!(result.status, RoundStatus::NotApplicable(_)) {
                printer.print_progress(progress_line(&result, printer.stderr));
            }
        }
        test.finish().await
    };
    let report = played.await;
    let output = last_output(&log).unwrap_or_default();
    let mut report = report.map_err(|error| failure(error, &output))?;
    if let Some(result) = &mut report.recording.crash_test {
        // The doubt about a round whose fault missed may come from the traffic of other rounds.
        result.repeat = repeat(
            result
                .worst()
                .filter(|worst| worst.status.ends_the_test())
                .map(|worst| worst.round),
        );
        result.output = output;
    }
    Ok(report)
}

impl Args {
    fn complete_from(&mut self, project: &Project) -> Result<(), Failure> {
        let lacks_feed = |args: &Self| args.feed.is_empty() && args.feed_command.is_none();
        if lacks_feed(self) {
            (self.feed, self.feed_command) = (project.feed.clone(), project.feed_command.clone());
        }
        if self.verdict.expect.is_empty() {
            self.verdict.expect.clone_from(&project.expect);
        }
        if lacks_feed(self) || self.verdict.expect.is_empty() {
            return Err(Failure::usage("crash-test needs a feed and a rule").hint("such as --feed orders --expect 'orders -> invoices', or the table [crash-test] in chronik.toml"));
        }
        Ok(())
    }

    /// Reconciles the topics of the project with those of the test. The topics of rules get no seed, because its ids
    /// could equal those of the feed, and so hide a loss.
    fn adapt_topics(&mut self, printer: &Printer, project: &mut Project, feed: &FeedPlan) {
        for (name, partitions) in &self.topic {
            project
                .topics
                .entry(name.clone())
                .and_modify(|topic| topic.partitions = Some(*partitions));
        }
        let sides = self.verdict.expect.iter().flat_map(Rule::sides);
        let in_rules =
            sides.filter_map(|side| side.topic(|name| project.topics.contains_key(name)));
        for name in in_rules
            .map(str::to_owned)
            .chain(feed.topics.keys().cloned())
            .collect::<Vec<_>>()
        {
            if project.seeds.remove(&name).is_some() {
                printer.print_progress(format!(
                    "topic {name} is part of the test, so it is not seeded"
                ));
            }
            if let Some(topic) = project.topics.get_mut(&name) {
                self.topic
                    .push((name, *topic.partitions.get_or_insert(PARTITIONS)));
            }
        }
    }

    fn request(&self, printer: &Printer, project: &Project) -> Result<LaunchRequest, Failure> {
        let options = self.options.or_from(project);
        let engine = options.engine.selected_engine(printer)?.unwrap_or_default();
        let slow_failover = engine
            .has(Capability::OwnSettings)
            .then_some(defaults::LIKE_KAFKA);
        Ok(LaunchRequest {
            features: options.features(&engine)?,
            settings: options.settings(&engine, slow_failover)?,

            client_links: true,
            direct_clients: true,
            ..options.temporary_launch_request(engine)
        })
    }

    fn feed(&self) -> Result<FeedPlan, Failure> {
        let mut topics = BTreeMap::new();
        for word in &self.feed {
            match word.split_once('=') {
                Some((topic, file)) => topics.insert(topic.to_owned(), samples(file)?),
                None => topics.insert(word.clone(), Vec::new()),
            };
        }
        Ok(FeedPlan {
            topics,
            command: self.feed_command.clone(),
        })
    }

    /// In a rule, the name of a topic ends at the first dot unless an option names a longer one.
    fn topics(&self, feed: &FeedPlan, rules: &[Rule]) -> BTreeMap<String, u32> {
        let inputs = feed.topics.keys().map(|name| (name.clone(), PARTITIONS));
        let mut topics: BTreeMap<_, _> = inputs.chain(self.topic.iter().cloned()).collect();
        for side in rules.iter().flat_map(Rule::sides) {
            if let Some(name) = side.topic(|name| topics.contains_key(name) || !name.contains('.'))
            {
                topics.entry(name.to_owned()).or_insert(PARTITIONS);
            }
        }
        topics
    }
}

fn samples(file: &str) -> Result<Vec<String>, Failure> {
    let text = std::fs::read_to_string(file)
        .map_err(|source| Failure::system(format!("cannot read {file}"), &source))?;
    let lines: Vec<String> = text
        .lines()
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect();
    if lines.is_empty() {
        return Err(
            Failure::usage(format!("{file} has no samples")).hint("write one value on each line")
        );
    }
    Ok(lines)
}

fn progress_line(result: &RoundResult, style: Style) -> String {
    let word = format!("{:<7}", result.status.name());
    let word = match result.status.conclusion() {
        Conclusion::Pass => style.green(&word),
        Conclusion::Fail => style.red(&word),
        _ => style.yellow(&word),
    };
    format!(
        "  {word} {:<32} {:>5.1} s",
        result.round.to_string(),
        result.took.as_secs_f64()
    )
}

/// A file without a name is never left behind.
fn unlinked_file(path: &Path) -> std::io::Result<File> {
    let file = File::options()
        .create_new(true)
        .read(true)
        .append(true)
        .open(path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

fn last_output(mut file: &File) -> std::io::Result<Vec<String>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(OUTPUT_BYTES),
    ))?;
    file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(console::strip_ansi_codes(&String::from_utf8_lossy(&bytes))
        .lines()
        .map(str::to_owned)
        .collect())
}

/// This command, for one round.
fn repeat(round: Option<ApplicationFault>) -> String {
    let mut words: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    if let Some(round) = round {
        let service = words.split_off(words.iter().position(|word| word == "--").unwrap_or(0));
        while let Some(at) = words.iter().position(|word| word == "--only") {
            words.drain(at..at + 2);
        }
        words.retain(|word| !word.starts_with("--only="));
        words.extend(
            [String::from("--only"), round.to_string()]
                .into_iter()
                .chain(service),
        );
    }
    let line = shlex::try_join(words.iter().map(String::as_str));
    format!("chronik-dev {}", line.expect("an argument has no NUL"))
}

fn failure(error: CrashTestError, output: &[String]) -> Failure {
    let hint = match error {
        CrashTestError::Control(error) | CrashTestError::Runner(RunnerError::Control(error)) => {
            return error.into();
        }
        CrashTestError::Cluster(_) | CrashTestError::Check(_) => {
            return Failure::new(Exit::Inconclusive, "INCONCLUSIVE", error.to_string());
        }
        CrashTestError::Feed(_) => "give JSON samples that fit the schema: --feed TOPIC=FILE",
        CrashTestError::OldOutputs(_) => "delete the outputs of earlier runs, and print no heading",
        CrashTestError::Runner(RunnerError::Process(_)) | CrashTestError::Process(_) => {
            "chronik-dev doctor looks for the usual causes"
        }
        CrashTestError::Runner(RunnerError::Spawn { .. }) => {
            "give the program and its arguments as separate words after --"
        }
        CrashTestError::Exited(_) => {
            "the service must keep running; `chronik-dev run --faults` tests a command that ends"
        }
        CrashTestError::NotConnected => {
            "let it connect to $KAFKA_BOOTSTRAP_SERVERS, or use --port-base 9092 for a fixed address"
        }
        CrashTestError::NotFetching => {
            "does it subscribe to the topic of --feed, with the security protocol of the cluster? --topic creates other topics that it needs"
        }
    };
    let last = &output[output.len().saturating_sub(OUTPUT_LINES)..];
    let failure =
        Failure::new(Exit::Precondition, "SERVICE_NOT_READY", error.to_string()).hint(hint);
    last.iter()
        .map(|line| format!("| {}", escape(line)))
        .fold(failure, Failure::fact)
}
