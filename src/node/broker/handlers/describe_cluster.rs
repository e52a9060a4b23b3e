//! DescribeCluster (60): brokers, controller and the cluster's id, from local state (KIP-700).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::checks::cluster_operations;
use super::view::ClusterView;
use super::{HandlerContext, text};

/// The endpoint type for brokers; the other one is for KRaft controllers (KIP-919).
const BROKERS: i8 = 1;

/// Handles DescribeCluster: returns the cluster id, the controller and the brokers, as this node knows them.
pub(crate) fn handle(
    cx: &HandlerContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    respond(&ClusterView::of(&cx.cluster), request)
}

fn respond(view: &ClusterView<'_>, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    if request.endpoint_type != BROKERS {
        let message = "this is a broker port; the cluster has no separate controllers";
        return DescribeClusterResponse::default()
            .with_error_code(ResponseError::MismatchedEndpointType.code())
            .with_error_message(Some(text(message)))
            .with_endpoint_type(request.endpoint_type);
    }
    let brokers = view.brokers().into_iter().map(|endpoint| {
        DescribeClusterBroker::default()
            .with_broker_id(endpoint.id)
            .with_host(endpoint.host)
            .with_port(endpoint.port)
    });
    DescribeClusterResponse::default()
        .with_cluster_id(view.cluster_id())
        .with_controller_id(view.controller())
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(cluster_operations(
            request.include_cluster_authorized_operations,
        ))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let fixture = Fixture::new();
        encodes_at_all_versions(ApiKey::DescribeCluster, |version| {
            let request =
                DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
            let mut answers = vec![respond(&fixture.view(), &request)];
            if version >= 1 {
                let controllers = request.with_endpoint_type(2);
                answers.push(respond(&fixture.view(), &controllers));
            }
            answers
                .into_iter()
                .map(ResponseKind::DescribeCluster)
                .collect()
        });
    }

    #[test]
    fn describe_cluster_omits_brokers_and_controllers_that_are_down() {
        let mut fixture = Fixture::new();
        let answer = respond(&fixture.view(), &DescribeClusterRequest::default());
        let ports: Vec<i32> = answer.brokers.iter().map(|broker| broker.port).collect();
        assert_eq!(ports, [9092, 9192, 9292]);
        assert_eq!(answer.controller_id, 2);
        assert_eq!(&*answer.cluster_id, fixture.spec.cluster_id.to_string());
        fixture.kill(2);
        let answer = respond(&fixture.view(), &DescribeClusterRequest::default());
        assert_eq!(answer.brokers.len(), 2);
        assert_eq!(answer.controller_id, -1);
    }

    #[test]
    fn describe_cluster_rejects_the_controller_endpoint_type() {
        let request = DescribeClusterRequest::default().with_endpoint_type(2);
        let answer = respond(&Fixture::new().view(), &request);
        assert_eq!(answer.error_code, 114);
        assert_eq!(answer.brokers, []);
    }
}
