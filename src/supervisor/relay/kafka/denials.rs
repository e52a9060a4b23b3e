//! Prevents a fault from being used up by a request that an ACL denies.
//!
//! Such a request has no effect with or without a fault, so a fault that hits it tests nothing. A relay does not know the
//! ACLs, and learns from the responses instead. A fault skips a request that was denied the last time. An injected error
//! keeps its request from the node, so only a later success confirms that the request was allowed.

use std::collections::{BTreeSet, HashSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{RequestKind, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::result_codes::ResultCode;
use crate::api::FaultId;

const DENIALS: [ResponseError; 3] = [
    ResponseError::TopicAuthorizationFailed,
    ResponseError::GroupAuthorizationFailed,
    ResponseError::TransactionalIdAuthorizationFailed,
];

/// A part of a request that the ACLs allow or deny as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Access {
    client: usize,
    request: std::mem::Discriminant<RequestKind>,
    /// Empty if the request has neither.
    group_or_transactional_id: String,
    /// Empty if the request has no topics.
    topic: String,
}

/// The origin of a request. Several principals may share a client id, but not a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sender {
    pub client: usize,
    pub connection: u64,
}

/// An access that has got an injected error, and has not succeeded since.
#[derive(Debug, PartialEq, Eq)]
struct UnconfirmedHit {
    fault: FaultId,
    access: Access,
    retry: Retry,
}

/// Where the client can repeat a request that has got an injected error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    OnConnection(u64),
    /// The connection has ended. kafkajs, for example, reconnects before it repeats a JoinGroup.
    OnAnyConnection,
    /// The client has repeated the request, and an ACL has denied it.
    Denied,
}

impl UnconfirmedHit {
    fn is_repeated_by(&self, access: &Access, connection: u64) -> bool {
        self.access == *access
            && [Retry::OnConnection(connection), Retry::OnAnyConnection].contains(&self.retry)
    }
}

#[derive(Debug, Default)]
pub(super) struct DenialTracker {
    /// The accesses whose last response was a denial.
    denied: HashSet<Access>,
    unconfirmed_hits: Vec<UnconfirmedHit>,
}

impl DenialTracker {
    /// Whether each part of the request was denied when `client` last sent such a request.
    pub(super) fn expects_denial(&self, client: usize, request: &RequestKind) -> bool {
        if self.denied.is_empty() {
            return false;
        }
        let parts = accesses(client, request);
        !parts.is_empty() && parts.iter().all(|part| self.denied.contains(part))
    }

    /// Notes that `fault` has answered the request with an error, without asking the node. The node has got only
    /// `forwarded`, which is the request for the other topics.
    pub(super) fn note_injected_error(
        &mut self,
        sender: Sender,
        fault: FaultId,
        request: &RequestKind,
        forwarded: Option<&RequestKind>,
    ) {
        let spared = forwarded.map_or_else(Vec::new, |rest| accesses(sender.client, rest));
        for access in accesses(sender.client, request) {
            let retry = Retry::OnConnection(sender.connection);
            let hit = UnconfirmedHit {
                fault,
                access,
                retry,
            };
            if !spared.contains(&hit.access) && !self.unconfirmed_hits.contains(&hit) {
                self.unconfirmed_hits.push(hit);
            }
        }
    }

    /// Notes that a connection has ended, so that its requests can only be repeated on another one.
    pub(super) fn note_disconnect(&mut self, connection: u64) {
        for hit in &mut self.unconfirmed_hits {
            if hit.retry == Retry::OnConnection(connection) {
                hit.retry = Retry::OnAnyConnection;
            }
        }
        // A fault without a count hits each new connection.
        self.unconfirmed_hits.dedup();
    }

