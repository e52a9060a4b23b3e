//! Commands for the supervisor. Its event loop starts them but does not wait for their effect.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::node_entry::ProcessFault;
use super::{Supervisor, SupervisorExit};
use crate::model::NodeId;
use crate::supervisor::api::{
    ClusterEvent, Command, ControlError, ControlErrorCode, NodeAction, NodeState, Problem,
};
use crate::supervisor::process::task::ProcessCommand;
use crate::supervisor::relay::clients::no_client_links;
use crate::supervisor::relay::peers::{Fault, FaultError};

/// Pause before the next attempt to revert a fault that could not be reverted.
const RETRY: Duration = Duration::from_millis(50);

impl Supervisor {
    pub fn execute(&mut self, command: Command) -> Result<(), ControlError> {
        if self.stopping.is_some() && command != Command::Down {
            let message = "the cluster is stopping";
            return Err(ControlError::new(ControlErrorCode::NotRunning, message));
        }
        match command {
            Command::Act {
                action,
                nodes,
                lasting,
            } => {
                let until = lasting.map(|lasting| Instant::now() + lasting);
                let fault = ProcessFault { action, until };
                return nodes.iter().try_for_each(|node| self.act(*node, fault));
            }
            Command::Break(fault, lasting) => return self.break_links(fault, lasting),
            Command::BreakClients(fault, lasting) => {
                let clients = self
                    .client_links()
                    .ok_or_else(|| no_client_links(&self.spec.name))?;
                let injected = clients.apply(fault, lasting);
                return injected.map_err(|error| self.refused(&error));
            }
            Command::Heal => {
                if let Some(clients) = &self.clients {
                    clients.end_faults(|_| true);
                }
                if let Some(relays) = &mut self.relays
                    && !relays.faults().is_empty()
                {
                    relays.heal_all();
                }
            }
            Command::StartAll => {
                for action in [NodeAction::Resume, NodeAction::Start] {
                    let fault = ProcessFault {
                        action,
                        until: None,
                    };
                    self.spec
                        .node_ids()
                        .try_for_each(|node| self.act(node, fault))?;
                }
            }
            Command::Down => self.stop_all(SupervisorExit::Asked),
        }
        Ok(())
    }

    /// Applies an action to one node. Does nothing if the node is already in the requested state.
    fn act(&mut self, id: NodeId, fault: ProcessFault) -> Result<(), ControlError> {
        let node = &mut self.nodes[id.position()];
        match fault.action {
            NodeAction::Kill if node.runs() => node.kill(),
            NodeAction::Signal(number) if node.runs() => {
                let signal = Signal::try_from(number);
                let invalid = |error| ControlError::of(ControlErrorCode::Usage, &error);
                node.signal(signal.map_err(invalid)?);
                if !fault.action.ends_process() {
                    return Ok(());
                }
                node.expect_exit(node.kill_at());
            }
            NodeAction::Stop if node.runs() => {
                let engine = &self.spec.engine;
                let signal = engine
                    .file()
                    .map_or(Signal::SIGTERM, |file| file.stop.signal);
                node.stop(
                    ProcessCommand::Signal(signal),
                    Instant::now() + engine.stop_grace(),
                );
                self.emit(ClusterEvent::NodeStopping { node: id });
            }
            NodeAction::Pause if node.state().can_answer() => node.signal(Signal::SIGSTOP),
            NodeAction::Resume => {
                self.resume(id);
                return Ok(());
            }
            NodeAction::Start if !node.runs() => {
                let started = self.start(id);
                return started.map_err(|error| error.in_cluster(&self.spec));
            }
            NodeAction::Restart => unreachable!("a restart arrives as a stop and a start"),
            _ => return Ok(()),
        }
        self.nodes[id.position()].fault = Some(fault);
        Ok(())
    }

    fn resume(&mut self, id: NodeId) {
        let node = &mut self.nodes[id.position()];
        if node.state() == NodeState::Paused {
            node.signal(Signal::SIGCONT);
            node.set_paused(false);
            node.fault = None;
            self.emit(ClusterEvent::NodeResumed { node: id });
        }
    }

    /// Reverts the process faults that have reached their end.
    pub fn revert_faults(&mut self, now: Instant) {
        for position in 0..self.nodes.len() {
            let node = &self.nodes[position];
            if let Some(fault) = node.fault
                && fault.until.is_some_and(|until| until <= now)
            {
                self.revert(node.id, fault.action);
            }
        }
    }

    fn revert(&mut self, id: NodeId, action: NodeAction) {
        if action == NodeAction::Pause {
            self.resume(id);
        }
        let now = Instant::now();
        let node = &mut self.nodes[id.position()];
        if node.runs() && node.fault.is_some() {
            // A pause can end only after it was confirmed, and a node can start again only after
            // its old process has exited. Try again later.
            let until = Some(now + RETRY);
            node.fault = Some(ProcessFault { action, until });
            if action != NodeAction::Pause && node.kill_at().is_none_or(|at| at > now) {
                node.kill();
            }
            return;
        }
        node.fault = None;
        if action != NodeAction::Pause
            && let Err(error) = self.start(id)
        {
            self.notice(format!("cannot start {id} again: {error}"));
        }
    }

    fn break_links(&mut self, fault: Fault, lasting: Option<Duration>) -> Result<(), ControlError> {
        if let Some(why) = self.spec.engine.why_no_relays() {
            let message = format!(
                "`net` is not available with engine {}",
                self.spec.engine.name()
            );
            return Err(ControlError::new(ControlErrorCode::Precondition, message).fact(why));
        }
        let injected = match &mut self.relays {
            Some(relays) => relays.apply(fault, lasting).map(drop),
            None => Err(FaultError::NoRelays),
        };
        injected.map_err(|error| self.refused(&error))
    }

    fn refused(&self, error: &FaultError) -> ControlError {
        let (code, problem) = match error {
            FaultError::NoRelays => (ControlErrorCode::Precondition, Problem::NoRelays),
            FaultError::TooMany(_) => (ControlErrorCode::Precondition, Problem::TooManyFaults),
            _ => (ControlErrorCode::Usage, Problem::InvalidFault),
        };
        ControlError::of(code, error).with_problem(&self.spec.name, problem)
    }
}
