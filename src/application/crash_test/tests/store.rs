//! A model of a database behind the real relay. Each request is one line of HTTP, so that the relay can reject it.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};
use tokio::task::JoinSet;

use super::cluster::ModelCluster;
use crate::crash_test::dependency::DependencyRelay;

const BUFFER_BYTES: usize = 1024;

#[derive(Clone)]
pub(super) struct ModelStore {
    cluster: ModelCluster,
    pub relay: DependencyRelay,
    /// A second table, which no rule reads.
    seen: Arc<Mutex<BTreeSet<String>>>,
    /// They outlive the instance that has connected.
    connections: Arc<Mutex<JoinSet<()>>>,
}

pub(super) struct StoreConnection(BufReader<DuplexStream>);

impl ModelStore {
    pub(super) fn new(cluster: ModelCluster) -> Self {
        Self {
            cluster,
            relay: DependencyRelay::default(),
            seen: Arc::default(),
            connections: Arc::default(),
        }
    }

    pub(super) fn connect(&self) -> StoreConnection {
        let (service_end, from_service) = duplex(BUFFER_BYTES);
        let (to_store, store_end) = duplex(BUFFER_BYTES);
        let store = self.clone();
        self.connections.lock().unwrap().spawn(async move {
            let relayed = store.relay.relay(from_service, async { Ok(to_store) });
            drop(tokio::join!(relayed, store.serve(store_end)));
        });
        StoreConnection(BufReader::new(service_end))
    }

    async fn serve(&self, stream: DuplexStream) -> io::Result<()> {
        let mut requests = BufReader::new(stream).lines();
        while let Some(request) = requests.next_line().await? {
            let (verb, id) = request
                .strip_suffix(" HTTP/1.1")
                .unwrap()
                .split_once(" /")
                .unwrap();
            let response = format!("{}\n", self.execute(verb, id));
            requests.get_mut().write_all(response.as_bytes()).await?;
        }
        Ok(())
    }

    /// Returns whether the id is new to its table.
    fn execute(&self, verb: &str, id: &str) -> bool {
        let mut state = self.cluster.lock();
        let is_new = !state.stored_ids.iter().any(|row| row == id);
        state.balance += i64::from(verb == "add" || (verb == "upsert" && is_new));
        let rows = &mut state.stored_ids;
        match verb {
            "mark-seen" => return self.seen.lock().unwrap().insert(id.to_owned()),
            "insert" => rows.push(id.to_owned()),
            "upsert" | "add" => rows.extend(is_new.then(|| id.to_owned())),
            "select" => {}
            other => panic!("the store has no request {other}"),
        }
        is_new
    }
}

impl StoreConnection {
    /// Returns whether the id was new to its table. Fails with `InvalidData` at an error response, and with another
    /// kind if the connection has ended.
    pub(super) async fn call(&mut self, verb: &str, id: &str) -> io::Result<bool> {
        self.0
            .write_all(format!("{verb} /{id} HTTP/1.1\r\n").as_bytes())
            .await?;
        let mut response = String::new();
        self.0.read_line(&mut response).await?;
        if response.starts_with("HTTP") {
            return Err(io::ErrorKind::InvalidData.into());
        }
        response.trim().parse().map_err(io::Error::other)
    }
}
