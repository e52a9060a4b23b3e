//! The part of a project that a setup applies to a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use chronik_client::admin::NewTopic;
use chronik_model::acl::Acl;
use chronik_supervisor::ProjectDocument;
use serde::{Deserialize, Serialize};

use crate::seed::Seed;
use crate::{Project, ProjectError, ProjectSchema};

/// It has the contents of all files, so a supervisor can apply it again even if the user has changed them since.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeclaredState {
    pub(super) path: Option<PathBuf>,
    /// Whether the file has the key `acls`.
    pub(super) has_acls: bool,
    pub(super) acls: BTreeSet<Acl>,
    pub(super) schemas: Vec<ProjectSchema>,
    pub(super) topics: BTreeMap<String, NewTopic>,
    pub(super) seeds: BTreeMap<String, Seed>,
}

impl DeclaredState {
    /// Reads the result of [`Project::document`]. Fails if another version of the program has written it.
    pub fn from_document(document: &ProjectDocument) -> serde_json::Result<Self> {
        serde_json::from_str(&document.0)
    }
}

impl Project {
    pub fn declared_state(&self) -> DeclaredState {
        let security = self.features.security.as_ref();
        DeclaredState {
            path: self.path.clone(),
            has_acls: security.is_some_and(|security| security.has_acls),
            acls: self.acls.clone(),
            schemas: self.schemas.clone(),
            topics: self.topics.clone(),
            seeds: self.seeds.clone(),
        }
    }

    /// The declared state for a supervisor; `None` if there is no project file. Fails if a path is not valid UTF-8.
    pub fn document(&self) -> Result<Option<ProjectDocument>, ProjectError> {
        let Some(path) = &self.path else {
            return Ok(None);
        };
        match serde_json::to_string(&self.declared_state()) {
            Ok(json) => Ok(Some(ProjectDocument(json.into()))),
            Err(error) => Err(ProjectError::Unreadable {
                path: path.clone(),
                source: io::Error::other(error),
            }),
        }
    }
}
