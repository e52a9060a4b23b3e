//! The requests of an [`ExtraMember`].
//!
//! The service stays the leader of the group, so its own assignor runs, whichever that is.

use std::convert::Infallible;
use std::time::Duration;

use chronik_client::admin::{Admin, group_id};
use chronik_client::group::{Member, MemberKind, MemberTimeouts, Membership};
use chronik_client::{BrokerAddress, ErrorCode};
use chronik_protocol::assign;
use chronik_supervisor::wait::{Unmet, unmet};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    DescribeGroupsRequest, HeartbeatRequest, JoinGroupRequest, SyncGroupRequest,
};
use tokio::time::interval;

use super::ExtraMember;

const HEARTBEAT_EVERY: Duration = Duration::from_millis(100);
/// The default of Apache Kafka's clients.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);

impl ExtraMember {
    /// Stays in the group until it is dropped; the caller then removes the member. Fails if the group rejects it.
    pub(super) async fn run(self, address: &BrokerAddress) -> Result<Infallible, Unmet> {
        let coordinator = Admin::connect(address, self.timeout).await?;
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id(&self.group)]);
        let described = coordinator.call(request).await?.groups.pop();
        match described.and_then(|group| self.join_request(group)) {
            Some(request) => self.run_classic(&coordinator, request).await,
            None => self.run_server_assigned(address).await,
        }
    }

    /// `None` if the group has no member of the classic protocol.
    fn join_request(&self, mut group: DescribedGroup) -> Option<JoinGroupRequest> {
        // Custom assignors need their own data, but a copy for a sticky one would claim the service's partitions.
        let mut subscription = group.members.pop()?.member_metadata;
        if group.protocol_data.contains("sticky") {
            subscription = assign::cooperative_subscription(&self.topic, &[]);
        }
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(group.protocol_data)
            .with_metadata(subscription);
        let timeout_ms = SESSION_TIMEOUT.as_millis() as i32;
        let request = JoinGroupRequest::default()
            .with_group_id(group.group_id)
            .with_session_timeout_ms(timeout_ms)
            .with_rebalance_timeout_ms(timeout_ms)
            .with_protocol_type(group.protocol_type)
            .with_protocols(vec![protocol]);
        Some(request)
    }

    async fn run_classic(
        &self,
        coordinator: &Admin,
        mut request: JoinGroupRequest,
    ) -> Result<Infallible, Unmet> {
        let rejoin = [
            ResponseError::MemberIdRequired,
            ResponseError::RebalanceInProgress,
        ];
        loop {
            let code = self.join_one_generation(coordinator, &mut request).await?;
            if rejoin.iter().all(|error| error.code() != code) {
                return Err(Unmet::observed(ErrorCode(code)));
            }
        }
    }

    /// Returns the error code that ends the generation.
    async fn join_one_generation(
        &self,
        coordinator: &Admin,
        request: &mut JoinGroupRequest,
    ) -> Result<i16, Unmet> {
        let joined = coordinator.call(request.clone()).await?;
        request.member_id = joined.member_id.clone();
        self.state
            .send_modify(|state| state.id = joined.member_id.to_string());
        if joined.error_code != 0 {
            return Ok(joined.error_code);
        }
        if joined.leader == joined.member_id {
            return Err(unmet!("the service has left its group"));
        }
        let sync = SyncGroupRequest::default()
            .with_group_id(request.group_id.clone())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone());
        let synced = coordinator.call(sync).await?;
        let assigned = assign::decode_assignment(synced.assignment).unwrap_or_default();
        // With the other assignors, each rebalance revokes all partitions (KIP-429).
        let is_cooperative =
            [assign::COOPERATIVE_STRATEGY, "stream"].contains(&&*request.protocols[0].name);
        if !is_cooperative || assigned.values().any(|partitions| !partitions.is_empty()) {
            self.state.send_modify(|state| state.has_revoked = true);
        }
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(request.group_id.clone())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id);
        let mut heartbeats = interval(HEARTBEAT_EVERY);
        let mut code = synced.error_code;
        while code == 0 {
            heartbeats.tick().await;
            code = coordinator.call(heartbeat.clone()).await?.error_code;
        }
        Ok(code)
    }

    /// KIP-848.
    async fn run_server_assigned(&self, address: &BrokerAddress) -> Result<Infallible, Unmet> {
        let membership = Membership::new(MemberKind::ServerAssigned { owned: [].into() });
        let timeouts = MemberTimeouts {
            session: SESSION_TIMEOUT,
            rebalance: SESSION_TIMEOUT,
            join: self.timeout,
            answer: self.timeout,
        };
        let mut member = Member::connect(address, &self.group, membership, timeouts).await?;
        let mut heartbeats = interval(HEARTBEAT_EVERY);
        loop {
            heartbeats.tick().await;
            let assigned = member.join(&self.topic).await.map_err(Unmet::observed)?;
            self.state.send_modify(|state| {
                state.id.clone_from(&member.membership().id);
                state.has_revoked |= !assigned.is_empty();
            });
        }
    }
}
