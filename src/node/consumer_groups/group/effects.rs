//! The output of the consumer group state machines: responses to waiting requests, and records to
//! append.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::PendingRequest;
use super::server_assigned::HeartbeatAccepted;
use crate::consumer_groups::records::OffsetValue;
use crate::coordinator::records::LogRecord;
use crate::coordinator::{self, LogWrite, OpenTransaction, RequestId};

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinedMember {
    pub id: String,
    pub instance: Option<String>,
    /// The member's metadata for the chosen assignment strategy.
    pub metadata: Bytes,
}

/// Response to a successful JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinAccepted {
    pub member_id: String,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: String,
    /// True if the leader must keep the current assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members, in the leader's response only.
    pub members: Vec<JoinedMember>,
}

/// Response to a failed JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinRefused {
    pub code: ResponseError,
    /// With MEMBER_ID_REQUIRED, the id to join with (KIP-394).
    pub member_id: String,
}

/// Response to a successful SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyncAccepted {
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub assignment: Bytes,
}

/// Response to a request that waits for other members or for a write to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GroupResponse {
    Join(Result<JoinAccepted, JoinRefused>),
    Sync(Result<SyncAccepted, ResponseError>),
    Heartbeat(Result<HeartbeatAccepted, ResponseError>),
    /// Response to OffsetCommit, OffsetDelete or DeleteGroups, once their records are committed.
    Written(Result<(), ResponseError>),
}

impl GroupResponse {
    /// This response, or the error of the write that it has waited for.
    pub(crate) fn after_write(self, result: Result<(), ResponseError>) -> Self {
        let Err(code) = result else { return self };
        match self {
            Self::Join(_) => Self::Join(Err(JoinRefused {
                code,
                member_id: String::new(),
            })),
            Self::Sync(_) => Self::Sync(Err(code)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(code)),
            Self::Written(_) => Self::Written(Err(code)),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetChange {
    pub topic: String,
    pub partition: i32,
    /// `None` removes the offset.
    pub value: Option<OffsetValue>,
}

/// What to do when a write has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteCompletion {
    Nothing,
    /// The group leader's assignment is stored: send it to the members.
    Assignment {
        generation: i32,
        /// By member id.
        assignment: BTreeMap<String, Bytes>,
    },
    /// The new id of a static member is stored: respond to its JoinGroup.
    StaticRejoin {
        request: RequestId,
        /// The response to this JoinGroup, unless a rebalance started while the id was being
        /// stored.
        joined: Box<JoinAccepted>,
    },
    /// The members of a server-assigned group are stored: send the response.
    Members {
        number: u64,
        response: Option<Box<(RequestId, GroupResponse)>>,
    },
    /// The offsets are stored: let OffsetFetch return them.
    Offsets {
        changes: Vec<OffsetChange>,
        request: Option<RequestId>,
    },
    /// The removal of the group is stored: drop the group.
    Removal {
        request: Option<RequestId>,
    },
}

/// Records to append together. Writes are appended in the order in which they are made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupWrite {
    pub group: String,
    pub records: Vec<LogRecord>,
    /// The producer's transaction, if it commits the offsets.
    pub transaction: Option<OpenTransaction>,
    pub done: WriteCompletion,
}

impl LogWrite for GroupWrite {
    fn records(&self) -> &[LogRecord] {
        &self.records
    }

    fn transaction(&self) -> Option<OpenTransaction> {
        self.transaction
    }
}

/// The responses and writes that an event causes.
pub(crate) type Effects = coordinator::Effects<GroupResponse, GroupWrite>;

impl Effects {
    /// Queues a successful JoinGroup response.
    pub(crate) fn accept_join(&mut self, request: RequestId, response: JoinAccepted) {
        self.responses
            .push((request, GroupResponse::Join(Ok(response))));
    }

    /// Queues a JoinGroup response with the error `code`.
    pub(crate) fn refuse_join(&mut self, request: RequestId, code: ResponseError, member_id: &str) {
        let member_id = member_id.to_owned();
        let refused = JoinRefused { code, member_id };
        self.responses
            .push((request, GroupResponse::Join(Err(refused))));
    }

    /// Queues a SyncGroup response.
    pub(crate) fn respond_to_sync(
        &mut self,
        request: RequestId,
        result: Result<SyncAccepted, ResponseError>,
    ) {
        self.responses.push((request, GroupResponse::Sync(result)));
    }

    /// Queues the response to OffsetCommit, OffsetDelete or DeleteGroups. Does nothing if `request` is `None`, which
    /// means that the coordinator itself made the change.
    pub(crate) fn queue_write_response(
        &mut self,
        request: Option<RequestId>,
        result: Result<(), ResponseError>,
    ) {
        if let Some(request) = request {
            self.responses
                .push((request, GroupResponse::Written(result)));
        }
    }

    /// Responds with an error to the pending JoinGroup or SyncGroup of a member, if any.
    pub(crate) fn respond_with_error(
        &mut self,
        pending_request: PendingRequest,
        code: ResponseError,
    ) {
        match pending_request {
            PendingRequest::Nothing => {}
            PendingRequest::Join(request) => self.refuse_join(request, code, ""),
            PendingRequest::Sync(request) => self.respond_to_sync(request, Err(code)),
        }
    }
}
