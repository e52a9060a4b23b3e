//! The table of active faults: checks their preconditions, begins them and ends them.
//! `control/injector.rs` then proves their effect.

use std::time::Duration;

use chronik_model::{Capability, NodeId};
use tokio::time::Instant;

use super::Supervisor;
use crate::api::{
    ActiveFault, ClusterEvent, ControlError, ControlErrorCode, DiskFault, Fault, FaultError,
    FaultId, NodeState, Problem, ProcessFault,
};
use crate::relay::kafka::no_client_links;

/// The most network faults at one time. The others are limited by the number of nodes.
const MAX_FAULTS: usize = 64;
/// Pause before the next attempt to end a process fault.
const RETRY: Duration = Duration::from_millis(50);

impl Supervisor {
    /// Injects `faults`, and returns those that took effect. If `duration` is set, they end after that time. Skips
    /// faults that would change nothing, such as killing a node that is down or pausing a paused node.
    ///
    /// Fails if the cluster is not running or a fault is impossible: for example, it names an unknown node, or would
    /// damage the disk of a running node.
    pub(crate) fn inject(
        &mut self,
        faults: Vec<Fault>,
        duration: Option<Duration>,
    ) -> Result<Vec<ActiveFault>, ControlError> {
        self.require_running()?;
        let end = |duration| {
            Instant::now()
                .checked_add(duration)
                .ok_or(FaultError::TooLong(duration))
        };
        let ends_at = duration
            .map(end)
            .transpose()
            .map_err(|error| self.refused(&error))?;
        faults
            .iter()
            .try_for_each(|fault| self.check_precondition(fault))?;
        let mut injected = Vec::new();
        for fault in faults {
            if self.can_take_effect(&fault) {
                self.last_fault.0 += 1;
                let ends_at = ends_at.filter(|_| !fault.is_instant());
                let active = ActiveFault::new(self.last_fault, fault, ends_at);
                self.begin_fault(&active)?;
                injected.push(active);
            }
        }
        Ok(injected)
    }

    fn check_precondition(&self, fault: &Fault) -> Result<(), ControlError> {
        let engine = &self.spec.engine;
        let unavailable = |command| {
            ControlError::new(
                ControlErrorCode::Precondition,
                format!("`{command}` is not available with engine {}", engine.name()),
            )
        };
        fault
            .check(&self.spec.node_ids().collect())
            .map_err(|error| self.refused(&error))?;
        let active = self
            .faults
            .iter()
            .filter(|active| active.fault.is_network())
            .count();
        match fault {
            Fault::Link(_) if self.relays.is_none() => Err(match engine.why_no_relays() {
                Some(why) => unavailable("net").with_detail(why),
                None => self.refused(&FaultError::NoRelays),
            }),
            Fault::Client(_) | Fault::Application(_) if self.client_links().is_none() => {
                Err(no_client_links(&self.spec.name))
            }
            Fault::Link(_) | Fault::Client(_) if active >= MAX_FAULTS => {
                Err(self.refused(&FaultError::TooMany(active)))
            }
            Fault::Disk(..) if !engine.has(Capability::Storage) => Err(unavailable("disk")),
            Fault::Disk(node, fault) => self
                .check_disk(*node, *fault)
                .map_err(|error| self.refused(&error)),
            _ => Ok(()),
        }
    }

    fn check_disk(&self, id: NodeId, fault: DiskFault) -> Result<(), FaultError> {
        let node = &self.nodes[id.position()];
        match (fault, self.disk_fault(id)) {
            (_, Some(active)) => Err(FaultError::DiskInUse(id, active.id)),
            (DiskFault::Full | DiskFault::Slow(_), _) if node.state() == NodeState::Ready => Ok(()),
            (DiskFault::Full | DiskFault::Slow(_), _) => Err(FaultError::NotReady(id)),
            _ if node.has_process() => Err(FaultError::StillRuns(id)),
            _ => Ok(()),
        }
    }

    fn refused(&self, error: &FaultError) -> ControlError {
        let (code, problem) = match error {
            FaultError::NoRelays => (ControlErrorCode::Precondition, Problem::NoRelays),
            FaultError::TooMany(_) => (ControlErrorCode::Precondition, Problem::TooManyFaults),
            FaultError::DiskInUse(..) => (ControlErrorCode::Precondition, Problem::OtherFaults),
            FaultError::NotReady(_) => (ControlErrorCode::Precondition, Problem::NoSuchNode),
            FaultError::StillRuns(node) => {
                (ControlErrorCode::Precondition, Problem::StillRuns(*node))
            }
            _ => (ControlErrorCode::Usage, Problem::InvalidFault),
        };
        ControlError::from_error(code, error).with_problem(&self.spec.name, problem)
    }

