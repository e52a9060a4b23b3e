//! The schemas, subjects, configs and modes of the registry.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{RegistryError, Result, SchemaTrial};
use crate::schema::{Bundle, Compatibility, Reference, Schema, SchemaSource};

/// The subject whose config and mode apply to all others.
pub(super) const GLOBAL: &str = "";
/// Raise it if fingerprints change, or if a parser refuses schemas that it has accepted.
pub(super) const STORAGE_VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSchema {
    pub source: SchemaSource,
    pub fingerprint: String,
    #[serde(default)]
    pub storage_version: u32,
    /// Whether its last version was deleted permanently. It stays stored, so that no other schema gets its id.
    pub is_removed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    pub number: i32,
    pub id: i32,
    pub is_deleted: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<Compatibility>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Mode {
    #[default]
    Readwrite,
    Readonly,
    ReadonlyOverride,
    Import,
}

/// The default is a subject that does not exist.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Subject {
    /// In order.
    pub versions: Vec<Version>,
    pub config: Config,
    pub mode: Option<Mode>,
}

/// Which versions a request sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    Live,
    Deleted,
    All,
}

impl Subject {
    pub(super) fn visible(
        &self,
        visibility: Visibility,
    ) -> impl DoubleEndedIterator<Item = Version> {
        self.versions.iter().copied().filter(move |version| {
            visibility == Visibility::All
                || version.is_deleted == (visibility == Visibility::Deleted)
        })
    }
}

/// The value of a record in the topic. It replaces the earlier one with the same key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Change {
    Schema(i32, StoredSchema),
    Subject(String, Subject),
}

impl Change {
    pub(super) fn key(&self) -> String {
        match self {
            Self::Schema(id, _) => format!("schema {id}"),
            Self::Subject(name, _) => format!("subject {name}"),
        }
    }
}

#[derive(Default)]
pub(super) struct RegistryState {
    pub schemas: BTreeMap<i32, StoredSchema>,
    pub subjects: BTreeMap<String, Subject>,
    /// Starts the process that tries the schemas of requests.
    pub trial: Option<SchemaTrial>,
}

