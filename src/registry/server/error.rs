//! The errors of the REST API, with the codes of Confluent's registry.

use axum::http::StatusCode;
use serde_json::{Value, json};

use crate::schema::SchemaError;

#[derive(Debug, thiserror::Error)]
pub(super) enum RegistryError {
    #[error("Malformed request: {0}")]
    Malformed(String),
    #[error("HTTP 404 Not Found")]
    NoRoute,
    #[error("Subject '{0}' not found.")]
    NoSubject(String),
    #[error("Version {0} not found.")]
    NoVersion(i32),
    #[error("Schema not found")]
    NoSchema,
    #[error("The subject was soft deleted. Set permanent=true to delete it permanently.")]
    SubjectSoftDeleted,
    #[error("The subject must be soft deleted before it is deleted permanently.")]
    SubjectNotSoftDeleted,
    #[error("The version was soft deleted. Set permanent=true to delete it permanently.")]
    VersionSoftDeleted,
    #[error("The version must be soft deleted before it is deleted permanently.")]
    VersionNotSoftDeleted,
    #[error("The subject has no config of its own.")]
    NoConfig,
    #[error("The subject has no mode of its own.")]
    NoMode,
    #[error("Schema being registered is incompatible with an earlier schema: version {0}: {1}")]
    Incompatible(i32, SchemaError),
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error("A version is a number from 1 to 2147483647, or latest.")]
    InvalidVersion,
    #[error("Invalid compatibility level: {0}")]
    InvalidCompatibility(serde_json::Error),
    #[error("Invalid mode: {0}")]
    InvalidMode(serde_json::Error),
    #[error("Operation not permitted: {0}")]
    NotPermitted(&'static str),
    #[error("This registry does not support {0}.")]
    Unsupported(String),
    #[error("Other schemas refer to this one. Their ids are {0:?}.")]
    Referenced(Vec<i32>),
    #[error(
        "A subject has 1 to 1024 bytes, and no control characters. Contexts are not supported."
    )]
    InvalidSubject,
    #[error("The schema exceeds 1 MiB.")]
    TooLarge,
    #[error("The registry failed to process the request.")]
    Internal,
    #[error("The topic of the schemas is not available: {0}. A change may still take effect.")]
    Store(String),
    #[error("The cluster has not applied chronik.toml yet. `chronik-dev status` shows why.")]
    AwaitsSetup,
    #[error("Another version of chronik-dev has stored the schemas. They are unchanged.")]
    OtherStorageVersion,
}

impl RegistryError {
    /// The field `error_code`. Its first three digits are the HTTP status.
    pub(super) fn code(&self) -> u16 {
        match self {
            Self::Malformed(_) => 400,
            Self::NoRoute => 404,
            Self::NoSubject(_) => 40401,
            Self::NoVersion(_) => 40402,
            Self::NoSchema => 40403,
            Self::SubjectSoftDeleted => 40404,
            Self::SubjectNotSoftDeleted => 40405,
            Self::VersionSoftDeleted => 40406,
            Self::VersionNotSoftDeleted => 40407,
            Self::NoConfig => 40408,
            Self::NoMode => 40409,
            Self::Incompatible(..) => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion => 42202,
            Self::InvalidCompatibility(_) => 42203,
            Self::InvalidMode(_) => 42204,
            Self::NotPermitted(_) | Self::Unsupported(_) => 42205,
            Self::Referenced(_) => 42206,
            Self::InvalidSubject => 42208,
            Self::TooLarge => 42209,
            Self::Internal => 500,
            Self::Store(_) | Self::AwaitsSetup => 50001,
            Self::OtherStorageVersion => 501,
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        let code = self.code();
        StatusCode::from_u16(if code < 1000 { code } else { code / 100 })
            .expect("each code begins with a status")
    }

    pub(super) fn body(&self) -> Value {
        json!({ "error_code": self.code(), "message": self.to_string() })
    }
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        Self::InvalidSchema(error.to_string())
    }
}