    fn can_take_effect(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Process(node, ProcessFault::Pause) => {
                self.nodes[node.position()].state().can_answer()
            }
            Fault::Process(node, _) => self.nodes[node.position()].has_process(),
            _ => true,
        }
    }

    fn begin_fault(&mut self, active: &ActiveFault) -> Result<(), ControlError> {
        match active.fault {
            Fault::Process(node, fault) => {
                self.apply_action(fault.action(), node)?;
                self.remove_process_fault(node);
            }
            // The other disk faults take too long for the event loop.
            Fault::Disk(node, fault @ (DiskFault::Full | DiskFault::Slow(_))) => {
                self.claimed
                    .dir()
                    .break_disk(node, fault)
                    .map_err(|error| ControlError::from_disk_error(node, &error))?;
            }
            _ => {}
        }
        match active.fault.clone() {
            Fault::Client(fault) => self.clients.add_fault(active.id, fault),
            fault => self.clients.recorder().lock().begin_fault(active.id, fault),
        }
        self.faults.push(active.clone());
        self.on_change_of(&active.fault);
        Ok(())
    }

    /// Heals the injected network, client or disk fault `id`. Fails if a disk fault's space quota cannot be removed;
    /// that fault then stays active.
    pub(crate) fn end_fault(&mut self, id: FaultId) -> Result<(), ControlError> {
        if let Some(active) = self.faults.iter_mut().find(|active| active.id == id)
            && let Fault::Disk(node, DiskFault::Full | DiskFault::Slow(_)) = active.fault
        {
            active.ends_at = None;
            self.claimed
                .dir()
                .heal_disk(node)
                .map_err(|error| ControlError::from_disk_error(node, &error))?;
        }
        self.remove_faults(|active| active.id == id);
        Ok(())
    }

    /// Makes a timed pause of `node` last at least another 50 ms. This lets the caller that requested a very short
    /// pause verify it before the node resumes.
    pub(crate) fn extend_short_pause(&mut self, node: NodeId) {
        let pause = Fault::Process(node, ProcessFault::Pause);
        if let Some(active) = self.faults.iter_mut().find(|active| active.fault == pause) {
            active.ends_at = active.ends_at.map(|end| end.max(Instant::now() + RETRY));
        }
    }

    /// Removes any kill, stop or pause of `node` from the list of active faults. Does not start or resume the
    /// node.
    pub(crate) fn remove_process_fault(&mut self, node: NodeId) {
        self.remove_faults(|active| matches!(active.fault, Fault::Process(hit, _) if hit == node));
    }

    /// Removes each fault on client requests that has already affected its configured number of requests.
    pub(crate) fn remove_used_faults(&mut self) {
        let used: Vec<FaultId> = self
            .faults
            .iter()
            .filter(|active| {
                matches!(active.fault, Fault::Client(_)) && !self.clients.has_fault(active.id)
            })
            .map(|active| active.id)
            .collect();
        self.remove_faults(|active| used.contains(&active.id));
    }

    /// Removes the active faults for which `has_ended` returns true. The relays stop applying them, and the traffic
    /// recording notes their end. Does not restart or resume nodes.
    pub(crate) fn remove_faults(&mut self, has_ended: impl Fn(&ActiveFault) -> bool) {
        let ended: Vec<_> = self
            .faults
            .extract_if(.., |active| has_ended(active))
            .collect();
        for ActiveFault { id, fault, .. } in ended {
            self.clients.remove_fault(id);
            self.clients.recorder().lock().end_fault(id);
            self.on_change_of(&fault);
        }
    }

    fn on_change_of(&self, changed: &Fault) {
        if let (Fault::Link(_), Some(relays)) = (changed, &self.relays) {
            let links = self.faults.iter().filter_map(|active| match &active.fault {
                Fault::Link(fault) => Some(fault),
                _ => None,
            });
            relays.set_faults(&links.collect::<Vec<_>>());
        }
        // Processes have events of their own.
        let is_listed = |fault: &Fault| !matches!(fault, Fault::Process(..)) && !fault.is_instant();
        if is_listed(changed) {
            let faults = self
                .faults
                .iter()
                .filter(|active| is_listed(&active.fault))
                .map(|active| active.text.clone())
                .collect();
            self.emit(ClusterEvent::FaultsChanged { faults });
        }
    }

    /// The node's active disk fault, if it has one.
    pub(crate) fn disk_fault(&self, node: NodeId) -> Option<&ActiveFault> {
        self.faults
            .iter()
            .find(|active| matches!(active.fault, Fault::Disk(hit, _) if hit == node))
    }

    /// Whether a disk fault is changing the files of a node, which must not start meanwhile.
    pub(crate) fn is_disk_busy(&self, node: NodeId) -> bool {
        self.disk_fault(node)
            .is_some_and(|active| active.fault.is_instant())
    }

    /// Ends the injected faults whose duration has elapsed at `now`. If a fault cannot end yet, for example because a
    /// killed process has not exited, a later call tries again.
    pub(crate) fn expire_faults(&mut self, now: Instant) {
        while let Some(active) = self
            .faults
            .iter_mut()
            .find(|active| active.ends_at.is_some_and(|end| end <= now))
        {
            // A pause can end only after it was confirmed, and a node can start again only after its old
            // process has exited.
            active.ends_at = Some(now + RETRY);
            let ActiveFault { id, fault, .. } = active.clone();
            match fault {
                Fault::Process(node, fault) => self.revert_process_fault(node, fault),
                _ => {
                    if let Err(error) = self.end_fault(id) {
                        self.notice(error.message);
                    }
                }
            }
        }
    }

    fn revert_process_fault(&mut self, id: NodeId, fault: ProcessFault) {
        let node = &mut self.nodes[id.position()];
        match (fault, node.has_process()) {
            (ProcessFault::Pause, true) => self.resume(id),
            (ProcessFault::Pause, false) => self.remove_process_fault(id),
            (_, true) => node.kill(),
            _ if self.is_disk_busy(id) => {}
            _ => {
                self.remove_process_fault(id);
                if let Err(error) = self.start(id) {
                    self.notice(format!("cannot start {id} again: {error}"));
                }
            }
        }
    }
}
