//! Computes the ports of a cluster from a base port.
//!
//! ```text
//! cluster   9092 bootstrap                           9095 page     9098 Schema Registry
//! node 1    9192 Kafka   9193 Raft   9194 metrics    9195 search
//! node 2    9292 Kafka   9293 Raft   9294 metrics    9295 search
//! ```

use std::collections::HashSet;

use chronik_model::defaults::{MAX_NODES, PORT_BASE, PORT_CEILING, PORT_STRIDE};
use chronik_model::{Engine, NodePorts, PortPlan, Service};
use serde::{Deserialize, Serialize};

/// Distance from a node's Kafka port to its search port, the highest port of our own node.
const LAST_SERVICE: u16 = 3;
/// Distance from the base port to the port of the browser page.
pub const PAGE_OFFSET: u16 = 3;

const _: () = assert!(LAST_SERVICE < PORT_STRIDE, "nodes' ports must not overlap");
const _: () = assert!(
    PORT_BASE + MAX_NODES * PORT_STRIDE + LAST_SERVICE < PORT_CEILING,
    "the largest cluster fits below the ceiling"
);

/// Whether the nodes use their ports for search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SearchPortUse {
    On,
    Off,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("{0} nodes: a cluster has 1 to {MAX_NODES}")]
    Nodes(usize),
    #[error("port base 0: the base is a port number from 1")]
    Zero,
    #[error("two services would use port {0}: change --port-base or the fixed ports of the engine")]
    Twice(u16),
    /// The plan would reach the range from which the system assigns ephemeral ports.
    #[error(
        "{nodes} nodes from port {base} would need port {highest}, but ports must be below {PORT_CEILING}: \
         the highest base is {highest_base}"
    )]
    Ceiling {
        nodes: u16,
        base: u16,
        highest: u32,
        highest_base: u16,
    },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegistryPort {
    #[default]
    Off,
    /// It moves with the base port.
    Planned,
    Fixed(u16),
}

impl RegistryPort {
    /// The choice that has led to these ports of the first node.
    pub fn of(first: &NodePorts) -> Self {
        if first.registry == Self::Planned.resolve(first) {
            Self::Planned
        } else {
            first.registry.map_or(Self::Off, Self::Fixed)
        }
    }

    /// The port of the Schema Registry in a plan with these ports of the first node.
    pub fn resolve(self, first: &NodePorts) -> Option<u16> {
        match self {
            Self::Off => None,
            Self::Planned => Some(base_port(first) + Service::Registry as u16),
            Self::Fixed(port) => Some(port),
        }
    }
}

/// The base port of the plan in which the first node has these ports.
pub fn base_port(first: &NodePorts) -> u16 {
    first.raft - Service::Raft as u16 - PORT_STRIDE
}

/// Which ports a cluster has.
#[derive(Debug, Clone)]
pub struct PortLayout {
    pub search: SearchPortUse,
    pub engine: Engine,
    /// The ports of stopped clusters. A plan has none of them, unless the user chose its base.
    pub avoided: HashSet<u16>,
    /// The Kafka ports that the user has chosen one by one, node 1 first. If the list is shorter than the cluster, its first
    /// port is the bootstrap port instead, because clients may know no other.
    pub kafka: Vec<u16>,
    /// The port of the browser page, if it does not move with the base port.
    pub page: Option<u16>,
    pub registry: RegistryPort,
}

impl From<SearchPortUse> for PortLayout {
    fn from(search: SearchPortUse) -> Self {
        Self {
            search,
            engine: Engine::Own,
            avoided: HashSet::new(),
            kafka: Vec::new(),
            page: None,
            registry: RegistryPort::Off,
        }
    }
}

impl PortLayout {
    /// Returns the base port of `service` if the broker implementation hardcodes it. Each node then listens on that
    /// port plus its node id. Returns `None` if the port is configurable.
    pub fn fixed_base_port(&self, service: Service) -> Option<u16> {
        Some(*self.engine.file()?.fixed_ports.get(&service)?.get_ref())
    }

