//! What a supervisor and its callers send each other: requests, events, the status and errors.

mod cluster_name;
mod error;
mod event;
mod exit;
mod fault;
mod launch_request;
mod log_tail;
mod panic;
mod project;
mod request;
mod role;
mod selector;
mod status;
pub mod traffic;

pub use cluster_name::ClusterName;
pub use error::{ControlError, ControlErrorCode, Problem};
pub use event::{ClusterEvent, StartPhase};
pub use exit::{LastErrors, ProcessExit};
pub use fault::{
    ClientEffect, ClientFault, DependencyFault, DiskFault, ErrorPlace, Fault, FaultApi, FaultId,
    FileClass, HealScope, InjectedError, InjectedFault, KafkaError, LinkFault, ProcessFault,
    RequestFeature, RequestFilter, ServiceFault, Situation,
};
pub(crate) use fault::{FaultError, LinkEffect, has_several_records};
pub use launch_request::{AwaitedNodes, DataLocation, Features, LaunchRequest};
pub use log_tail::{escape, is_error, last_line};
pub use panic::Panic;
pub use project::{ProjectDocument, SetupStatus};
pub(crate) use request::{ActionRequest, Command, Request, Response};
pub use request::{ActionResult, NodeAction};
pub use role::{Reaction, Role, RoleHolder, RoleMove};
pub(crate) use selector::SelectorContext;
pub use selector::{BadSelector, Selector};
pub use status::{
    ActiveFault, ClusterState, ClusterStatus, CompletedPhase, NodePartitionStats, NodeState,
    NodeView, ReachedLimit, RecentRefusal,
};
