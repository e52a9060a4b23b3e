//! The topics that a test declares.

use std::thread;
use std::time::{Duration, Instant};

use crate::cli::{Cli, data, items, string};
use crate::{Error, Value};

/// Longer than the longest fault of `run`.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A fault may have ended just after it made an attempt fail.
const MAX_FAILURES_WITHOUT_FAULT: u32 = 3;

/// Values that are not set come from the cluster's settings.
#[derive(Debug, Clone)]
#[must_use]
pub struct Topic {
    name: String,
    flags: Vec<String>,
}

impl Topic {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            flags: Vec::new(),
        }
    }

    pub fn partitions(mut self, count: usize) -> Self {
        self.flags.push(format!("--partitions={count}"));
        self
    }

    pub fn replication_factor(mut self, count: usize) -> Self {
        self.flags.push(format!("--replication-factor={count}"));
        self
    }

    pub fn config(mut self, key: &str, value: &str) -> Self {
        self.flags.push(format!("--config={key}={value}"));
        self
    }

    /// Retries, because an enclosing `run` injects faults at any time.
    pub(crate) fn set_up(&self, cli: &Cli) -> Result<(), Error> {
        let deadline = Instant::now() + SETUP_TIMEOUT;
        let mut failures = 0;
        while let Err(error) = self.create(cli) {
            if items(&cli.command(&["status"])?["faults"]).is_empty() {
                failures += 1;
            }
            if failures == MAX_FAILURES_WITHOUT_FAULT || Instant::now() > deadline {
                return Err(error);
            }
            thread::sleep(RETRY_INTERVAL);
        }
        Ok(())
    }

    fn create(&self, cli: &Cli) -> Result<(), Error> {
        let words = ["topic", "create", &self.name, "--if-not-exists"];
        if data(cli.run(&words, &self.flags)?)?["topics"][0]["created"] == true {
            return Ok(());
        }
        let actual = Self::from_description(&cli.command(&["topic", "describe", &self.name])?);
        let mut missing = self.flags.clone();
        missing.retain(|flag| !actual.flags.contains(flag));
        if missing.is_empty() {
            return Ok(());
        }
        let hint = "choose another name, or the same options as chronik.toml and the other tests";
        Err(Error {
            code: "TOPIC_EXISTS".into(),
            message: format!("topic {} exists without {}", self.name, missing.join(" ")),
            hints: vec![hint.into()],
        })
    }

    fn from_description(description: &Value) -> Self {
        let partitions = &description["partitions"];
        let mut topic = Self::new(&string(&description["name"]))
            .partitions(items(partitions).len())
            .replication_factor(items(&partitions[0]["replicas"]).len());
        for config in items(&description["configs"]) {
            topic = topic.config(&string(&config["name"]), &string(&config["value"]));
        }
        topic
    }
}