    /// Returns whether `plan` uses a port that belongs to a stopped cluster. Ignores ports that the engine hardcodes,
    /// because choosing another base port cannot change them.
    pub(crate) fn has_avoided_port(&self, plan: &PortPlan) -> bool {
        plan.all().any(|planned| {
            self.moves_with_base(planned.service, planned.port)
                && self.avoided.contains(&planned.port)
        })
    }

    /// Whether this `port` of `service` changes with the base port (`--port-base`). False for a port that is configured
    /// explicitly.
    pub(crate) fn moves_with_base(&self, service: Service, port: u16) -> bool {
        self.fixed_base_port(service).is_none() && !self.is_chosen(port)
    }

    /// Whether the layout needs just this port.
    pub fn is_chosen(&self, port: u16) -> bool {
        self.kafka.contains(&port)
            || self.registry == RegistryPort::Fixed(port)
            || self.page == Some(port)
    }

    fn has(&self, service: Service) -> bool {
        match (self.engine.file(), service) {
            (Some(file), _) => file.has_port(service),
            (None, Service::Search) => self.search == SearchPortUse::On,
            (None, Service::Replication | Service::Admin) => false,
            (None, _) => true,
        }
    }

    fn node_ports(&self, base: u16, id: u16) -> NodePorts {
        let port = |service| match self.fixed_base_port(service) {
            Some(fixed) => fixed + id,
            None => base + id * PORT_STRIDE + service as u16,
        };
        let optional = |service| self.has(service).then(|| port(service));
        let chosen = self.kafka.get(usize::from(id - 1)).filter(|_| id > 1);
        let ports = NodePorts {
            kafka: chosen.copied().unwrap_or(port(Service::Kafka)),
            raft: port(Service::Raft),
            metrics: optional(Service::Metrics),
            search: optional(Service::Search),
            replication: optional(Service::Replication),
            admin: optional(Service::Admin),
            registry: None,
        };
        NodePorts {
            registry: self.registry.resolve(&ports).filter(|_| id == 1),
            ..ports
        }
    }

    fn plan(&self, base: u16, node_count: u16) -> PortPlan {
        let mut bootstrap = self.kafka.first().copied().unwrap_or(base);
        let mut nodes: Vec<_> = (1..=node_count)
            .map(|id| self.node_ports(base, id))
            .collect();
        if let [single] = &mut nodes[..] {
            single.kafka = bootstrap;
        } else if self.kafka.len() >= nodes.len() {
            std::mem::swap(&mut nodes[0].kafka, &mut bootstrap);
        }
        PortPlan {
            bootstrap,
            page: self.page.unwrap_or(base + PAGE_OFFSET),
            nodes,
        }
    }
}

/// Assigns ports to a cluster. By default, `base_port` is the bootstrap port, node i gets the Kafka port `base_port` +
/// 100·i, and its other services follow in the order of [`Service::ALL`]. `layout` selects the services, and can override
/// the Kafka ports.
///
/// Fails if `node_count` is invalid, `base_port` is 0, a port would be out of range, or two services would share a
/// port.
pub fn plan(node_count: usize, base_port: u16, layout: &PortLayout) -> Result<PortPlan, PlanError> {
    let highest_base = highest_base(node_count)?;
    if base_port == 0 {
        return Err(PlanError::Zero);
    }
    let node_count = node_count as u16;
    if base_port > highest_base {
        let above = node_count * PORT_STRIDE + LAST_SERVICE;
        return Err(PlanError::Ceiling {
            nodes: node_count,
            base: base_port,
            highest: u32::from(base_port) + u32::from(above),
            highest_base,
        });
    }
    let plan = layout.plan(base_port, node_count);
    let mut seen = HashSet::new();
    let twice = plan.all().find(|planned| !seen.insert(planned.port));
    twice.map_or(Ok(plan), |planned| Err(PlanError::Twice(planned.port)))
}

