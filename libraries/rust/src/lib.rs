//! Starts a chronik-dev cluster for a test, injects faults, and gets the verdict about its clients.

mod cli;
mod evidence;
mod faults;
mod topic;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};
use std::{env, fmt, fs, thread};

use cli::{Cli, cannot_run, data, failure, items, parse, string};
pub use evidence::EvidenceOptions;
use evidence::LastVerdict;
pub use faults::{FaultId, Requests};
pub use serde_json::Value;
pub use topic::Topic;

/// Longer than the time that the supervisor gives its nodes to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Values that are not set come from chronik.toml.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    pub nodes: Option<u32>,
    /// With `"kafka"`, failovers take as long as in Apache Kafka.
    pub like: Option<&'a str>,
    /// What the nodes run, such as `"kafka"`.
    pub engine: Option<&'a str>,
    /// Broker settings, with Kafka's names.
    pub settings: &'a [(&'a str, &'a str)],
    pub topics: &'a [Topic],
    pub schema_registry: bool,
    pub sasl: bool,
    pub tls: bool,
    /// Lets the test's containers connect, at [`Cluster::container_bootstrap_servers`].
    pub containers: bool,
}

impl Options<'_> {
    fn flags(&self) -> Vec<String> {
        let flags = [
            self.nodes.map(|nodes| format!("--nodes={nodes}")),
            self.like.map(|like| format!("--like={like}")),
            self.engine.map(|engine| format!("--engine={engine}")),
            self.schema_registry.then(|| "--schema-registry".into()),
            self.sasl.then(|| "--sasl".into()),
            self.tls.then(|| "--tls".into()),
            self.containers.then(|| "--listen-containers".into()),
        ];
        let settings = self
            .settings
            .iter()
            .map(|(key, value)| format!("--set={key}={value}"));
        flags.into_iter().flatten().chain(settings).collect()
    }
}

/// Runs until it is dropped, or this process ends.
#[derive(Debug)]
pub struct Cluster {
    cli: Cli,
    topics: Vec<Topic>,
    env: BTreeMap<String, String>,
    /// `None` if attached.
    supervisor: Option<Supervisor>,
    own_faults: Mutex<Vec<FaultId>>,
    started: SystemTime,
    last_verdict: LastVerdict,
}

impl Cluster {
    /// Returns a ready cluster, or attaches to that of an enclosing `chronik-dev run`.
    pub fn start(options: Options) -> Result<Self, Error> {
        let runs = env::var("CHRONIK_RUN_CLUSTERS").unwrap_or_default();
        if let Some(name) = runs.split_whitespace().next_back() {
            let cli = Cli::new(name.into())?;
            // Fails if the cluster lacks an option.
            data(cli.run(&["up", "--dry-run"], &options.flags())?)?;
            return Self::prepare(cli, options.topics, None);
        }
        let name = random_name("test");
        let cli = Cli::new(name)?;
        let mut supervisor = Supervisor::spawn(&cli, &options.flags())?;
        supervisor.wait_until_ready()?;
        Self::prepare(cli, options.topics, Some(supervisor))
    }

    /// The address for a Kafka client. It works while any node runs.
    pub fn bootstrap_servers(&self) -> &str {
        &self.env["BOOTSTRAP_SERVERS"]
    }

    /// The address for a client in a container. `None` without [`Options::containers`].
    pub fn container_bootstrap_servers(&self) -> Option<&str> {
        let address = self.env.get("CONTAINER_BOOTSTRAP_SERVERS");
        address.map(String::as_str)
    }

    pub fn schema_registry_url(&self) -> Option<&str> {
        self.env.get("SCHEMA_REGISTRY_URL").map(String::as_str)
    }

