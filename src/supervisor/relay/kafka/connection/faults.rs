//! Decides which of the active faults hit a connection, its requests and its responses.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::is_manual_client;
use kafka_protocol::messages::{RequestKind, ResponseKind};

use super::late_request::{self, LateRequest};
use super::{ActiveClientFault, ClientConnection};
use crate::api::{
    ClientEffect, ClientFault, Fault, FaultApi, FaultId, RequestFeature, RequestFilter,
};
use crate::relay::kafka::denials::is_denied;
use crate::relay::kafka::error_response::{self, Rejection};
use crate::relay::kafka::error_state::{apply_to_cluster, open_transaction};
use crate::relay::kafka::result_codes::result_codes;

/// The properties of a request that decide whether a fault hits it.
pub(super) struct RequestStep {
    pub api: FaultApi,
    pub version: i16,
    pub features: Vec<RequestFeature>,
}

impl RequestStep {
    fn matches(&self, filter: &RequestFilter) -> bool {
        filter.api == self.api
            && filter
                .only
                .is_none_or(|feature| self.features.contains(&feature))
    }
}

impl ClientConnection {
    /// `None` if no fault applies to this kind of request, or if the request would use up a fault although an ACL denies it.
    pub(super) fn step_of(&self, request: &RequestKind, version: i16) -> Option<RequestStep> {
        let api = FaultApi::of(request)?;
        let is_eligible =
            !self.observer.expects_denial(request) || self.has_fault_without_count(api);
        is_eligible.then(|| RequestStep {
            api,
            version,
            features: RequestFeature::all_of(request, version),
        })
    }

    /// Such a fault hits every request, so no request can use it up.
    fn has_fault_without_count(&self, step: FaultApi) -> bool {
        let faults = self.route.faults.borrow();
        faults
            .iter()
            .filter_map(|active| active.fault.effect.filter())
            .any(|filter| filter.api == step && filter.count.is_none())
    }

    pub(super) fn keep_for_later(
        &self,
        step: Option<&RequestStep>,
        request: &RequestKind,
        frame: &Bytes,
    ) -> Option<LateRequest> {
        self.use_fault(step, |effect| match effect {
            ClientEffect::DeliverLate(filter) if late_request::is_selected(request, filter) => {
                let sender = late_request::sender_of(request, self.observer.client_id());
                self.route.late_requests.keep(&sender, filter.api, frame)
            }
            _ => None,
        })
        .map(|(_, late)| late)
    }

    /// Returns the error response if a fault keeps the request, or a part of it, from the node. Fails if the cluster cannot
    /// be brought into the state that the error reports.
    pub(super) async fn reject(
        &self,
        step: Option<&RequestStep>,
        request: &RequestKind,
    ) -> io::Result<Option<Rejection>> {
        let hit = self.use_fault(step, |effect| match effect {
            ClientEffect::Fail(filter, error) => error_response::reject(request, filter, *error)
                .map(|rejection| (error.code, rejection)),
            _ => None,
        });
        let Some((fault, (code, rejection))) = hit else {
            return Ok(None);
        };
        self.observer.note_rejection(fault, request, &rejection);
        self.make_error_true(fault, request, code).await?;
        if let Some(step) = step {
            open_transaction(request, step.version, code, self.route.broker()).await;
        }
        Ok(Some(rejection))
    }

    /// Returns whether a fault has put an error code into the response. Fails as [`Self::reject`] does.
    pub(super) async fn apply_failure(
        &self,
        step: Option<&RequestStep>,
        request: &RequestKind,
        response: &mut ResponseKind,
    ) -> io::Result<bool> {
        let hit = self.use_fault(step, |effect| match effect {
            ClientEffect::Fail(filter, error) if !is_denied(&result_codes(response)) => {
                error_response::fail_response(response, step?.version, filter, *error)
                    .then_some(error.code)
            }
            _ => None,
        });
        let Some((fault, code)) = hit else {
            return Ok(false);
        };
        self.make_error_true(fault, request, code).await?;
        Ok(true)
    }

    async fn make_error_true(
        &self,
        fault: FaultId,
        request: &RequestKind,
        code: i16,
    ) -> io::Result<()> {
        let applied = apply_to_cluster(request, code, self.route.broker()).await;
        applied.map_err(|error| {
            // The client gets no response, so the fault has not hit it.
            let used_faults = &mut self.route.recorder.lock().activity.used_faults;
            used_faults.retain(|used| *used != fault);
            io::Error::other(error)
        })
    }

