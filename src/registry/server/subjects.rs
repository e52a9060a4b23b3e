//! The requests about one subject that compare schemas or change something.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::state::{
    Change, Config, GLOBAL, Mode, RegistryState, STORAGE_VERSION, StoredSchema, Subject, Version,
    Visibility,
};
use super::{ApiRequest, RegistryError, Result};
use crate::schema::{MAX_SCHEMA_BYTES, Normalization, Schema, SchemaSource};

const MAX_NAME_BYTES: usize = 1024;

/// Each method returns the body of the response, or fails with the error for the client.
pub(super) struct SubjectRequest<'a> {
    pub state: &'a RegistryState,
    pub request: &'a ApiRequest,
    pub name: &'a str,
    pub changes: &'a mut Vec<Change>,
}

fn in_uppercase<T: DeserializeOwned>(word: Option<&Value>) -> serde_json::Result<T> {
    serde_json::from_value(
        word.and_then(Value::as_str)
            .unwrap_or_default()
            .to_uppercase()
            .into(),
    )
}

impl SubjectRequest<'_> {
    /// Reads the schema in the body, and resolves its references.
    fn read_schema(&self) -> Result<(StoredSchema, Schema)> {
        if let Some(field) = ["metadata", "ruleSet"]
            .into_iter()
            .find(|field| self.request.body.contains_key(*field))
        {
            return Err(RegistryError::Unsupported(field.to_owned()));
        }
        let mut source: SchemaSource = serde_json::from_value(self.request.body.clone().into())
            .map_err(|error| RegistryError::InvalidSchema(error.to_string()))?;
        if source.schema.len() > MAX_SCHEMA_BYTES {
            return Err(RegistryError::TooLarge);
        }

        let normalization = if self.request.has("normalize")
            || self.state.config(self.name).normalize == Some(true)
        {
            source.references.sort();
            Normalization::On
        } else {
            Normalization::Off
        };

        for reference in &mut source.references {
            let version = self
                .state
                .version(&reference.subject, reference.version, Visibility::Live)
                .map_err(|error| RegistryError::InvalidSchema(error.to_string()))?;
            reference.version = version.number;
            reference.id = Some(version.id);
        }
        let parsed = self.state.parse_untrusted(&source)?;
        let fingerprint = json!([
            source.schema_type,
            parsed.fingerprint(&source.schema, normalization),
            source.references
        ])
        .to_string();
        source.schema = parsed.stored_text(&source.schema, normalization);
        Ok((
            StoredSchema {
                source,
                fingerprint,
                storage_version: STORAGE_VERSION,
                is_removed: false,
            },
            parsed,
        ))
    }

    fn has_schema(&self, id: i32, schema: &StoredSchema) -> bool {
        self.state
            .schemas
            .get(&id)
            .is_some_and(|known| known.fingerprint == schema.fingerprint)
    }

    /// Finds the version that has the schema of the body.
    pub(super) fn look_up(&self) -> Result<Version> {
        let versions = self.state.versions(self.name, self.request.visibility())?;
        let (schema, _) = self.read_schema()?;
        versions
            .into_iter()
            .rfind(|version| self.has_schema(version.id, &schema))
            .ok_or(RegistryError::NoSchema)
    }

    /// Adds a version, unless the subject has the schema already.
    pub(super) fn register(&mut self) -> Result<Value> {
        let (schema, parsed) = self.read_schema()?;
        let mut subject = self.state.subject(self.name);
        let live = subject.visible(Visibility::Live).collect::<Vec<_>>();
        let wanted_id = self.request.number("id");
        if let Some(known) = live.iter().find(|version| {
            self.has_schema(version.id, &schema) && wanted_id.is_none_or(|id| id == version.id)
        }) {
            return Ok(json!({ "id": known.id }));
        }
        self.check_writable()?;
        if (self.state.mode(self.name) == Mode::Import) != wanted_id.is_some() {
            return Err(RegistryError::NotPermitted(
                "IMPORT mode requires an id, and other modes forbid one",
            ));
        }
        if wanted_id.is_none() {
            self.compare(&parsed, &live)?;
        }
        // A Protobuf descriptor is stored as text, which every later request must be able to read.
        self.state.parse_untrusted(&schema.source)?;
        let id = self.choose_id(&schema)?;
        // A version that a `reset` has kept returns under its number, so that its referrers keep their ids.
        let kept = subject.versions.pop_if(|last| {
            last.id == id
                && !self
                    .state
                    .referrers(self.name, last.number, Visibility::All)
                    .is_empty()
        });
        subject.versions.push(Version {
            number: kept.map_or_else(|| self.choose_number(&subject), |kept| Ok(kept.number))?,
            id,
            is_deleted: false,
        });
        subject.versions.sort_by_key(|version| version.number);
        if self.state.schema(id).is_err() {
            let first = self.state.schemas.get(&id).cloned().unwrap_or(schema);
            self.changes.push(Change::Schema(
                id,
                StoredSchema {
                    is_removed: false,
                    ..first
                },
            ));
        }
        self.store(subject)?;
        Ok(json!({ "id": id }))
    }

    fn choose_id(&self, schema: &StoredSchema) -> Result<i32> {
        let ids = || self.state.schemas.keys().copied();
        self.request
            .number("id")
            .or_else(|| ids().find(|id| self.has_schema(*id, schema)))
            .or(ids().next_back().unwrap_or(0).checked_add(1))
            .filter(|id| !self.state.schemas.contains_key(id) || self.has_schema(*id, schema))
            .ok_or(RegistryError::NotPermitted(
                "the id belongs to another schema",
            ))
    }

    fn choose_number(&self, subject: &Subject) -> Result<i32> {
        let next = subject
            .versions
            .last()
            .map_or(1, |last| last.number.saturating_add(1));
        let number = self.request.number("version").unwrap_or(next);
        let is_free = subject
            .versions
            .iter()
            .all(|version| version.number != number);
        if is_free && (number == next || self.state.mode(self.name) == Mode::Import) {
            Ok(number)
        } else {
            Err(RegistryError::InvalidSchema(format!(
                "the next version is {next}"
            )))
        }
    }

    fn compare(&self, new: &Schema, versions: &[Version]) -> Result<()> {
        let level = self
            .state
            .config(self.name)
            .compatibility_level
            .unwrap_or_default();
        versions
            .iter()
            .rev()
            .take(level.versions())
            .try_for_each(|old| {
                level
                    .check(new, &self.state.parse(old.id)?)
                    .map_err(|why| RegistryError::Incompatible(old.number, why))
            })
    }

    /// Compares the schema of the body with these versions, as far as the subject's level asks for it.
    pub(super) fn test_compatibility(&self, versions: &[Version]) -> Result<Value> {
        let messages = match self.compare(&self.read_schema()?.1, versions) {
            Ok(()) => Vec::new(),
            Err(error @ RegistryError::Incompatible(..)) => vec![error.to_string()],
            Err(other) => return Err(other),
        };
        let mut response = json!({ "is_compatible": messages.is_empty() });
        if self.request.has("verbose") {
            response["messages"] = messages.into();
        }
        Ok(response)
    }

    /// Returns the numbers of the deleted versions.
    pub(super) fn delete_subject(&mut self) -> Result<Value> {
        let all = self.state.versions(self.name, Visibility::All)?;
        let deleted = match (
            self.request.has("permanent"),
            self.state.versions(self.name, Visibility::Live),
        ) {
            (true, Ok(_)) => return Err(RegistryError::SubjectNotSoftDeleted),
            (false, Err(_)) => return Err(RegistryError::SubjectSoftDeleted),
            (_, live) => live.unwrap_or(all),
        };
        self.delete(&deleted)?;
        Ok(deleted.iter().map(|version| version.number).collect())
    }

    /// Returns the number of the deleted version.
    pub(super) fn delete_version(&mut self, number: i32) -> Result<Value> {
        let find = |visibility| self.state.version(self.name, number, visibility);
        let version = find(Visibility::Live).or_else(|_| find(Visibility::All))?;
        match (self.request.has("permanent"), version.is_deleted) {
            (true, false) => Err(RegistryError::VersionNotSoftDeleted),
            (false, true) => Err(RegistryError::VersionSoftDeleted),
            _ => self.delete(&[version]).map(|()| version.number.into()),
        }
    }

    /// Marks live versions as deleted, and removes those that are marked already.
    fn delete(&mut self, versions: &[Version]) -> Result<()> {
        self.check_writable()?;
        for version in versions {
            // A soft-deleted schema can still be fetched by its id, so it needs its references.
            let referrers = self.state.referrers(
                self.name,
                version.number,
                if version.is_deleted {
                    Visibility::All
                } else {
                    Visibility::Live
                },
            );
            if !referrers.is_empty() {
                return Err(RegistryError::Referenced(Vec::from_iter(referrers)));
            }
        }
        let mut subject = self.state.subject(self.name);
        subject.versions.retain_mut(|version| {
            !versions.contains(version) || !std::mem::replace(&mut version.is_deleted, true)
        });
        if subject.visible(Visibility::Live).next().is_none() {
            subject.config = Config::default();
            subject.mode = None;
        }
        self.store(subject)?;
        for removed in versions.iter().filter(|version| version.is_deleted) {
            let mut uses = self
                .state
                .all_versions(Visibility::All)
                .filter(|(_, other)| other.id == removed.id);
            if uses.all(|(name, other)| name == self.name && versions.contains(&other)) {
                self.changes.push(Change::Schema(
                    removed.id,
                    StoredSchema {
                        is_removed: true,
                        ..self.state.schema(removed.id)?.clone()
                    },
                ));
            }
        }
        Ok(())
    }

    /// Reads, sets or deletes the config.
    pub(super) fn config(&mut self) -> Result<Value> {
        let mut subject = self.state.subject(self.name);
        let exists = self.name == GLOBAL || subject.config != Config::default();
        let mut response = json!(self.state.config(self.name));
        match self.request.method.as_str() {
            "GET" if exists || self.request.has("defaultToGlobal") => return Ok(response),
            "GET" => return Err(RegistryError::NoConfig),
            "DELETE" if exists => subject.config = Config::default(),
            "DELETE" => return Err(RegistryError::NoSubject(self.name.to_owned())),
            _ => {
                subject.config = self.read_config(subject.config)?;
                response = self.request.body.clone().into();
            }
        }
        self.check_writable()?;
        self.store(subject).map(|()| response)
    }

    fn read_config(&self, mut config: Config) -> Result<Config> {
        for (field, value) in &self.request.body {
            match field.as_str() {
                "compatibility" | "compatibilityLevel" => {
                    config.compatibility_level = Some(
                        in_uppercase(Some(value)).map_err(RegistryError::InvalidCompatibility)?,
                    );
                }
                "normalize" => config.normalize = value.as_bool(),
                // Other switches are accepted in the state that they always have.
                _ if *value == (field == "validateNewSchemas") => {}
                _ => return Err(RegistryError::Unsupported(field.clone())),
            }
        }
        Ok(config)
    }

    /// Reads, sets or deletes the mode.
    pub(super) fn mode(&mut self) -> Result<Value> {
        let subject = self.state.subject(self.name);
        let before = self.state.mode(self.name);
        let exists = self.name == GLOBAL || subject.mode.is_some();
        let mode = match self.request.method.as_str() {
            "GET" if exists || self.request.has("defaultToGlobal") => {
                return Ok(json!({ "mode": before }));
            }
            "GET" => return Err(RegistryError::NoMode),
            "DELETE" if exists => None,
            "DELETE" => return Err(RegistryError::NoSubject(self.name.to_owned())),
            _ => Some(
                in_uppercase(self.request.body.get("mode")).map_err(RegistryError::InvalidMode)?,
            ),
        };
        let has_schemas = self
            .state
            .all_versions(Visibility::Live)
            .any(|(name, _)| self.name == GLOBAL || name == self.name);
        if mode == Some(Mode::Import)
            && before != Mode::Import
            && has_schemas
            && !self.request.has("force")
        {
            return Err(RegistryError::NotPermitted(
                "there are schemas already, so IMPORT needs force=true",
            ));
        }
        self.store(Subject { mode, ..subject })?;
        Ok(json!({ "mode": mode.unwrap_or(before) }))
    }

    fn check_writable(&self) -> Result<()> {
        match self.state.mode(self.name) {
            Mode::Readonly | Mode::ReadonlyOverride => Err(RegistryError::NotPermitted(
                "the subject is in read-only mode",
            )),
            Mode::Readwrite | Mode::Import => Ok(()),
        }
    }

    fn store(&mut self, subject: Subject) -> Result<()> {
        if self.name.len() > MAX_NAME_BYTES
            || self.name.contains(char::is_control)
            || self.name.starts_with(":.")
        {
            return Err(RegistryError::InvalidSubject);
        }
        self.changes
            .push(Change::Subject(self.name.to_owned(), subject));
        Ok(())
    }
}
