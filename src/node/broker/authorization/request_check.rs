//! The questions that the rules ask about one request.

use std::sync::Arc;

use chronik_model::Refusal;
use chronik_model::acl::{AclClient, Action, Denial, Operation, ResourceType, Rights};
use kafka_protocol::ResponseError;

use super::Decision;
use crate::broker::handlers::HandlerContext;
use crate::broker::handlers::checks::NOT_REQUESTED;
use crate::broker::refusal_log::RefusalLog;
use crate::broker::session::Session;
use crate::metadata::MetadataImage;

pub(super) const TOPIC_DENIED: i16 = ResponseError::TopicAuthorizationFailed.code();
pub(super) const GROUP_DENIED: i16 = ResponseError::GroupAuthorizationFailed.code();
pub(super) const CLUSTER_DENIED: i16 = ResponseError::ClusterAuthorizationFailed.code();
pub(super) const TRANSACTIONAL_ID_DENIED: i16 =
    ResponseError::TransactionalIdAuthorizationFailed.code();

/// A denial of a longer name is not reported.
const MAX_REPORTED_NAME_BYTES: usize = 1024;

/// A client to which the ACLs apply.
#[derive(Debug, Clone)]
pub(crate) struct Requester {
    pub client: AclClient,
    /// Whether it is search or the browser page. Their denials are no findings about the user's application.
    pub(super) is_own_client: bool,
}

#[derive(Clone)]
pub(crate) struct RequestCheck {
    pub(super) requester: Requester,
    /// The version of the request.
    pub(super) version: i16,
    pub(super) image: Arc<MetadataImage>,
    /// The setting `auto.create.topics.enable`.
    pub(super) creates_topics: bool,
    pub(super) refusals: Arc<RefusalLog>,
}

impl Requester {
    /// `None` for a super user, and if the cluster has no authorizer.
    pub(crate) fn of(session: &Session, cx: &HandlerContext) -> Option<Self> {
        Some(Self {
            client: session.acl_client(cx.cluster.spec())?,
            is_own_client: session.is_own_client(),
        })
    }

    /// Prepares the check of a request, with the ACLs that this node has now.
    pub(crate) fn check(&self, cx: &HandlerContext, version: i16) -> RequestCheck {
        RequestCheck {
            requester: self.clone(),
            version,
            image: cx.cluster.image(),
            creates_topics: cx.cluster.spec().settings.auto_create_topics(),
            refusals: Arc::clone(&cx.refusals),
        }
    }
}

impl RequestCheck {
    pub(super) fn rights(&self) -> Rights<'_> {
        Rights {
            acls: &self.image.acls,
            client: &self.requester.client,
        }
    }

    /// Whether an action is allowed. This is for an action that the request can do without, so it reports nothing.
    pub(super) fn allows(&self, action: Action<'_>) -> bool {
        self.rights().allows(action)
    }

    /// Whether an action that the request needs is denied. If so, this reports the denial.
    pub(super) fn denies_and_reports(&self, action: Action<'_>) -> bool {
        if self.allows(action) {
            return false;
        }
        self.report(self.rights().denial(action));
        true
    }

    /// Like [`Self::denies_and_reports`], but returns the error code of the denial.
    pub(super) fn report_if_denied(&self, action: Action<'_>) -> Option<i16> {
        self.denies_and_reports(action).then(|| error_code(action))
    }

    pub(super) fn report(&self, denial: Denial) {
        if denial.needed.pattern.name.len() > MAX_REPORTED_NAME_BYTES {
            return;
        }
        let refusal = Refusal::Denied(denial.into());
        if self.requester.is_own_client {
            self.refusals.log(&refusal);
        } else {
            self.refusals.report(refusal);
        }
    }

    /// Refuses the whole request if `action` is denied. `response` gets the error code.
    pub(super) fn require<R>(
        &self,
        action: Action<'_>,
        response: impl FnOnce(i16) -> R,
    ) -> Decision<R> {
        match self.report_if_denied(action) {
            Some(code) => Decision::Refuse(response(code)),
            None => Decision::allow(),
        }
    }

    /// Removes the parts of a request whose action is denied, and returns them.
    pub(super) fn take_denied<T>(
        &self,
        parts: &mut Vec<T>,
        action: impl Fn(&T) -> Action<'_>,
    ) -> Vec<T> {
        parts
            .extract_if(.., |part| self.denies_and_reports(action(part)))
            .collect()
    }

    /// Clears the bits of those operations on a resource that the client may not perform (KIP-430).
    pub(super) fn restrict(&self, operations: &mut i32, resource_type: ResourceType, name: &str) {
        if *operations == NOT_REQUESTED {
            return;
        }
        for operation in Operation::VALUES {
            let bit = 1 << operation.code();
            if *operations & bit != 0 && !self.allows(operation.on(resource_type, name)) {
                *operations &= !bit;
            }
        }
    }

    /// Like [`Self::restrict`] for the cluster. A client that may not describe the cluster learns none of its operations.
    pub(super) fn restrict_cluster(&self, operations: &mut i32) {
        let describe = Operation::Describe.cluster();
        if *operations != NOT_REQUESTED && !self.allows(describe) {
            *operations = 0;
        }
        self.restrict(operations, describe.resource_type, describe.name);
    }
}

/// The error for a denied action.
fn error_code(action: Action<'_>) -> i16 {
    match action.resource_type {
        ResourceType::Topic => TOPIC_DENIED,
        ResourceType::Group => GROUP_DENIED,
        ResourceType::TransactionalId => TRANSACTIONAL_ID_DENIED,
        ResourceType::Cluster | ResourceType::User => CLUSTER_DENIED,
        ResourceType::DelegationToken => ResponseError::DelegationTokenAuthorizationFailed.code(),
    }
}
