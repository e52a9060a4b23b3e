//! Starts a chronik-dev cluster for a test, injects faults, and gets the verdict about its clients.

mod faults;

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

pub use faults::{FaultId, Requests};
pub use serde_json::Value;

/// Longer than the time that the supervisor gives its nodes to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// `None`: as in chronik.toml, or 3.
    pub nodes: Option<u32>,
    /// With `"kafka"`, failovers take as long as in Apache Kafka.
    pub like: Option<&'a str>,
}

/// Runs until it is dropped, or this process ends.
#[derive(Debug)]
pub struct Cluster {
    name: String,
    bootstrap: String,
    supervisor: Child,
}

impl Cluster {
    /// Returns a ready cluster.
    pub fn start(options: Options) -> Result<Self, Error> {
        let name = format!("test-{:012x}", RandomState::new().hash_one(()) >> 16);
        let supervisor = process(&name, &["up"])
            .args(["--until-stdin-closes", "--ephemeral", "--client-links"])
            .args(options.nodes.map(|nodes| format!("--nodes={nodes}")))
            .args(options.like.map(|like| format!("--like={like}")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(cannot_run)?;
        let mut cluster = Self {
            name,
            bootstrap: String::new(),
            supervisor,
        };
        cluster.bootstrap = string(&cluster.wait_until_ready()?["bootstrap"]);
        Ok(cluster)
    }

    /// Addresses, separated by commas.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap
    }

    /// Checks the traffic so far, with the flags of `chronik-dev verdict`. A failed verdict is not
    /// an error.
    pub fn verdict(&self, flags: &[&str]) -> Result<Verdict, Error> {
        let mut envelope = self.run(&[&["verdict"], flags].concat())?;
        match envelope["data"].take() {
            Value::Null => Err(failure(&envelope["error"])),
            data => Ok(Verdict { data }),
        }
    }

    /// Runs any command on this cluster and returns the `data` of its JSON output.
    pub fn command(&self, words: &[&str]) -> Result<Value, Error> {
        data(self.run(words)?)
    }

    /// Stops the cluster and removes its data, as dropping it does.
    pub fn close(self) {}

    fn wait_until_ready(&mut self) -> Result<Value, Error> {
        let stdout = self.supervisor.stdout.as_mut().expect("stdout is piped");
        let mut line = String::new();
        BufReader::new(stdout)
            .read_line(&mut line)
            .map_err(cannot_run)?;
        data(parse(&line)?)
    }

    fn run(&self, words: &[&str]) -> Result<Value, Error> {
        let output = process(&self.name, words).output().map_err(cannot_run)?;
        parse(&String::from_utf8_lossy(&output.stdout))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(self.supervisor.stdin.take());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.supervisor.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        let _ = self.supervisor.kill();
        let _ = self.supervisor.wait();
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

fn process(cluster: &str, words: &[&str]) -> Command {
    let binary = env::var_os("CHRONIK_BIN").filter(|path| !path.is_empty());
    let mut process = Command::new(binary.unwrap_or("chronik-dev".into()));
    process.args(words).stderr(Stdio::inherit());
    process.args(["--cluster", cluster, "--json", "-q"]);
    process
}

fn parse(output: &str) -> Result<Value, Error> {
    serde_json::from_str(output)
        .map(Value::Object)
        .map_err(|_| Error {
            code: "SYSTEM".into(),
            message: format!("chronik-dev printed no JSON: {output:?}"),
            hints: Vec::new(),
        })
}

fn data(mut envelope: Value) -> Result<Value, Error> {
    match &envelope["error"] {
        Value::Null => Ok(envelope["data"].take()),
        error => Err(failure(error)),
    }
}

fn failure(error: &Value) -> Error {
    let hints = error["hints"].as_array().into_iter().flatten();
    Error {
        code: string(&error["code"]),
        message: string(&error["message"]),
        hints: hints.map(string).collect(),
    }
}

fn cannot_run(error: io::Error) -> Error {
    Error {
        code: "SYSTEM".into(),
        message: format!("cannot run chronik-dev: {error}"),
        hints: vec!["install chronik-dev, or set CHRONIK_BIN".into()],
    }
}

fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
