//! ListConfigResources (74): the topics and brokers, whose configs DescribeConfigs returns
//! (KIP-1142).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use super::describe_configs::{BROKER, TOPIC};
use super::view::ClusterView;
use super::{HandlerContext, text};

/// Broker loggers, client metrics and groups. Kafka knows these types, but this cluster has no
/// configs for them.
const WITHOUT_CONFIGS: [i8; 3] = [8, CLIENT_METRICS, 32];
const CLIENT_METRICS: i8 = 16;

/// Handles ListConfigResources (KIP-1142): lists the topics and brokers as config resources. The response may be stale
/// if this node cannot reach a majority.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    // Without a majority, local state is the best available answer.
    if let Err(error) = cx.cluster.read_barrier().await {
        tracing::debug!(%error, "listing resources from local state, which may be stale");
    }
    respond(&ClusterView::of(&cx.cluster), version, request)
}

fn respond(
    view: &ClusterView<'_>,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let response = ListConfigResourcesResponse::default();
    // Version 0 lists client metrics only.
    let types: &[i8] = match version {
        0 => &[CLIENT_METRICS],
        _ => &request.resource_types,
    };
    let is_known = |kind: &i8| [TOPIC, BROKER].contains(kind) || WITHOUT_CONFIGS.contains(kind);
    if !types.iter().all(is_known) {
        return response.with_error_code(ResponseError::UnsupportedVersion.code());
    }
    let resource = |kind, name: String| {
        let resource = ConfigResource::default().with_resource_name(text(name));
        resource.with_resource_type(kind)
    };
    let topics = view
        .image
        .topics
        .keys()
        .map(|name| resource(TOPIC, name.clone()));
    let brokers = view
        .brokers()
        .into_iter()
        .map(|broker| resource(BROKER, broker.id.0.to_string()));
    let is_wanted =
        |resource: &ConfigResource| types.is_empty() || types.contains(&resource.resource_type);
    response.with_config_resources(topics.chain(brokers).filter(is_wanted).collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn list(version: i16, types: &[i8]) -> ListConfigResourcesResponse {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        fixture.kill(2);
        let request = ListConfigResourcesRequest::default().with_resource_types(types.to_vec());
        respond(&fixture.view(), version, &request)
    }

    fn names(types: &[i8]) -> Vec<String> {
        list(1, types)
            .config_resources
            .into_iter()
            .map(|resource| format!("{} {}", resource.resource_type, &*resource.resource_name))
            .collect()
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::ListConfigResources, |version| {
            let answers = [list(version, &[]), list(version, &[99])];
            answers.map(ResponseKind::ListConfigResources).into()
        });
    }

    #[test]
    fn the_response_lists_topics_and_live_brokers_filtered_by_the_requested_resource_types() {
        assert_eq!(names(&[]), ["2 a", "4 1", "4 3"]);
        assert_eq!(names(&[TOPIC, 32]), ["2 a"]);
        assert_eq!(names(&[BROKER]), ["4 1", "4 3"]);
        assert_eq!(names(&[CLIENT_METRICS]), [""; 0]);
        assert_eq!(list(0, &[]).config_resources, []);
    }

    #[test]
    fn an_unknown_resource_type_is_rejected() {
        assert_eq!(list(1, &[TOPIC, 3]).error_code, 35);
    }
}
