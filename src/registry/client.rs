//! A client of our Schema Registry, and the conversion of records between JSON and their schemas.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::http::HttpServer;
use chronik_client::http::{self, HttpError};
use chronik_client::json_record::InputRecord;
use chronik_model::NodePorts;
use chronik_model::security::Security;
use chronik_protocol::records::Record;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::schema::{Bundle, Compatibility, Schema, SchemaError, SchemaSource, split_id};

use crate::server::SETUP_PATH_PREFIX;

/// Longer than the registry waits for its topic.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
/// Binary keys can look like ever new schema ids.
const MAX_CACHED_IDS: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum RegistryCallError {
    #[error(transparent)]
    Unreachable(#[from] HttpError),
    #[error("the Schema Registry sent an invalid response: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("{message}")]
    Refused { status: u16, message: String },
    #[error(transparent)]
    Schema(#[from] SchemaError),
}

type Result<T> = std::result::Result<T, RegistryCallError>;

#[derive(Deserialize)]
struct SchemaIdResponse {
    id: i32,
}

#[derive(Debug, Clone)]
pub struct RegistryClient {
    server: HttpServer,
    path_prefix: &'static str,
}

/// A subject as one segment of a URL's path.
pub fn escaped(subject: &str) -> impl std::fmt::Display {
    utf8_percent_encode(subject, NON_ALPHANUMERIC)
}

/// Each request fails if the registry does not answer or refuses it.
impl RegistryClient {
    /// `None` if the cluster with these nodes has no registry.
    pub fn of(nodes: &[NodePorts], security: &Security) -> Option<Self> {
        let port = nodes.first()?.registry?;
        Some(Self {
            server: HttpServer::of_cluster(port, security),
            path_prefix: "",
        })
    }

    /// The same client, for requests that the registry serves while other clients wait for the setup of the project.
    #[must_use]
    pub fn for_setup(self) -> Self {
        Self {
            path_prefix: SETUP_PATH_PREFIX,
            ..self
        }
    }

    async fn call<T: DeserializeOwned>(&self, method: &str, path: &str, body: Value) -> Result<T> {
        let (status, body) = http::send(
            self.server.clone(),
            (method, &format!("{}{path}", self.path_prefix)),
            body.to_string().into(),
            CALL_TIMEOUT,
        )
        .await?;
        if status == 200 {
            return Ok(serde_json::from_slice(&body)?);
        }
        let error: Value = serde_json::from_slice(&body)?;
        Err(RegistryCallError::Refused {
            status,
            message: error["message"].as_str().unwrap_or_default().to_owned(),
        })
    }

    /// `None` if there is nothing at the path.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        match self.call("GET", path, Value::Null).await {
            Err(RegistryCallError::Refused { status: 404, .. }) => Ok(None),
            result => result,
        }
    }

    /// Makes the registry create or read its topic, so that the first client need not wait for that.
    pub async fn open_store(&self) -> Result<()> {
        self.get::<IgnoredAny>("/").await.map(drop)
    }

    /// Returns the id of the schema, which is new unless the registry knows the schema.
    pub async fn register(&self, subject: &str, source: &SchemaSource) -> Result<i32> {
        Ok(self
            .call::<SchemaIdResponse>(
                "POST",
                &format!("/subjects/{}/versions", escaped(subject)),
                json!(source),
            )
            .await?
            .id)
    }

    pub async fn set_compatibility(&self, subject: &str, level: Compatibility) -> Result<()> {
        self.call::<IgnoredAny>(
            "PUT",
            &format!("/config/{}", escaped(subject)),
            json!({ "compatibility": level }),
        )
        .await
        .map(drop)
    }

    /// Removes all subjects, configs and modes. The ids keep their schemas.
    pub async fn reset(&self) -> Result<()> {
        self.call::<IgnoredAny>("POST", "/_chronik/subjects/reset", Value::Null)
            .await
            .map(drop)
    }

    async fn schema(&self, id: i32) -> Result<Option<Schema>> {
        let Some(bundle) = self
            .get::<Bundle>(&format!("/schemas/ids/{id}/_bundle"))
            .await?
        else {
            return Ok(None);
        };
        Ok(Some(
            tokio::task::spawn_blocking(move || bundle.parse())
                .await
                .expect("parsing catches its panics")?,
        ))
    }

    async fn latest(&self, subject: String) -> Result<Option<SubjectSchema>> {
        let Some(SchemaIdResponse { id }) = self
            .get(&format!("/subjects/{}/versions/latest", escaped(&subject)))
            .await?
        else {
            return Ok(None);
        };
        Ok(self.schema(id).await?.map(|schema| SubjectSchema {
            subject,
            id,
            schema,
        }))
    }
}

