//! Injects and heals faults.

use std::time::Duration;

use crate::cli::items;
use crate::{Cluster, Error, Value};

const NO_RESET: &str =
    "reset would delete the traffic that `run` checks, and the topics of other tests";
const NO_RESET_HINT: &str =
    "give each test its own topics and groups, and skip reset if the cluster is attached";

/// Names a fault for [`Cluster::heal_fault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FaultId(pub u64);

/// Limits a fault to a topic, to a client id or group, or to a number of requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requests<'a> {
    pub topic: Option<&'a str>,
    pub client: Option<&'a str>,
    pub count: Option<u32>,
}

/// Each method fails if its arguments name no node or fault, or if the fault has no effect.
impl Cluster {
    /// Sends SIGKILL to nodes, such as `"2"` or `"leader:orders/0"`.
    pub fn kill(&self, selector: &str) -> Result<Vec<FaultId>, Error> {
        self.inject_per_node(&["kill", selector])
    }

    /// Stops nodes gracefully.
    pub fn stop(&self, selector: &str) -> Result<Vec<FaultId>, Error> {
        self.inject_per_node(&["stop", selector])
    }

    /// Sends SIGSTOP to nodes.
    pub fn pause(&self, selector: &str) -> Result<Vec<FaultId>, Error> {
        self.inject_per_node(&["pause", selector])
    }

    /// Cuts off each group of nodes, such as "leader:orders/0" or "1,2". The other nodes stay together.
    pub fn partition(&self, groups: &[&str]) -> Result<FaultId, Error> {
        self.inject(&[&["net", "partition"], groups].concat())
    }

    /// Drops all traffic in one direction. An end selects nodes, or is "client" or "client:NAME".
    pub fn cut(&self, sender: &str, receiver: &str) -> Result<FaultId, Error> {
        self.inject(&["net", "cut", sender, receiver])
    }

    /// Delays the traffic between two ends, in each direction.
    pub fn slow(&self, one: &str, other: &str, delay: Duration) -> Result<FaultId, Error> {
        self.inject(&[
            "net",
            "slow",
            one,
            other,
            &format!("{}ms", delay.as_millis()),
        ])
    }

    /// Resets existing and new connections between two ends.
    pub fn reset_connections(&self, one: &str, other: &str) -> Result<FaultId, Error> {
        self.inject(&["net", "reset", one, other])
    }

    /// Executes requests such as "produce", and loses their responses; one by default.
    pub fn lose_response(&self, api: &str, requests: Requests) -> Result<FaultId, Error> {
        self.inject_for(&["net", "lose-response", api], requests)
    }

    /// Answers requests with an error such as "NOT_ENOUGH_REPLICAS".
    pub fn fail(&self, api: &str, error: &str, requests: Requests) -> Result<FaultId, Error> {
        self.inject_for(&["net", "fail", api, error], requests)
    }

    /// Delivers requests such as "end-txn" after their retries; one by default.
    pub fn deliver_late(&self, api: &str, requests: Requests) -> Result<FaultId, Error> {
        self.inject_for(&["net", "deliver-late", api], requests)
    }

    /// Makes each sync of running nodes take longer.
    pub fn slow_disk(&self, selector: &str, delay: Duration) -> Result<Vec<FaultId>, Error> {
        let delay = format!("{}ms", delay.as_millis());
        self.inject_per_node(&["disk", "slow", selector, &delay])
    }

    /// Leaves running nodes no space for records.
    pub fn fill_disk(&self, selector: &str) -> Result<Vec<FaultId>, Error> {
        self.inject_per_node(&["disk", "fill", selector])
    }

    /// Deletes all data of nodes that are down.
    pub fn lose_disk(&self, selector: &str) -> Result<(), Error> {
        self.command(&["disk", "lose", selector]).map(drop)
    }

    /// Damages the write-ahead logs of nodes that are down.
    pub fn damage_disk(&self, selector: &str) -> Result<(), Error> {
        self.command(&["disk", "damage", selector]).map(drop)
    }

    /// Ends one fault.
    pub fn heal_fault(&self, fault: FaultId) -> Result<(), Error> {
        match self.cli.command(&["heal", &fault.0.to_string()]) {
            // `run` ends all faults after each of its own.
            Err(error) if self.is_attached() && error.code == "PRECONDITION" => Ok(()),
            result => result.map(drop),
        }
    }

    /// Ends all faults, and starts the nodes that are down. If attached, it leaves the faults of `run`
    /// and of other tests.
    pub fn heal(&self) -> Result<(), Error> {
        if !self.is_attached() {
            return self.command(&["heal"]).map(drop);
        }
        let mut faults = self.own_faults.lock().expect("no holder panics");
        while let Some(fault) = faults.pop() {
            self.heal_fault(fault)?;
        }
        Ok(())
    }

    /// Ends all faults, deletes all topics and groups, and sets up the declared topics again. Fails if
    /// attached.
    pub fn reset(&self) -> Result<(), Error> {
        if self.is_attached() {
            return Err(Error {
                code: "PRECONDITION".into(),
                message: NO_RESET.into(),
                hints: vec![NO_RESET_HINT.into()],
            });
        }
        self.command(&["reset"])?;
        self.set_up_topics()
    }

    pub(crate) fn record_faults(&self, result: &Value) {
        let mut faults = self.own_faults.lock().expect("no holder panics");
        faults.extend(fault_ids(result));
    }

    fn inject_per_node(&self, words: &[&str]) -> Result<Vec<FaultId>, Error> {
        Ok(fault_ids(&self.command(words)?))
    }

    fn inject(&self, words: &[&str]) -> Result<FaultId, Error> {
        Ok(FaultId(
            self.command(words)?["id"].as_u64().unwrap_or_default(),
        ))
    }

    fn inject_for(&self, words: &[&str], requests: Requests) -> Result<FaultId, Error> {
        let flags = [
            requests.topic.map(|topic| format!("--topic={topic}")),
            requests.client.map(|client| format!("--client={client}")),
            requests.count.map(|count| format!("--count={count}")),
        ];
        let mut words = words.to_vec();
        words.extend(flags.iter().flatten().map(String::as_str));
        self.inject(&words)
    }
}

/// Empty for the output of a command that injects no fault.
fn fault_ids(result: &Value) -> Vec<FaultId> {
    let ids = items(&result["fault_ids"]).iter();
    ids.filter_map(Value::as_u64).map(FaultId).collect()
}
