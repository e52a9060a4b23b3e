//! `_mapping` and `GET|HEAD /{topic}`: the value types of each field.

use std::sync::Arc;
use std::time::Instant;

use axum::http::StatusCode;
use chronik_node::TopicImage;
use serde_json::{Map, Value, json};

use super::api_request::ApiRequest;
use super::parse::{Params, TOPICS};
use super::topics::{MissingTopicsPolicy, resolve, shards};
use super::{Reply, SOON, SearchApi, no_handler, topics};
use crate::results::add_field_types;
use crate::{FieldType, FieldTypes};

/// `GET /{topics}/_mapping`: returns the field types of each topic. Fails on an invalid parameter, or a topic that is
/// unknown or not searchable.
pub async fn mapping(api: &SearchApi, request: &ApiRequest) -> Reply {
    let params = Params::parse(request.query_string(), &[TOPICS])?;
    let topics = resolve(
        api,
        request.topics(),
        MissingTopicsPolicy::from_params(&params)?,
    )?;
    let mut mappings = Map::new();
    for topic in &topics {
        let mapping = json!({ "mappings": of_topic(api, topic).await });
        mappings.insert(topic.name.clone(), mapping);
    }
    Ok(request.reply(&mappings))
}

/// `GET|HEAD /{topic}`: describes the topic as an Elasticsearch index, with mappings and settings. Fails on an invalid
/// parameter, or a topic that is unknown or not searchable.
pub async fn describe_index(api: &SearchApi, request: &ApiRequest) -> Reply {
    Params::parse(request.query_string(), &[TOPICS])?;
    let name = request.topics().unwrap_or_default();
    let topic = match topics::find_searchable(api, name) {
        // A name that begins with `_`, such as `_nodes`, is an unsupported endpoint, not a missing
        // topic.
        Err(error) if error.status == StatusCode::NOT_FOUND && name.starts_with('_') => {
            return Err(no_handler(request));
        }
        topic => topic?,
    };
    let replicas = topic.partitions.first().map_or(1, |one| one.replicas.len());
    let settings = json!({ "index": {
        "number_of_shards": topic.partitions.len().to_string(),
        "number_of_replicas": (replicas - 1).to_string(),
        "uuid": topic.id.to_string(),
        "provided_name": topic.name,
    } });
    Ok(request.reply(&json!({ name: {
        "aliases": {},
        "mappings": of_topic(api, &topic).await,
        "settings": settings,
    } })))
}

async fn of_topic(api: &SearchApi, topic: &Arc<TopicImage>) -> Value {
    let shards = shards(std::slice::from_ref(topic));
    let mappings = api.search.mappings(&shards, Instant::now() + SOON).await;
    let mut all = FieldTypes::new();
    for mapping in mappings.iter().flatten() {
        add_field_types(&mut all, mapping);
    }
    let mut mapping = json!({});
    for (path, kind) in &all {
        insert(&mut mapping, path, &kind_of(*kind));
    }
    for (name, kind) in [
        ("_key", "keyword"),
        ("_offset", "long"),
        ("_partition", "long"),
        ("_timestamp", "date"),
    ] {
        mapping["properties"][name] = json!({ "type": kind });
    }
    mapping
}

fn kind_of(kind: FieldType) -> Value {
    match kind {
        FieldType::Text => {
            json!({ "type": "text", "fields": { "keyword": { "type": "keyword" } } })
        }
        FieldType::Long => json!({ "type": "long" }),
        FieldType::Double => json!({ "type": "double" }),
        FieldType::Boolean => json!({ "type": "boolean" }),
        FieldType::Date => json!({ "type": "date" }),
    }
}

/// Adds a path. `user.name` belongs to the properties of `user`.
fn insert(mapping: &mut Value, path: &str, kind: &Value) {
    let mut field = mapping;
    for name in path.split('.') {
        // `serde_json` inserts a key that is missing.
        field = &mut field["properties"][name];
    }
    for (key, value) in kind.as_object().into_iter().flatten() {
        field[key] = value.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dotted_field_names_become_nested_properties_in_the_mapping() {
        let mut mapping = json!({});
        for name in ["a", "b.c", "b.d.e"] {
            insert(&mut mapping, name, &kind_of(FieldType::Long));
        }
        let long = json!({ "type": "long" });
        let inner = json!({ "properties": { "c": long, "d": { "properties": { "e": long } } } });
        assert_eq!(mapping["properties"], json!({ "a": long, "b": inner }));
    }
}
