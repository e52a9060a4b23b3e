//! Keeps the latest requests to a dependency, and what became of each.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::service_history::{DependencyRequest, RequestResult};

/// A test ends soon after a failure, so the oldest requests go first.
const MAX_REQUESTS: usize = 1 << 18;

pub(super) struct RequestLog {
    /// The times of the requests count from here.
    created: Instant,
    requests: BTreeMap<RequestId, DependencyRequest>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestId(u64);

impl Default for RequestLog {
    fn default() -> Self {
        Self {
            created: Instant::now(),
            requests: BTreeMap::new(),
        }
    }
}

impl RequestLog {
    /// Adds a request that the service has just sent, on a connection that it opened at `connected`.
    pub(super) fn begin(&mut self, connected: Instant, summary: String) -> RequestId {
        let last = self.requests.last_key_value();
        let id = RequestId(last.map_or(0, |(last, _)| last.0 + 1));
        let request = DependencyRequest {
            port: 0,
            summary,
            is_routine: false,
            connected: connected - self.created,
            sent: self.created.elapsed(),
            delivered: None,
            ended: None,
            result: RequestResult::NoResponse,
        };
        self.requests.insert(id, request);
        if self.requests.len() > MAX_REQUESTS {
            self.requests.pop_first();
        }
        id
    }

    pub(super) fn rename(&mut self, id: RequestId, summary: String) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.summary = summary;
        }
    }

    pub(super) fn note_routine(&mut self, id: RequestId) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.is_routine = true;
        }
    }

    pub(super) fn note_delivery(&mut self, id: RequestId) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.delivered.get_or_insert(self.created.elapsed());
        }
    }

    /// A response may come in several parts. The first result stays, unless a later part has an error.
    pub(super) fn end(&mut self, id: RequestId, result: RequestResult) {
        let Some(request) = self.requests.get_mut(&id) else {
            return;
        };
        let is_error = matches!(
            result,
            RequestResult::Error(_) | RequestResult::InjectedError(_)
        );
        if request.ended.is_none() || (is_error && request.result == RequestResult::Answered) {
            request.ended = Some(self.created.elapsed());
            request.result = result;
        }
    }

    /// The time since the last request on an open connection; `None` if there was none.
    pub(super) fn idle_time(&self) -> Option<Duration> {
        let mut requests = self.requests.values();
        let last = requests.rfind(|request| request.result != RequestResult::NoConnection)?;
        Some(self.created.elapsed().saturating_sub(last.sent))
    }

    /// The requests, with this port, and with times that count from `start`.
    pub(super) fn export(&self, port: u16, start: Instant) -> Vec<DependencyRequest> {
        let since_start = |time: Duration| self.created + time - start;
        self.requests
            .values()
            .map(|request| DependencyRequest {
                port,
                connected: since_start(request.connected),
                sent: since_start(request.sent),
                delivered: request.delivered.map(since_start),
                ended: request.ended.map(since_start),
                ..request.clone()
            })
            .collect()
    }
}