    /// Notes the node's own results for a request.
    pub(super) fn note_results(
        &mut self,
        sender: Sender,
        request: &RequestKind,
        results: &[ResultCode<'_>],
    ) {
        if self.denied.is_empty()
            && self.unconfirmed_hits.is_empty()
            && !results.iter().any(is_denial)
        {
            return;
        }
        for access in accesses(sender.client, request) {
            let mut own = results.iter().filter(|result| result.topic == access.topic);
            if own.clone().any(is_denial) {
                self.note_denial(access, sender.connection);
            } else if own.any(|result| result.code == 0) {
                self.denied.remove(&access);
                self.confirm(&access, sender.connection);
            }
        }
    }

    fn note_denial(&mut self, access: Access, connection: u64) {
        for hit in &mut self.unconfirmed_hits {
            if hit.is_repeated_by(&access, connection) {
                hit.retry = Retry::Denied;
            }
        }
        self.denied.insert(access);
    }

    /// One allowed access confirms a fault, even if the fault has also hit others.
    fn confirm(&mut self, access: &Access, connection: u64) {
        let confirmed: Vec<_> = self
            .unconfirmed_hits
            .iter()
            .filter(|hit| hit.is_repeated_by(access, connection))
            .map(|hit| hit.fault)
            .collect();
        self.unconfirmed_hits
            .retain(|hit| !confirmed.contains(&hit.fault));
    }

    /// The faults that may have hit only requests that an ACL denies.
    pub(super) fn unconfirmed_faults(&self) -> BTreeSet<FaultId> {
        self.unconfirmed_hits.iter().map(|hit| hit.fault).collect()
    }
}

/// Whether an ACL has denied the whole request that has these results.
pub(super) fn is_denied(results: &[ResultCode<'_>]) -> bool {
    !results.is_empty() && results.iter().all(is_denial)
}

fn is_denial(result: &ResultCode<'_>) -> bool {
    DENIALS.iter().any(|denial| denial.code() == result.code)
}

/// Empty for a request that changes nothing, because a relay asks the node before it injects an error into such a request.
fn accesses(client: usize, request: &RequestKind) -> Vec<Access> {
    let no_topic = TopicName::default();
    let (id, topics): (Option<&StrBytes>, Vec<_>) = match request {
        RequestKind::Produce(produce) => (
            produce.transactional_id.as_deref(),
            produce.topic_data.iter().map(|topic| &topic.name).collect(),
        ),
        RequestKind::OffsetCommit(commit) => (
            Some(&commit.group_id),
            commit.topics.iter().map(|topic| &topic.name).collect(),
        ),
        RequestKind::TxnOffsetCommit(commit) => (
            Some(&commit.group_id),
            commit.topics.iter().map(|topic| &topic.name).collect(),
        ),
        RequestKind::JoinGroup(join) => (Some(&join.group_id), vec![&no_topic]),
        RequestKind::ConsumerGroupHeartbeat(join) => (Some(&join.group_id), vec![&no_topic]),
        RequestKind::InitProducerId(init) => (init.transactional_id.as_deref(), vec![&no_topic]),
        RequestKind::EndTxn(end) => (Some(&end.transactional_id), vec![&no_topic]),
        _ => (None, Vec::new()),
    };
    topics
        .into_iter()
        .map(|topic| Access {
            client,
            request: std::mem::discriminant(request),
            group_or_transactional_id: id.map_or_default(ToString::to_string),
            topic: topic.to_string(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ProduceRequest;
    use kafka_protocol::messages::produce_request::TopicProduceData;

    use super::*;

    const CLIENT: usize = 0;
    const SENDER: Sender = Sender {
        client: CLIENT,
        connection: 1,
    };
    const FAULT: FaultId = FaultId(1);
    const ACCEPTED: i16 = 0;
    const NOT_ENOUGH_REPLICAS: i16 = 19;
    const DENIED: i16 = 29;

    fn produce(topics: &[&'static str]) -> RequestKind {
        let data = topics
            .iter()
            .map(|name| TopicProduceData::default().with_name(TopicName((*name).into())));
        ProduceRequest::default()
            .with_topic_data(data.collect())
            .into()
    }

    fn answer(tracker: &mut DenialTracker, topic: &'static str, code: i16) {
        let result = ResultCode {
            topic,
            index: 0,
            code,
            offset: -1,
        };
        tracker.note_results(SENDER, &produce(&[topic]), &[result]);
    }

    #[test]
    fn a_denial_is_expected_only_while_all_topics_of_a_request_are_denied() {
        let mut tracker = DenialTracker::default();
        answer(&mut tracker, "secret", DENIED);
        assert!(tracker.expects_denial(CLIENT, &produce(&["secret"])));
        assert!(!tracker.expects_denial(CLIENT, &produce(&["secret", "orders"])));
        assert!(!tracker.expects_denial(CLIENT + 1, &produce(&["secret"])));

        answer(&mut tracker, "secret", ACCEPTED);
        assert!(!tracker.expects_denial(CLIENT, &produce(&["secret"])));
    }

    #[test]
    fn only_a_success_for_the_same_topic_confirms_an_injected_error() {
        let mut tracker = DenialTracker::default();
        tracker.note_injected_error(SENDER, FAULT, &produce(&["orders"]), None);
        answer(&mut tracker, "orders", NOT_ENOUGH_REPLICAS);
        answer(&mut tracker, "invoices", ACCEPTED);
        assert_eq!(tracker.unconfirmed_faults(), [FAULT].into());

        answer(&mut tracker, "orders", ACCEPTED);
        assert!(tracker.unconfirmed_faults().is_empty());
    }

    #[test]
    fn one_of_the_topics_that_got_the_error_is_enough_to_confirm_it() {
        let is_confirmed_by_orders = |forwarded: Option<&RequestKind>| {
            let mut tracker = DenialTracker::default();
            tracker.note_injected_error(SENDER, FAULT, &produce(&["secret", "orders"]), forwarded);
            answer(&mut tracker, "orders", ACCEPTED);
            tracker.unconfirmed_faults().is_empty()
        };
        assert!(is_confirmed_by_orders(None));
        assert!(!is_confirmed_by_orders(Some(&produce(&["orders"]))));
    }

    #[test]
    fn another_connection_confirms_an_injected_error_only_after_a_disconnect() {
        let mut tracker = DenialTracker::default();
        let other = Sender {
            connection: 2,
            ..SENDER
        };
        tracker.note_injected_error(other, FAULT, &produce(&["orders"]), None);
        answer(&mut tracker, "orders", ACCEPTED);
        assert_eq!(tracker.unconfirmed_faults(), [FAULT].into());

        tracker.note_disconnect(other.connection);
        answer(&mut tracker, "orders", ACCEPTED);
        assert!(tracker.unconfirmed_faults().is_empty());
    }

    #[test]
    fn no_success_confirms_an_injected_error_whose_retry_was_denied() {
        let mut tracker = DenialTracker::default();
        tracker.note_injected_error(SENDER, FAULT, &produce(&["orders"]), None);
        answer(&mut tracker, "orders", DENIED);
        tracker.note_disconnect(SENDER.connection);
        answer(&mut tracker, "orders", ACCEPTED);
        assert_eq!(tracker.unconfirmed_faults(), [FAULT].into());
    }
}
