//! Collects the [`Traffic`] of all connections, in limited memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::client::producer::now_ms;
use crate::supervisor::api::traffic::{
    Activity, Client, FaultPeriod, Incident, IncidentKind, Partition, Traffic,
};

/// Room for about a million batches, fetches and commits.
const MAX_BYTES: usize = 192 << 20;
/// The size of an event with the name of its topic, roughly.
const EVENT_BYTES: usize = 192;

#[derive(Debug, Clone)]
pub struct SharedRecorder(Arc<Mutex<TrafficRecorder>>);

#[derive(Debug)]
pub struct TrafficRecorder {
    started: Instant,
    traffic: Traffic,
    activity: Activity,
    client_numbers: HashMap<String, usize>,
    connections: u64,
    bytes: usize,
}

impl SharedRecorder {
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(TrafficRecorder {
            started: Instant::now(),
            traffic: Traffic {
                started_ms: now_ms(),
                ..Traffic::default()
            },
            activity: Activity::default(),
            client_numbers: HashMap::new(),
            connections: 0,
            bytes: 0,
        })))
    }

    /// A recorder that is full from the start, so that it uses no memory.
    pub fn off() -> Self {
        let recorder = Self::new();
        recorder.lock().bytes = MAX_BYTES;
        recorder
    }

    pub fn lock(&self) -> MutexGuard<'_, TrafficRecorder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TrafficRecorder {
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn snapshot(&self) -> Traffic {
        Traffic {
            now: self.now(),
            ..self.traffic.clone()
        }
    }

    pub fn activity(&self) -> Activity {
        self.activity.clone()
    }

    /// Adds an event with `extra` bytes of its own, unless the recording is full.
    pub fn record(&mut self, extra: usize, add: impl FnOnce(&mut Traffic)) {
        self.bytes = self.bytes.saturating_add(EVENT_BYTES + extra);
        if self.bytes <= MAX_BYTES {
            add(&mut self.traffic);
        } else if self.traffic.full_at.is_none() {
            self.traffic.full_at = Some(self.now());
        }
    }

    /// Returns the numbers of the client and of its new connection.
    pub fn connect(&mut self, id: &str) -> (usize, u64) {
        self.connections += 1;
        self.traffic.open_connections += 1;
        let known = self.client_numbers.get(id).copied();
        let number = known.unwrap_or(self.traffic.clients.len());
        if known.is_none() {
            let client = Client {
                id: id.to_owned(),
                ..Client::default()
            };
            self.record(2 * id.len(), |traffic| traffic.clients.push(client));
            if self.traffic.full_at.is_none() {
                self.client_numbers.insert(id.to_owned(), number);
            }
        }
        (number, self.connections)
    }

    pub fn disconnect(&mut self) {
        self.traffic.open_connections -= 1;
    }

    /// `None` for a client that first connected when the recording was full.
    pub fn client(&mut self, number: usize) -> Option<&mut Client> {
        self.traffic.clients.get_mut(number)
    }

    pub fn note_records(&mut self, partition: &Partition, records: u64) {
        self.activity.records += records;
        self.activity.partition = Some(partition.clone());
    }

    pub fn note_incident(&mut self, client: usize, kind: IncidentKind) {
        let at = self.now();
        self.record(0, |traffic| {
            traffic.incidents.push(Incident { client, at, kind });
        });
    }

    /// Does nothing if the fault is active.
    pub fn begin_fault(&mut self, name: &str) {
        let mut faults = self.traffic.faults.iter();
        if !faults.any(|it| it.ended.is_none() && it.name == name) {
            let fault = FaultPeriod {
                name: name.to_owned(),
                began: self.now(),
                ..FaultPeriod::default()
            };
            self.record(0, |traffic| traffic.faults.push(fault));
        }
    }

    /// Begins these faults, and ends all others.
    pub fn set_faults(&mut self, active: &[&str]) {
        let now = self.now();
        for fault in &mut self.traffic.faults {
            if !active.contains(&fault.name.as_str()) {
                fault.ended.get_or_insert(now);
            }
        }
        for name in active {
            self.begin_fault(name);
        }
    }

    pub fn note_election(&mut self, fault: &str, took: Duration) {
        if let Some(fault) = self.traffic.faults.iter_mut().rfind(|it| it.name == fault) {
            fault.election = Some(took);
        }
    }

    pub fn note_application_kill(&mut self) {
        let began = self.now();
        let fault = FaultPeriod {
            name: String::from("app-kill"),
            began,
            ended: Some(began),
            election: None,
            kills_application: true,
        };
        self.record(0, |traffic| traffic.faults.push(fault));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_recording_stops_growing_and_says_so() {
        let shared = SharedRecorder::new();
        let mut recorder = shared.lock();
        recorder.connect("early");
        recorder.record(MAX_BYTES, |_| unreachable!());
        let (late, _) = recorder.connect("late");
        recorder.note_incident(late, IncidentKind::Rebalance);
        let traffic = recorder.snapshot();
        assert!(traffic.full_at.is_some() && traffic.incidents.is_empty());
        assert_eq!(traffic.clients.len(), 1);
    }
}
