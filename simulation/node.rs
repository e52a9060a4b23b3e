//! One node on its simulated machine. Like the supervisor, this starts the process and reads its reports.

use std::io;
use std::sync::{Arc, OnceLock};

use chronik_model::{NodeExit, NodeId, NodeReport, NodeSpec};
use chronik_node::ShutdownRequest;
use chronik_platform::host::simulator::Machine;
use chronik_ports::http::Router;
use chronik_scenarios::history::{Event, NodeChange, NodeEvent};
use chronik_scenarios::workload::Recorder;
use chronik_supervisor::ProcessExit;
use tokio::sync::Notify;

const SIGKILL: i32 = 9;
/// The node locks this file of its data directory.
const LOCK_FILE: &str = "lock";

#[derive(Debug)]
pub(crate) struct Node {
    pub spec: NodeSpec,
    recorder: Recorder,
    process: Option<Process>,
    starts: u32,
}

#[derive(Debug, Default)]
struct Process {
    sigterm: Arc<Notify>,
    exit: Arc<OnceLock<NodeExit>>,
    has_got_signal: bool,
    /// The last report about readiness.
    readiness: Option<NodeReport>,
}

pub(crate) fn machine_of(node: NodeId) -> Machine {
    Machine(node.0 as u8)
}

impl Node {
    pub(crate) fn new(spec: NodeSpec, recorder: &Recorder) -> Self {
        Self {
            spec,
            recorder: recorder.clone(),
            process: None,
            starts: 0,
        }
    }

    pub(crate) fn machine(&self) -> Machine {
        machine_of(self.spec.node)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// `None` if the node is ready.
    pub(crate) fn why_not_ready(&self) -> Option<&str> {
        match self.process.as_ref().map(|process| &process.readiness) {
            Some(Some(NodeReport::Ready)) => None,
            Some(Some(NodeReport::NotReady { reason, .. })) => Some(reason),
            Some(_) => Some("its first report"),
            None => Some("a start"),
        }
    }

    /// Fails if the lock of the previous process cannot be removed.
    pub(crate) fn start(&mut self) -> io::Result<()> {
        // The simulator does not close the files of a process that has ended, so their lock stays.
        let lock = self.spec.data_dir.join(LOCK_FILE);
        if lock.exists() {
            std::fs::remove_file(lock)?;
        }
        let process = Process::default();
        let spec = self.spec.clone();
        let sigterm = Arc::clone(&process.sigterm);
        let exit = Arc::clone(&process.exit);
        self.machine().start(async move {
            let next_request = async || {
                sigterm.notified().await;
                Ok(ShutdownRequest::Graceful)
            };
            let ended = Box::pin(chronik_node::serve(spec, Router::new(), next_request)).await;
            exit.get_or_init(|| ended);
        });
        self.process = Some(process);
        self.starts += 1;
        self.record(NodeChange::Spawned { pid: self.starts });
        Ok(())
    }

    pub(crate) fn send_sigterm(&mut self) {
        if let Some(process) = &mut self.process {
            process.has_got_signal = true;
            process.sigterm.notify_one();
        }
    }

    pub(crate) fn kill(&mut self) {
        self.observe();
        self.machine().kill();
        if let Some(process) = &mut self.process {
            process.has_got_signal = true;
        }
        self.observe();
    }

    /// Reads the node's new reports, and notices its exit.
    pub(crate) fn observe(&mut self) {
        for line in self.machine().take_output().lines() {
            self.on_report(serde_json::from_str(line).expect("a node writes only reports"));
        }
        let has_ended = !self.machine().is_running();
        if let Some(process) = self.process.take_if(|_| has_ended) {
            let code = process.exit.get().map(|exit| exit.code().into());
            let status = code.map_or(ProcessExit::Signal(SIGKILL), ProcessExit::Code);
            self.record(NodeChange::Exited {
                status: status.to_string(),
                expected: process.has_got_signal,
            });
        }
    }

    fn on_report(&mut self, report: NodeReport) {
        if report == NodeReport::Ready {
            self.record(NodeChange::Ready);
        }
        match (report, &mut self.process) {
            (NodeReport::Notice { text }, _) => tracing::info!("{}: {text}", self.spec.node),
            (report @ (NodeReport::Ready | NodeReport::NotReady { .. }), Some(process)) => {
                process.readiness = Some(report);
            }
            _ => {}
        }
    }

    fn record(&self, change: NodeChange) {
        let node = self.spec.node;
        tracing::info!("{node}: {change:?}");
        let at = self.recorder.now();
        self.recorder
            .record(Event::Node(NodeEvent { at, node, change }));
    }
}
