//! What a node needs from a search engine. The crate `chronik-search` implements it, so this crate does not depend on
//! tantivy.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::link::PeerError;
use crate::{Cluster, StatusSources};

/// Starts the search engine of a node. The node calls it once, within its runtime, unless search is off.
pub type StartSearch = fn(&Cluster) -> Arc<dyn SearchService>;

pub trait SearchService: Send + Sync {
    /// The routes of the node's search port.
    fn router(&self, status: StatusSources) -> axum::Router;

    /// Executes a request from the search engine of another node.
    fn handle_peer_request(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>>;

    /// The lag of each searchable partition that this node leads.
    fn lags(&self) -> Vec<SearchLag>;
}

/// How far the search index of one partition is behind the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchLag {
    pub topic: String,
    pub partition: u32,
    /// Committed records that searches do not find yet.
    pub records: u64,
}
