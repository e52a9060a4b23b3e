//! The arguments of `scenario`.

use std::fs::{DirBuilder, OpenOptions};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::producer::Acks;
use chronik_model::{Engine, closest_match, defaults, show_duration};
use chronik_ports::{PlanPolicy, RegistryPort};
use chronik_scenarios::catalog;
use chronik_scenarios::report::{REPORT_FILES, SkippedScenario};
use chronik_scenarios::runner::{RunPlan, Scenario, Target};
use chronik_supervisor::ClusterName;

use crate::cli::commands::bench::acks_parser;
use crate::cli::commands::verdict::remove_old_report;
use crate::cli::context::cluster_options::ClusterOptions;
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::output::outcome::Failure;

/// Value size in bytes for runs with small segments.
const SMALL_SIZE: u32 = 16_384;
/// A run keeps one core busy, and all runs sync to the same disk.
const MAX_JOBS: usize = 4;
const SEGMENTS: &str = "log.segment.bytes";
/// The smallest segment size that a node accepts.
const SMALL_SEGMENTS: &str = "1048576";

/// Record and segment sizes of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SizeChoice {
    /// The record size and the segment size from the command line, or their defaults.
    Asked,
    /// Large records and small segments, so that each partition fills several segments.
    Small,
}

impl SizeChoice {
    /// If this choice is `Small`, makes the scenario run in `plan` use small records and small log segments. Otherwise
    /// returns `plan` unchanged.
    pub(crate) fn apply(self, mut plan: RunPlan) -> RunPlan {
        if self == Self::Small {
            plan.size = SMALL_SIZE as usize;
            let set = plan.settings.set(SEGMENTS, SMALL_SEGMENTS);
            set.expect("the smallest segment is allowed");
        }
        plan
    }
}

#[derive(Debug, Clone, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev scenario leader-failover\n  chronik-dev scenario all --report out",
    after_long_help = "\
A scenario is a built-in test of the brokers, with its own producers and consumers. By default, each
scenario starts a temporary cluster on free ports, and removes that cluster at the end.

With --cluster, the scenario injects its faults into your running cluster, and heals them at the
end. Do not inject faults yourself meanwhile, because their effects count for the verdict.

With --bootstrap, the scenario tests any Kafka-compatible cluster. Only the scenarios without a
fault can run there, unless --fault-commands says how to kill and start the brokers. With
--fault-commands, the time limits and checks are those for Apache Kafka, unless --engine names
another engine.

Exit codes (the first that applies):
  130  interrupted
  70   bug in chronik-dev
  1    a scenario failed, or records were lost (even if a setting such as --acks 1 allows that)
  7    unknown: too little data to decide, or the machine was too slow
  0    all passed
Exit codes if no scenario could start:
  2    usage error
  5    a port is taken, or another precondition is not met
  6    no such cluster, or not running

Examples:
  chronik-dev scenario all
  chronik-dev scenario leader-failover --runs 20 --report out
  chronik-dev scenario topic-replication --bootstrap localhost:9092"
)]
pub(crate) struct Args {
    /// Scenario names, or `all`; --list shows the choices
    #[arg(value_name = "NAME", required_unless_present = "list")]
    names: Vec<String>,
    /// List the scenarios, and run none
    #[arg(long)]
    pub list: bool,
    /// Let `all` run every scenario, not only the main ones
    #[arg(long)]
    extended: bool,
    /// Run each scenario N times, to see how much its metrics vary
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub runs: u32,
    /// Repeat the random choices of the run that had this seed
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// How long the scenario `chaos` runs; the others do not take this option [default: 30s]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_fault_duration)]
    lasting: Option<Duration>,
    /// Records that must be acked in each phase of a scenario, such as before and after the fault
    ///
    /// For the scenario `topic-replication`, this is the total number of records.
    #[arg(long, default_value_t = defaults::SCENARIO_MESSAGES, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub messages: u64,
    /// Records per second that the main producers send to each partition [default: as many as the cluster can take, at most 1000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=100_000))]
    pub rate: Option<u32>,
    /// Value size of each record in bytes
    #[arg(long, default_value_t = defaults::SCENARIO_SIZE, value_name = "BYTES",
          value_parser = clap::value_parser!(u32).range(40..=100_000))]
    pub size: u32,
    /// Test this running chronik-dev cluster, instead of a temporary one
    #[arg(long, value_name = "NAME", conflicts_with = "bootstrap")]
    pub cluster: Option<ClusterName>,
    /// Test the Kafka-compatible cluster at these addresses, instead of a temporary one
    #[arg(long, value_name = "HOST:PORT,...")]
    pub bootstrap: Option<String>,
    /// TOML file with the shell commands that kill, stop, start, pause and resume the brokers of --bootstrap
    #[arg(long, value_name = "FILE", requires = "bootstrap")]
    pub fault_commands: Option<PathBuf>,
    /// The producers' setting `acks`. With 1, another engine such as Apache Kafka may lose records in a failover
    #[arg(long, value_name = "WHO", default_value = "all", value_parser = acks_parser())]
    pub acks: Acks,
    #[command(flatten)]
    pub options: ClusterOptions,
    /// Write histories, logs, report.html and junit.xml to this directory
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}

