//! The key `schema_registry` and the tables `[schemas.SUBJECT]` of a project file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chronik_ports::RegistryPort;
use chronik_registry::client::{Encoder, SubjectSchema};
use chronik_registry::schema::{Bundle, Compatibility, Format, Reference, SchemaSource};
use chronik_supervisor::Features;
use serde::Deserialize;
use toml::Value;

use super::{FileKeys, ProjectFile, Seed};
use crate::{Mistake, ProjectSchema};

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table such as [schemas.orders-value]"
)]
pub(super) struct SchemaKeys {
    file: PathBuf,
    compatibility: Option<Compatibility>,
    /// The subject for each name that the schema imports.
    #[serde(default)]
    references: BTreeMap<String, String>,
}

impl ProjectFile {
    pub(super) fn features(&self, keys: &FileKeys) -> Result<Features, Mistake> {
        let registry = match &keys.schema_registry {
            None if keys.schemas.is_empty() => None,
            None | Some(Value::Boolean(true)) => Some(RegistryPort::Planned),
            Some(Value::Boolean(false)) => Some(RegistryPort::Off),
            Some(Value::Integer(port @ 1..=0xffff)) => Some(RegistryPort::Fixed(*port as u16)),
            Some(_) => {
                return Err(self.mistake(&["schema_registry"], "expected true, false or a port"));
            }
        };
        Ok(Features {
            security: Some(self.security(keys)?),
            registry,
            is_from_project_file: true,
        })
    }

    /// Each schema comes after those that it refers to.
    pub(super) fn schemas(
        &self,
        tables: &BTreeMap<String, SchemaKeys>,
    ) -> Result<Vec<ProjectSchema>, Mistake> {
        let mut waiting = Vec::from_iter(tables);
        let mut schemas = Vec::<ProjectSchema>::new();
        while let Some((first, _)) = waiting.first() {
            let is_ready = |keys: &SchemaKeys| {
                keys.references
                    .values()
                    .all(|subject| find(&schemas, subject).is_some())
            };
            let next = waiting
                .iter()
                .position(|(_, keys)| is_ready(keys))
                .ok_or_else(|| {
                    self.mistake(
                        &["schemas", first, "references"],
                        "expected subjects of this file, without a cycle",
                    )
                })?;
            let (subject, keys) = waiting.remove(next);
            schemas.push(ProjectSchema {
                subject: subject.clone(),
                source: self.source(subject, keys)?,
                compatibility: keys.compatibility,
            });
            self.parse_schema(subject.clone(), &schemas)?;
        }
        Ok(schemas)
    }

    fn source(&self, subject: &str, keys: &SchemaKeys) -> Result<SchemaSource, Mistake> {
        let place = ["schemas", subject, "file"];
        let schema_type = match keys
            .file
            .extension()
            .and_then(|extension| extension.to_str())
        {
            Some("avsc") => Format::Avro,
            Some("proto") => Format::Protobuf,
            Some("json") => Format::Json,
            _ => {
                return Err(self.mistake(
                    &place,
                    "expected a name that ends with .avsc, .proto or .json",
                ));
            }
        };
        let references = keys
            .references
            .clone()
            .into_iter()
            .map(|(name, subject)| Reference {
                name,
                subject,
                version: Reference::LATEST,
                id: None,
            });
        Ok(SchemaSource {
            schema_type,
            schema: self.read_text(&place, &keys.file)?,
            references: references.collect(),
        })
    }

    /// `None` if the file lacks the subject. The id is not known before the schema is registered.
    fn parse_schema(
        &self,
        subject: String,
        schemas: &[ProjectSchema],
    ) -> Result<Option<SubjectSchema>, Mistake> {
        let Some(source) = find(schemas, &subject) else {
            return Ok(None);
        };
        let schema = Bundle::collect(source, &|reference| find(schemas, &reference.subject))
            .and_then(|bundle| bundle.parse())
            .map_err(|error| self.mistake(&["schemas", &subject, "file"], error))?;
        Ok(Some(SubjectSchema {
            subject,
            id: 0,
            schema,
        }))
    }

    /// Fails if a record of the seed does not fit the topic's schemas.
    pub(super) fn check_seed(
        &self,
        seed: &Seed,
        topic: &str,
        schemas: &[ProjectSchema],
    ) -> Result<(), Mistake> {
        let encoder = Encoder {
            key: self.parse_schema(format!("{topic}-key"), schemas)?,
            value: self.parse_schema(format!("{topic}-value"), schemas)?,
        };
        if encoder.key.is_none() && encoder.value.is_none() {
            return Ok(());
        }
        seed.records(&encoder).map(drop)
    }
}

fn find<'a>(schemas: &'a [ProjectSchema], subject: &str) -> Option<&'a SchemaSource> {
    schemas
        .iter()
        .find(|schema| schema.subject == subject)
        .map(|schema| &schema.source)
}
