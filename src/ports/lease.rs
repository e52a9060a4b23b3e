//! Leases all ports of a plan for one supervisor, until the lease is dropped.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;

use chronik_model::{NodeId, PlannedPort, PortPlan, Service};
use chronik_platform::HOLDS_PORTS;
use socket2::Socket;

use super::holder::{PortHolder, holder_of};
use super::locks::{LockAttempt, LockError, PortLock, PortLocks};
use super::loopback::{BindError, Family, families, families_of, probe, reserve, reserve_address};
use super::plan::PlanError;

/// A port of the plan that another process uses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("port {port} ({service}{}) is taken{}", of_node(*node), by(holder.as_ref()))]
pub struct PortTaken {
    pub port: u16,
    pub service: Service,
    /// `None` for a port of the whole cluster.
    pub node: Option<NodeId>,
    /// `None` if the system does not show the process.
    pub holder: Option<PortHolder>,
}

fn of_node(node: Option<NodeId>) -> String {
    node.map_or_else(String::new, |node| format!(" of {node}"))
}

fn by(holder: Option<&PortHolder>) -> String {
    holder.map_or_else(String::new, |holder| format!(" by {holder}"))
}

#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// A port of the plan is taken; another plan may be free.
    #[error(transparent)]
    Taken(#[from] PortTaken),
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// Every plan that was tried has a taken port.
    #[error("no free port plan in {tried} tries")]
    Exhausted {
        tried: usize,
        /// The taken port of the last plan.
        #[source]
        last: PortTaken,
    },
    #[error("every port range overlaps that of a stopped cluster")]
    AllStored,
    #[error(transparent)]
    Locks(#[from] LockError),
    /// The system rejects sockets for a reason that affects every plan, for example too many open
    /// files.
    #[error("cannot reserve port {port}")]
    Socket { port: u16, source: io::Error },
}

/// The leased ports of a plan. Dropping the lease releases them.
#[derive(Debug)]
pub struct PortLease {
    plan: PortPlan,
    reserved: Vec<ReservedPort>,
    relays: Vec<Socket>,
    locked_files: Vec<File>,
}

/// A port with its lock and its bound sockets. The field order matters: the sockets are dropped
/// before the lock, so that the next supervisor finds the port free.
#[derive(Debug)]
struct ReservedPort {
    sockets: Vec<Socket>,
    _lock: PortLock,
}

impl PortLease {
    pub fn plan(&self) -> &PortPlan {
        &self.plan
    }

    /// Reserves a port on `ip` for a relay, and returns it. With port 0 the kernel chooses. Fails if the port is taken
    /// or `ip` is not a local address.
    pub fn reserve_relay(&mut self, ip: Ipv4Addr, port: u16) -> Result<u16, BindError> {
        let (socket, port) = reserve_address(ip, port)?;
        self.relays.extend(HOLDS_PORTS.then_some(socket));
        Ok(port)
    }

    /// Keeps a file open, and so its lock, until the ports are released.
    pub fn hold_lock(&mut self, file: File) {
        self.locked_files.push(file);
    }

    /// Sets SO_REUSEADDR on the sockets that reserve the ports, so that an external broker can bind them. This is
    /// needed because Java and most other servers set SO_REUSEADDR but not SO_REUSEPORT. Fails if the option cannot be
    /// set.
    pub fn allow_reuse(&self) -> io::Result<()> {
        let sockets = self.reserved.iter().flat_map(|port| &port.sockets);
        sockets
            .chain(&self.relays)
            .try_for_each(|socket| socket.set_reuse_address(true))
    }
}

/// Reserves all ports of `plan`, or none of them. Never substitutes other ports.
///
/// Fails if a port cannot be locked or bound. If it is taken, the error names the port, its service, its node and the
/// process that uses it.
pub fn lease(locks: &PortLocks, plan: PortPlan) -> Result<PortLease, LeaseError> {
    let available = families();
    let reserved: Result<Vec<ReservedPort>, LeaseError> = plan
        .all()
        .map(|wanted| reserve_port(locks, wanted, available))
        .collect();
    Ok(PortLease {
        plan,
        reserved: reserved?,
        relays: Vec::new(),
        locked_files: Vec::new(),
    })
}

/// Returns the ports of `plan` that are already in use. Tests each port by reserving it and releasing it at once. Fails
/// if locking or binding a port gives an error other than "in use".
pub fn find_taken(locks: &PortLocks, plan: &PortPlan) -> Result<Vec<PortTaken>, LeaseError> {
    let available = families();
    let mut found = Vec::new();
    for wanted in plan.all() {
        match reserve_port(locks, wanted, available) {
            Ok(_free) => {}
            Err(LeaseError::Taken(taken)) => found.push(taken),
            Err(other) => return Err(other),
        }
    }
    Ok(found)
}

fn reserve_port(
    locks: &PortLocks,
    wanted: PlannedPort,
    available: &[Family],
) -> Result<ReservedPort, LeaseError> {
    let port = wanted.port;
    let families = families_of(wanted.service, available);
    let taken = |holder| PortTaken {
        port,
        service: wanted.service,
        node: wanted.node,
        holder,
    };
    let lock = match locks.lock(port)? {
        LockAttempt::Locked(lock) => lock,
        LockAttempt::Held(holder) => return Err(taken(holder).into()),
    };
    let refused = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => taken(holder_of(port)).into(),
        _ => LeaseError::Socket { port, source },
    };
    for family in families {
        probe(port, *family).map_err(refused)?;
    }
    let sockets: io::Result<Vec<Socket>> = families
        .iter()
        .filter(|_| HOLDS_PORTS)
        .map(|family| reserve(port, *family))
        .collect();
    Ok(ReservedPort {
        sockets: sockets.map_err(refused)?,
        _lock: lock,
    })
}