    /// Returns whether a fault drops the response.
    pub(super) fn apply_lost_response(
        &self,
        step: Option<&RequestStep>,
        response: &ResponseKind,
    ) -> bool {
        let lost = self.use_fault(step, |effect| match effect {
            ClientEffect::LoseResponse(filter) => result_codes(response)
                .into_iter()
                .find(|result| result.code == 0 && filter.selects(result.topic)),
            _ => None,
        });
        lost.is_some()
    }

    /// Tries the faults for an API, and counts the first one for which `apply` returns a value. Returns that fault's id
    /// and the value.
    fn use_fault<T>(
        &self,
        step: Option<&RequestStep>,
        mut apply: impl FnMut(&ClientEffect) -> Option<T>,
    ) -> Option<(FaultId, T)> {
        let mut result = None;
        self.route.faults.send_if_modified(|faults| {
            let active: Vec<FaultId> = faults.iter().map(|active| active.id).collect();
            let used_up = faults.extract_if(.., |ActiveClientFault { id, fault, used }| {
                let Some(filter) = fault.effect.filter() else {
                    return false;
                };
                if result.is_none()
                    && step.is_some_and(|step| step.matches(filter))
                    && filter
                        .after
                        .is_none_or(|earlier| !active.contains(&earlier))
                    && self.is_hit_by(fault)
                {
                    result = apply(&fault.effect).map(|value| (*id, value));
                    if result.is_some() {
                        *used = used.saturating_add(1);
                        self.note_hit(*id, fault);
                    }
                }
                filter.count == Some(*used)
            });
            used_up
                .inspect(|used| self.route.recorder.lock().record_exhausted_fault(used.id))
                .count()
                > 0
        });
        result
    }

    /// The recording has a client fault from the first connection or request that it hits.
    fn note_hit(&self, id: FaultId, fault: &ClientFault) {
        let mut recorder = self.route.recorder.lock();
        recorder.begin_fault(id, Fault::Client(fault.clone()));
        recorder.activity.last_hit = Some(id);
    }

    /// A manual change must not use up a fault that is meant for the application.
    fn is_hit_by(&self, fault: &ClientFault) -> bool {
        let is_node = fault
            .nodes
            .as_ref()
            .is_none_or(|nodes| nodes.contains(&self.route.node));
        is_node
            && !is_manual_client(self.observer.client_id())
            && fault
                .client
                .as_ref()
                .is_none_or(|name| self.observer.matches_name(name))
    }

    /// Returns whether a fault with this effect applies to the connection.
    pub(super) fn record_hit_of(&self, effect: &ClientEffect) -> bool {
        let faults = self.route.faults.borrow();
        faults
            .iter()
            .filter(|active| active.fault.effect == *effect && self.is_hit_by(&active.fault))
            .inspect(|active| self.note_hit(active.id, &active.fault))
            .count()
            > 0
    }

    /// Waits while a fault holds this request.
    pub(super) async fn hold(&self, step: Option<&RequestStep>, request: &RequestKind) {
        self.wait_for_end(step.map(|step| ClientEffect::HoldRequests(step.api)))
            .await;
        if let RequestKind::Produce(produce) = request {
            for topic in &produce.topic_data {
                self.wait_for_end(Some(ClientEffect::HoldWrites(topic.name.to_string())))
                    .await;
            }
        }
    }

    /// Waits until no fault with this effect applies to the connection.
    pub(super) async fn wait_for_end(&self, effect: Option<ClientEffect>) {
        let Some(effect) = effect else { return };
        let mut faults = self.route.faults.subscribe();
        while self.record_hit_of(&effect) && faults.changed().await.is_ok() {}
    }

    /// Returns whether the present frame is dropped. The connection is then reset when the cut ends.
    pub(super) fn apply_cut(&self, cut: &ClientEffect) -> bool {
        let drops = self.record_hit_of(cut);
        self.has_dropped.fetch_or(drops, Ordering::Relaxed);
        drops
    }

    pub(super) fn delay(&self) -> Duration {
        let faults = self.route.faults.borrow();
        let delays = faults
            .iter()
            .filter_map(|active| match active.fault.effect {
                ClientEffect::Slow(delay) if self.is_hit_by(&active.fault) => {
                    self.note_hit(active.id, &active.fault);
                    Some(delay)
                }
                _ => None,
            });
        delays.max().unwrap_or_default()
    }

    pub(super) async fn reset_is_due(&self) {
        let mut faults = self.route.faults.subscribe();
        while faults.changed().await.is_ok() {
            let is_cut = self.record_hit_of(&ClientEffect::CutRequests)
                || self.record_hit_of(&ClientEffect::CutResponses);
            if self.record_hit_of(&ClientEffect::Reset)
                || (self.has_dropped.load(Ordering::Relaxed) && !is_cut)
            {
                return;
            }
        }
    }
}