impl RegistryState {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Schema(id, schema) => drop(self.schemas.insert(id, schema)),
            Change::Subject(name, subject) if subject == Subject::default() => {
                drop(self.subjects.remove(&name));
            }
            Change::Subject(name, subject) => drop(self.subjects.insert(name, subject)),
        }
    }

    /// The changes that lead from an empty registry to this one.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = Change> {
        let schemas = self
            .schemas
            .iter()
            .map(|(id, schema)| Change::Schema(*id, schema.clone()));
        schemas.chain(
            self.subjects
                .iter()
                .map(|(name, subject)| Change::Subject(name.clone(), subject.clone())),
        )
    }

    /// A copy of a subject, which is empty if the subject does not exist.
    pub(super) fn subject(&self, name: &str) -> Subject {
        self.subjects.get(name).cloned().unwrap_or_default()
    }

    /// Fails if the subject has no visible version.
    pub(super) fn versions(&self, subject: &str, visibility: Visibility) -> Result<Vec<Version>> {
        Some(
            self.subject(subject)
                .visible(visibility)
                .collect::<Vec<_>>(),
        )
        .filter(|all| !all.is_empty())
        .ok_or_else(|| RegistryError::NoSubject(subject.to_owned()))
    }

    /// `number` may be [`Reference::LATEST`]. Fails if the subject or the version is not visible.
    pub(super) fn version(
        &self,
        subject: &str,
        number: i32,
        visibility: Visibility,
    ) -> Result<Version> {
        self.versions(subject, visibility)?
            .into_iter()
            .rfind(|version| number == Reference::LATEST || version.number == number)
            .ok_or(RegistryError::NoVersion(number))
    }

    /// The visible versions of all subjects, with the subject's name.
    pub(super) fn all_versions(
        &self,
        visibility: Visibility,
    ) -> impl Iterator<Item = (&str, Version)> {
        self.subjects.iter().flat_map(move |(name, subject)| {
            subject
                .visible(visibility)
                .map(move |version| (name.as_str(), version))
        })
    }

    /// Fails if no schema has this id, or if it was deleted permanently.
    pub(super) fn schema(&self, id: i32) -> Result<&StoredSchema> {
        self.schemas
            .get(&id)
            .filter(|schema| !schema.is_removed)
            .ok_or(RegistryError::NoSchema)
    }

    /// Fails if a reference of the schema cannot be resolved.
    pub(super) fn bundle(&self, source: &SchemaSource) -> Result<Bundle> {
        Ok(Bundle::collect(source, &|reference| {
            Some(&self.schemas.get(&reference.id?)?.source)
        })?)
    }

    /// Parses the schema of a request, after a child process has survived that. Fails if the schema is invalid, or takes
    /// too much memory, stack or time.
    pub(super) fn parse_untrusted(&self, source: &SchemaSource) -> Result<Schema> {
        let bundle = self.bundle(source)?;
        if let Some(trial) = &self.trial
            && !self.schemas.values().any(|known| known.source == *source)
        {
            match trial(serde_json::json!(bundle).to_string().as_bytes()) {
                Ok(exit) if exit.success() => {}
                Ok(_) => {
                    return Err(RegistryError::InvalidSchema(
                        "parsing it takes too much memory or time".into(),
                    ));
                }
                // The executable was removed since the start. The registry goes on without the trial.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot start the process that tries a schema");
                    return Err(RegistryError::Internal);
                }
            }
        }
        Ok(bundle.parse()?)
    }

    /// Fails if no schema has this id.
    pub(super) fn parse(&self, id: i32) -> Result<Schema> {
        Ok(self.bundle(&self.schema(id)?.source)?.parse()?)
    }

    /// The ids of the visible schemas that refer to a version of a subject.
    pub(super) fn referrers(
        &self,
        subject: &str,
        number: i32,
        visibility: Visibility,
    ) -> BTreeSet<i32> {
        let refers = |schema: &StoredSchema| {
            schema
                .source
                .references
                .iter()
                .any(|reference| reference.subject == subject && reference.version == number)
        };
        // After a `reset`, a schema has no version, but can still be fetched by its id.
        let is_visible = |id: &i32| {
            visibility == Visibility::All
                || self
                    .all_versions(visibility)
                    .any(|(_, version)| version.id == *id)
        };
        self.schemas
            .keys()
            .copied()
            .filter(|id| self.schema(*id).is_ok_and(refers) && is_visible(id))
            .collect()
    }

    /// What `reset` leaves of a subject: as soft deleted, the versions through which clients resolve references.
    pub(super) fn after_reset(&self, name: &str) -> Subject {
        let needed = self.subject(name).versions.into_iter().filter(|version| {
            !self
                .referrers(name, version.number, Visibility::All)
                .is_empty()
        });
        Subject {
            versions: needed
                .map(|version| Version {
                    is_deleted: true,
                    ..version
                })
                .collect(),
            ..Subject::default()
        }
    }

    /// The subject's own config, completed by the global one.
    pub(super) fn config(&self, subject: &str) -> Config {
        let [own, global] = [subject, GLOBAL].map(|name| self.subject(name).config);
        Config {
            compatibility_level: Some(
                own.compatibility_level
                    .or(global.compatibility_level)
                    .unwrap_or_default(),
            ),
            normalize: own.normalize.or(global.normalize),
        }
    }

    /// The mode that applies to a subject.
    pub(super) fn mode(&self, subject: &str) -> Mode {
        match self.subject(GLOBAL).mode {
            Some(Mode::ReadonlyOverride) => Mode::ReadonlyOverride,
            global => self.subject(subject).mode.or(global).unwrap_or_default(),
        }
    }
}