    /// The addresses and security settings for a client, with the names of librdkafka. Fails if the
    /// cluster's files cannot be read.
    pub fn client_config(&self) -> Result<BTreeMap<String, String>, Error> {
        let mut text = format!("bootstrap.servers={}\n", self.bootstrap_servers());
        if let Some(file) = self.env.get("KAFKA_LIBRDKAFKA_CONFIG") {
            text += &fs::read_to_string(file).map_err(|error| Error {
                code: "SYSTEM".into(),
                message: format!("cannot read {file}: {error}"),
                hints: Vec::new(),
            })?;
        }
        Ok(text
            .lines()
            .filter_map(|line| line.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect())
    }

    /// The variables of `chronik-dev env`.
    pub fn env(&self) -> &BTreeMap<String, String> {
        &self.env
    }

    /// Whether the cluster belongs to an enclosing `run`, and is shared with other tests.
    pub fn is_attached(&self) -> bool {
        self.supervisor.is_none()
    }

    /// Checks the traffic so far, with the flags of `chronik-dev verdict`. A failed verdict is not
    /// an error.
    pub fn verdict(&self, flags: &[&str]) -> Result<Verdict, Error> {
        let verdict = self.run_verdict(flags, &[])?;
        self.last_verdict.remember(flags);
        Ok(verdict)
    }

    /// Runs any command on this cluster and returns the `data` of its JSON output.
    pub fn command(&self, words: &[&str]) -> Result<Value, Error> {
        let result = self.cli.command(words)?;
        self.record_faults(&result);
        Ok(result)
    }

    /// Stops the cluster and removes its data, as dropping it does. If attached, only ends the faults
    /// that this value has injected.
    pub fn close(self) {}

    fn run_verdict(&self, flags: &[&str], more: &[String]) -> Result<Verdict, Error> {
        let mut envelope = self.cli.run(&[&["verdict"], flags].concat(), more)?;
        match envelope["data"].take() {
            Value::Null => Err(failure(&envelope["error"])),
            data => Ok(Verdict { data }),
        }
    }

    fn prepare(cli: Cli, topics: &[Topic], supervisor: Option<Supervisor>) -> Result<Self, Error> {
        let env = items(&cli.command(&["env"])?)
            .iter()
            .map(|variable| (string(&variable["name"]), string(&variable["value"])))
            .collect();
        let cluster = Self {
            cli,
            topics: topics.to_vec(),
            env,
            supervisor,
            own_faults: Mutex::default(),
            started: SystemTime::now(),
            last_verdict: LastVerdict::default(),
        };
        cluster.set_up_topics()?;
        Ok(cluster)
    }

    fn set_up_topics(&self) -> Result<(), Error> {
        self.topics
            .iter()
            .try_for_each(|topic| topic.set_up(&self.cli))
    }
}

fn random_name(prefix: &str) -> String {
    format!("{prefix}-{:012x}", RandomState::new().hash_one(()) >> 16)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.is_attached() {
            return;
        }
        if let Err(error) = self.heal() {
            eprintln!("chronik-dev: cannot end the faults of this test: {error}");
        }
    }
}

#[derive(Debug)]
struct Supervisor(Child);

impl Supervisor {
    fn spawn(cli: &Cli, flags: &[String]) -> Result<Self, Error> {
        cli.process(&["up"], flags)
            .args(["--until-stdin-closes", "--ephemeral", "--client-links"])
            // In its own process group, the supervisor gets no Ctrl-C.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map(Self)
            .map_err(cannot_run)
    }

    fn wait_until_ready(&mut self) -> Result<(), Error> {
        let stdout = self.0.stdout.as_mut().expect("stdout is piped");
        let mut line = String::new();
        BufReader::new(stdout)
            .read_line(&mut line)
            .map_err(cannot_run)?;
        data(parse(&line)?).map(drop)
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.0.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Displays as the command line prints it.
#[derive(Debug, Clone)]
#[must_use = "a failed verdict is not an error: check `passed`"]
pub struct Verdict {
    /// The `data` of `chronik-dev verdict --json`.
    pub data: Value,
}

impl Verdict {
    pub fn passed(&self) -> bool {
        self.data["verdict"] == "pass"
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&string(&self.data["text"]))
    }
}

/// A failed command.
#[derive(Debug, Clone)]
pub struct Error {
    /// An error code of the command line, such as `"NO_TOPIC"`.
    pub code: String,
    pub message: String,
    pub hints: Vec<String>,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hints
            .iter()
            .try_for_each(|hint| write!(f, "\nhint: {hint}"))
    }
}

impl std::error::Error for Error {}
