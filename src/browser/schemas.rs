//! `GET /_ui/schemas`: the subjects of the Schema Registry, with their versions.

use axum::Json;
use axum::extract::Query;
use chronik_registry::client::escaped;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{BrowseError, Browser, Result};

#[derive(Deserialize)]
pub(super) struct SchemasQuery {
    subject: Option<String>,
}

#[derive(Serialize)]
pub(super) struct SchemaList {
    /// All versions of all subjects, in the registry's format.
    versions: Vec<Value>,
    /// The config that applies to the requested subject, or else the global one.
    config: Option<Value>,
}

pub(super) async fn list(
    browser: Browser,
    Query(query): Query<SchemasQuery>,
) -> Result<Json<SchemaList>> {
    let registry = browser.registry.as_ref().ok_or(BrowseError::NoRegistry)?;
    let config_path = match query.subject {
        Some(subject) => format!("/config/{}?defaultToGlobal=true", escaped(&subject)),
        None => String::from("/config"),
    };
    Ok(Json(SchemaList {
        versions: registry.get("/schemas").await?.unwrap_or_default(),
        config: registry.get(&config_path).await?,
    }))
}
