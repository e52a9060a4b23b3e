//! The requests that change topics and groups. Each is a POST with a JSON body, which another site cannot send.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Request;
use chronik_client::admin::{ClusterAdmin, NewTopic};
use chronik_client::{CallError, ErrorCode};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use serde::Deserialize;

use super::{BrowseError, Browser, READ_TIMEOUT, Result, json_body};

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
enum Chore {
    CreateTopic {
        topic: String,
        /// `None` for the cluster's default.
        partitions: Option<u32>,
    },
    EmptyTopic {
        topic: String,
    },
    DeleteTopic {
        topic: String,
    },
    ResetGroup {
        group: String,
        to: ResetTarget,
    },
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ResetTarget {
    Earliest,
    Latest,
}

/// `POST /_ui/chores`.
pub(super) async fn run(browser: Browser, request: Request) -> Result<Json<()>> {
    let chore = serde_json::from_slice(&json_body(request).await?)?;
    let admin = browser.connect_recorded().await?;
    match chore {
        Chore::CreateTopic { topic, partitions } => {
            let topic = NewTopic {
                name: topic,
                partitions,
                replication_factor: None,
                configs: Vec::new(),
            };
            admin.controller().await?.create_topic(topic).await?;
        }
        Chore::EmptyTopic { topic } => {
            require_user_topic(&admin, &topic)?;
            admin.empty_topic(&topic).await.map_err(explain_policy)?;
        }
        Chore::DeleteTopic { topic } => {
            require_user_topic(&admin, &topic)?;
            admin.controller().await?.delete_topic(&topic).await?;
        }
        Chore::ResetGroup { group, to } => {
            tokio::time::timeout(READ_TIMEOUT, reset_group(&admin, &group, to)).await??;
        }
    }
    Ok(Json(()))
}

fn require_user_topic(admin: &ClusterAdmin, name: &str) -> Result<()> {
    let topic = admin.view.topic(name).ok_or(BrowseError::NoTopic)?;
    if topic.internal || name == SCHEMAS_TOPIC {
        return Err(BrowseError::InternalTopic);
    }
    Ok(())
}

fn explain_policy(error: CallError) -> BrowseError {
    match error.code() {
        Some(ErrorCode::POLICY_VIOLATION) => BrowseError::CompactedTopic,
        _ => error.into(),
    }
}

/// Moves the offsets of all topics that the group has read.
async fn reset_group(admin: &ClusterAdmin, name: &str, to: ResetTarget) -> Result<()> {
    let group = admin.group(name).await?.ok_or(BrowseError::NoGroup)?;
    if !group.members.is_empty() {
        return Err(BrowseError::ActiveGroup);
    }
    let topics: BTreeSet<String> = group.partitions.into_iter().map(|row| row.topic).collect();
    if topics.is_empty() {
        return Err(BrowseError::NoOffsets);
    }
    for topic in topics {
        let offsets: BTreeMap<u32, i64> = admin
            .offset_ranges(&topic, None)
            .await?
            .into_iter()
            .map(|(partition, range)| match to {
                ResetTarget::Earliest => (partition, range.start),
                ResetTarget::Latest => (partition, range.end),
            })
            .collect();
        admin.commit(name, &topic, &offsets).await?;
    }
    Ok(())
}