/// Returns the highest base port that a cluster of `nodes` nodes can use. All its ports must stay below
/// [`PORT_CEILING`]. Fails unless `nodes` is in `1..=MAX_NODES`.
pub(crate) fn highest_base(nodes: usize) -> Result<u16, PlanError> {
    let count = u16::try_from(nodes)
        .ok()
        .filter(|count| (1..=MAX_NODES).contains(count))
        .ok_or(PlanError::Nodes(nodes))?;
    Ok(PORT_CEILING - 1 - count * PORT_STRIDE - LAST_SERVICE)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use chronik_model::NodeId;

    use super::*;

    #[test]
    fn default_ports_start_at_9092_and_increase_by_100_per_node() {
        let plan = plan(3, PORT_BASE, &SearchPortUse::On.into()).unwrap();
        let third = plan.ports_of(NodeId(3));
        assert_eq!(
            (
                third.kafka,
                third.raft,
                third.metrics.unwrap(),
                third.search
            ),
            (9392, 9393, 9394, Some(9395))
        );
        assert_eq!(plan.forwarded_port(), Some(9092));
        assert_eq!(plan.page, 9095);
    }

    #[test]
    fn a_single_node_has_the_bootstrap_port_itself() {
        let plan = plan(1, PORT_BASE, &SearchPortUse::On.into()).unwrap();
        assert_eq!(plan.ports_of(NodeId(1)).kafka, 9092);
        assert_eq!(plan.forwarded_port(), None);
    }

    #[test]
    fn the_first_chosen_port_is_the_bootstrap_port() {
        let layout = PortLayout {
            kafka: vec![19092, 29092],
            ..SearchPortUse::On.into()
        };
        let plan = plan(3, PORT_BASE, &layout).unwrap();
        assert_eq!(plan.bootstrap, 19092);
        assert_eq!(
            plan.node_addresses(),
            "127.0.0.1:9192,127.0.0.1:29092,127.0.0.1:9392"
        );
    }

    #[test]
    fn with_a_chosen_port_for_each_node_the_bootstrap_port_is_another_one() {
        let layout = PortLayout {
            kafka: vec![9092, 9093],
            ..SearchPortUse::On.into()
        };
        let plan = plan(2, PORT_BASE, &layout).unwrap();
        assert_eq!(plan.node_addresses(), "127.0.0.1:9092,127.0.0.1:9093");
        assert_eq!(plan.bootstrap, 9192);
    }

    #[test]
    fn a_hundred_nodes_all_get_distinct_ports() {
        let plan = plan(100, PORT_BASE, &SearchPortUse::On.into()).unwrap();
        let ports: BTreeSet<u16> = plan.all().map(|planned| planned.port).collect();
        assert_eq!(ports.len(), 402);
        assert!(ports.last().is_some_and(|last| *last < PORT_CEILING));
    }

    #[test]
    fn a_node_gets_no_search_port_if_search_is_disabled() {
        let plan = plan(1, 9092, &SearchPortUse::Off.into()).unwrap();
        assert_eq!(plan.ports_of(NodeId(1)).search, None);
    }

    #[test]
    fn invalid_node_counts_and_base_ports_are_rejected() {
        assert_eq!(
            plan(0, 9092, &SearchPortUse::On.into()),
            Err(PlanError::Nodes(0))
        );
        assert_eq!(
            plan(101, 9092, &SearchPortUse::On.into()),
            Err(PlanError::Nodes(101))
        );
        assert_eq!(plan(1, 0, &SearchPortUse::On.into()), Err(PlanError::Zero));
        let highest = highest_base(3).unwrap();
        assert!(plan(3, highest, &SearchPortUse::On.into()).is_ok());
        let error = plan(3, highest + 1, &SearchPortUse::On.into()).unwrap_err();
        assert!(matches!(
            error,
            PlanError::Ceiling {
                highest: 32_000,
                ..
            }
        ));
        assert!(plan(100, u16::MAX, &SearchPortUse::On.into()).is_err());
    }
}