fn unknown(name: &str, error: &impl ToString) -> Failure {
    let failure = Failure::usage(error.to_string());
    let names = catalog::ALL.iter().map(|scenario| scenario.name);
    let suggestion = closest_match(name, names.chain(["all"]));
    suggestion
        .map(|name| format!("did you mean {name}?"))
        .into_iter()
        .fold(failure, Failure::hint)
}

/// Checks that a file can be written, and leaves it as it was.
fn check_file(file: &Path) -> std::io::Result<()> {
    let existed = file.exists();
    drop(OpenOptions::new().append(true).create(true).open(file)?);
    if existed {
        return Ok(());
    }
    std::fs::remove_file(file)
}

impl Args {
    /// Returns the scenarios named on the command line, without duplicates. The name `all` expands to the scenarios
    /// that can run with the cluster and options in `plan`. Fails on an unknown name.
    pub(crate) fn selected_scenarios(&self, plan: &RunPlan) -> Result<Vec<Scenario>, Failure> {
        let mut chosen = Vec::new();
        for name in &self.names {
            match name.as_str() {
                "all" => chosen.extend(
                    self.all()
                        .filter(|one| one.why_not_runnable(plan).is_none()),
                ),
                name => {
                    let found = catalog::find(name);
                    chosen.push(found.map_err(|error| unknown(name, &error))?);
                }
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        chosen.retain(|scenario| seen.insert(scenario.name));
        Ok(chosen)
    }

    /// The scenarios that `scenario all` skips because this cluster cannot run them. Empty without `all`.
    pub(crate) fn skipped(&self, plan: &RunPlan) -> Vec<SkippedScenario> {
        if !self.names.iter().any(|name| name == "all") {
            return Vec::new();
        }
        let skipped = self.all().filter_map(|scenario| {
            let name = scenario.name;
            scenario
                .why_not_runnable(plan)
                .map(|why| SkippedScenario { name, why })
        });
        skipped.collect()
    }

    fn all(&self) -> impl Iterator<Item = Scenario> {
        catalog::ALL
            .iter()
            .copied()
            .filter(|scenario| self.extended || !scenario.is_extended)
    }

    /// How many runs execute at the same time. Repeated runs measure a spread, so they do not share the machine.
    pub(crate) fn jobs(&self, plan: &RunPlan) -> usize {
        let Target::Fresh(nodes) = plan.target else {
            return 1;
        };
        if plan.ports != PlanPolicy::Random
            || matches!(plan.features.registry, Some(RegistryPort::Fixed(_)))
        {
            return 1;
        }
        // Such runs need several cores to keep their time limits.
        let is_heavy = nodes > 3 || !plan.engine.is_built_in();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        if self.runs > 1 || is_heavy {
            1
        } else {
            cores.min(MAX_JOBS)
        }
    }

    /// How long the scenario `chaos` runs. Fails if `--for` is given and `scenarios` includes another scenario.
    pub(crate) fn chaos_duration(&self, scenarios: &[Scenario]) -> Result<Duration, Failure> {
        let other = scenarios
            .iter()
            .find(|one| **one != catalog::chaos::SCENARIO);
        match (self.lasting, other) {
            (Some(_), Some(other)) => {
                let why = format!("--for applies only to chaos, not to {}", other.name);
                Err(Failure::usage(why))
            }
            (lasting, _) => Ok(lasting.unwrap_or(defaults::CHAOS_LASTS)),
        }
    }

    /// The record and segment sizes of `scenario`, with one entry per run.
    ///
    /// These are normally the sizes from the command line. The exception is `all --extended` on a new cluster of
    /// our own engine, without custom sizes:
    /// - A scenario with a segment size of its own also enlarges its records itself, as far as its load allows.
    /// - Other extended scenarios run only with small sizes.
    /// - `clean-startup` runs only with the default sizes.
    /// - All other scenarios run with both.
    pub(crate) fn sizes(&self, scenario: Scenario) -> Vec<SizeChoice> {
        let chosen = self.size != defaults::SCENARIO_SIZE
            || self.options.set.iter().any(|set| set.starts_with(SEGMENTS))
            || scenario.settings.iter().any(|(key, _)| *key == SEGMENTS);
        let is_external = self
            .options
            .engine
            .engine
            .as_ref()
            .is_some_and(|name| name != Engine::OWN_NAME);
        let own = self.cluster.is_none() && self.bootstrap.is_none() && !is_external;
        let all = self.extended && self.names.iter().any(|name| name == "all");
        let sizes: &[SizeChoice] = if chosen || !own || !all || scenario.measures_start {
            &[SizeChoice::Asked]
        } else if scenario.is_extended {
            &[SizeChoice::Small]
        } else {
            &[SizeChoice::Asked, SizeChoice::Small]
        };
        sizes.repeat(self.runs as usize)
    }

    /// Removes earlier verdicts from the directory of `--report`.
    pub(crate) fn remove_old_reports(&self) -> Result<(), Failure> {
        remove_old_report(self.report.as_deref(), &REPORT_FILES)
    }

    /// Creates the directory of `--report` if it is missing. Fails if the report could not be written there.
    pub(crate) fn check_outputs(&self) -> Result<(), Failure> {
        let Some(directory) = &self.report else {
            return Ok(());
        };
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .and_then(|()| check_file(&directory.join("report.json")))
            .map_err(|source| {
                Failure::system(format!("cannot write {}", directory.display()), &source)
            })
    }

    /// Builds the `chronik-dev scenario` command line that runs `scenario` again with the same seed and options.
    pub(crate) fn rerun_command(&self, scenario: Scenario, seed: u64, sizes: SizeChoice) -> String {
        let mut words = format!("chronik-dev scenario {} --seed {seed}", scenario.name);
        let mut add = |flag: &str, value: &dyn std::fmt::Display| {
            words.extend([" ", flag, " ", &value.to_string()]);
        };
        match (&self.cluster, &self.bootstrap) {
            (Some(name), _) => add("--cluster", name),
            (None, Some(list)) => add("--bootstrap", list),
            (None, None) => {}
        }
        if let Some(nodes) = self.options.nodes {
            add("--nodes", &nodes);
        }
        if self.messages != defaults::SCENARIO_MESSAGES {
            add("--messages", &self.messages);
        }
        if let Some(rate) = self.rate {
            add("--rate", &rate);
        }
        if sizes == SizeChoice::Small {
            add("--size", &SMALL_SIZE);
            add("--set", &format!("{SEGMENTS}={SMALL_SEGMENTS}"));
        } else if self.size != defaults::SCENARIO_SIZE {
            add("--size", &self.size);
        }
        if let Some(lasting) = self.lasting {
            add("--for", &show_duration(lasting));
        }
        for set in &self.options.set {
            add("--set", set);
        }
        if self.acks == Acks::One {
            add("--acks", &1);
        }
        if let Some(file) = &self.fault_commands {
            add("--fault-commands", &file.display());
        }
        words + &self.options.security_flags() + &self.options.engine.command_line_suffix()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn args(words: &str) -> Args {
        Line::parse_from(format!("scenario {words}").split(' ')).args
    }

    fn plan(args: &Args) -> RunPlan {
        use chronik_scenarios::runner::Target;
        let target = match (&args.cluster, &args.bootstrap) {
            (Some(name), _) => Target::Named(name.clone()),
            (None, Some(_)) => Target::Foreign(Vec::new(), None),
            (None, None) => Target::Fresh(args.options.nodes.unwrap_or(defaults::NODES)),
        };
        RunPlan::new(
            target,
            Engine::Own,
            crate::cli::context::cluster::user_dirs(),
        )
    }

    #[test]
    fn the_extended_flag_adds_scenario_runs_with_small_log_segments() {
        let sizes = |words: &str, scenario| args(words).sizes(scenario);
        let asked = SizeChoice::Asked;
        let small = SizeChoice::Small;
        let all = "all --extended";
        assert_eq!(sizes(all, catalog::clean_startup::SCENARIO), [asked]);
        assert_eq!(
            sizes(all, catalog::leader_failover::SCENARIO),
            [asked, small]
        );
        assert_eq!(sizes(all, catalog::quorum_loss::SCENARIO), [small]);
        assert_eq!(sizes(all, catalog::chaos::SCENARIO), [asked]);
        assert_eq!(sizes("all", catalog::leader_failover::SCENARIO), [asked]);
        let own = "all --extended --size 100";
        assert_eq!(sizes(own, catalog::quorum_loss::SCENARIO), [asked]);
        let repeat = args(all).rerun_command(catalog::quorum_loss::SCENARIO, 7, small);
        let again = args(repeat.strip_prefix("chronik-dev scenario ").unwrap());
        assert_eq!(again.size, SMALL_SIZE);
        assert_eq!(again.options.set, [format!("{SEGMENTS}={SMALL_SEGMENTS}")]);
    }

    #[test]
    fn selecting_all_scenarios_skips_those_that_cannot_run_on_the_cluster() {
        let count = |words: &str| {
            let args = args(words);
            (
                args.selected_scenarios(&plan(&args)).unwrap().len(),
                args.skipped(&plan(&args)).len(),
            )
        };
        assert_eq!(count("all"), (7, 0));
        assert_eq!(count("all --nodes 1"), (2, 5));
        assert_eq!(count("all --cluster dev"), (7, 0));
        let extended = args("all --extended --cluster dev");
        let chosen = extended.selected_scenarios(&plan(&extended)).unwrap();
        let runs = |name| chosen.iter().any(|scenario| scenario.name == name);
        assert!(runs("leader-failover") && !runs("disk-loss") && !runs("lost-responses"));
        assert_eq!(
            chosen.len() + extended.skipped(&plan(&extended)).len(),
            chronik_scenarios::catalog::ALL.len()
        );
        assert_eq!(count("all --bootstrap localhost:9092"), (2, 5));
        assert_eq!(count("clean-startup --bootstrap localhost:9092"), (1, 0));
    }

    #[test]
    fn a_mistyped_scenario_name_gets_a_did_you_mean_hint() {
        let hints = |name: &str| {
            args(name)
                .selected_scenarios(&plan(&args(name)))
                .unwrap_err()
                .hints
        };
        assert_eq!(hints("leader-failure"), ["did you mean leader-failover?"]);
        assert_eq!(hints("xyz"), [] as [String; 0]);
    }

    #[test]
    fn only_the_chaos_scenario_accepts_a_duration_option() {
        let lasting = |words: &str| {
            let args = args(words);
            args.chaos_duration(&args.selected_scenarios(&plan(&args)).unwrap())
        };
        assert_eq!(lasting("chaos --for 5s").unwrap(), Duration::from_secs(5));
        assert_eq!(lasting("chaos").unwrap(), defaults::CHAOS_LASTS);
        assert!(lasting("leader-failover").is_ok());
        assert!(lasting("leader-failover --for 5s").is_err());
        assert!(lasting("chaos leader-failover --for 5s").is_err());
    }
}