#[derive(Debug)]
pub struct SubjectSchema {
    pub subject: String,
    pub id: i32,
    pub schema: Schema,
}

#[derive(Debug, thiserror::Error)]
#[error("the record does not fit the schema of {subject}: {cause}")]
pub struct EncodeError {
    subject: String,
    cause: SchemaError,
}

/// Encodes keys and values with their schemas. Those without one stay as they are.
#[derive(Debug, Default)]
pub struct Encoder {
    pub key: Option<SubjectSchema>,
    pub value: Option<SubjectSchema>,
}

impl Encoder {
    /// Uses the latest versions of the subjects `TOPIC-key` and `TOPIC-value`. Fails if the registry does not answer.
    pub async fn of_topic(registry: Option<&RegistryClient>, topic: &str) -> Result<Self> {
        let Some(registry) = registry else {
            return Ok(Self::default());
        };
        Ok(Self {
            key: registry.latest(format!("{topic}-key")).await?,
            value: registry.latest(format!("{topic}-value")).await?,
        })
    }

    /// Bytes that have a schema id already are kept. Fails if the key or the value does not fit its schema.
    pub fn encode(&self, mut record: InputRecord) -> std::result::Result<InputRecord, EncodeError> {
        for pair in [
            (&self.key, &mut record.key),
            (&self.value, &mut record.value),
        ] {
            if let (
                Some(SubjectSchema {
                    subject,
                    id,
                    schema,
                }),
                Some(bytes),
            ) = pair
                && split_id(bytes).is_none()
            {
                *bytes = schema
                    .encode(*id, bytes)
                    .map_err(|cause| EncodeError {
                        subject: subject.clone(),
                        cause,
                    })?
                    .into();
            }
        }
        Ok(record)
    }
}

/// Converts the keys and values that have a schema id to JSON.
#[derive(Debug, Default)]
pub struct Decoder {
    registry: Option<RegistryClient>,
    schemas: HashMap<i32, Option<Schema>>,
}

impl Decoder {
    /// Without a registry, it changes no record.
    pub fn new(registry: Option<RegistryClient>) -> Self {
        Self {
            registry,
            schemas: HashMap::new(),
        }
    }

    /// Fetches the schemas that these records name. Fails if the registry does not answer.
    pub async fn prepare(&mut self, records: &[Record]) -> Result<()> {
        let Some(registry) = &self.registry else {
            return Ok(());
        };
        if self.schemas.len() > MAX_CACHED_IDS {
            self.schemas.clear();
        }
        let ids: Vec<_> = records
            .iter()
            .flat_map(|record| record.key.iter().chain(&record.value))
            .filter_map(|bytes| Some(split_id(bytes)?.0))
            .collect();
        for id in ids {
            if let std::collections::hash_map::Entry::Vacant(entry) = self.schemas.entry(id) {
                entry.insert(match registry.schema(id).await {
                    // The records of a schema that cannot be parsed stay as they are.
                    Err(RegistryCallError::Schema(_)) => None,
                    other => other?,
                });
            }
        }
        Ok(())
    }

    /// A key or a value stays as it is unless it fits a schema that [`Self::prepare`] has found.
    pub fn decode(&self, record: &Record) -> Record {
        let json = |bytes: &Bytes| {
            let (id, data) = split_id(bytes)?;
            self.schemas.get(&id)?.as_ref()?.decode(data).ok()
        };
        let mut decoded = record.clone();
        for bytes in decoded.key.iter_mut().chain(&mut decoded.value) {
            if let Some(text) = json(bytes) {
                *bytes = text.into();
            }
        }
        decoded
    }
}
