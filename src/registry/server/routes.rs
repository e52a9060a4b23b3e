//! Maps each path of the REST API to its response. No I/O.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::state::{Change, GLOBAL, RegistryState, Version, Visibility};
use super::subjects::SubjectRequest;
use super::{ApiRequest, RegistryError, Result};
use crate::schema::{Format, Reference};

/// Returns the body of the response, where a string stands for plain text. It may only be sent after `changes` are
/// stored. Fails with the error for the client.
pub(super) fn handle(
    state: &RegistryState,
    request: &ApiRequest,
    changes: &mut Vec<Change>,
) -> Result<Value> {
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
    let mut subject = SubjectRequest {
        state,
        request,
        name: path.get(1).copied().unwrap_or(GLOBAL),
        changes,
    };
    match (request.method.as_str(), &path[..]) {
        ("GET" | "PUT" | "DELETE", ["config"] | ["config", _]) => subject.config(),
        ("GET" | "PUT" | "DELETE", ["mode"] | ["mode", _]) => subject.mode(),
        ("GET", _) => ReadRequest { state, request }.get(&path),
        ("POST", ["subjects", name]) => {
            ReadRequest { state, request }.version(name, subject.look_up()?)
        }
        ("POST", ["subjects", _, "versions"]) => subject.register(),
        ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) => {
            SubjectRequest { name, ..subject }
                .test_compatibility(&compared_versions(state, name, rest)?)
        }
        ("DELETE", ["subjects", _]) => subject.delete_subject(),
        ("DELETE", ["subjects", _, "versions", number]) => {
            subject.delete_version(version_number(number)?)
        }
        // For `reset`. The ids stay valid, because running serializers have cached them.
        ("POST", ["_chronik", "subjects", "reset"]) => {
            changes.extend(
                state
                    .subjects
                    .keys()
                    .map(|name| Change::Subject(name.clone(), state.after_reset(name))),
            );
            Ok(json!({}))
        }
        _ => Err(RegistryError::NoRoute),
    }
}

fn version_number(text: &str) -> Result<i32> {
    match text {
        "latest" | "-1" => Ok(Reference::LATEST),
        _ => text
            .parse()
            .ok()
            .filter(|number| *number > 0)
            .ok_or(RegistryError::InvalidVersion),
    }
}

/// Any schema is compatible with the latest version of a subject that has none.
fn compared_versions(state: &RegistryState, subject: &str, path: &[&str]) -> Result<Vec<Version>> {
    let Some(number) = path.first().copied().map(version_number).transpose()? else {
        return Ok(state
            .versions(subject, Visibility::Live)
            .unwrap_or_default());
    };
    match state.version(subject, number, Visibility::Live) {
        Err(_) if number != Reference::LATEST => Err(RegistryError::NoVersion(number)),
        found => Ok(Vec::from_iter(found)),
    }
}

struct ReadRequest<'a> {
    state: &'a RegistryState,
    request: &'a ApiRequest,
}

impl ReadRequest<'_> {
    fn get(&self, path: &[&str]) -> Result<Value> {
        let Self { state, request } = self;
        let prefix = request.parameter("subjectPrefix").trim_start_matches(":*:");
        let listed = state
            .all_versions(request.visibility())
            .filter(|(name, _)| name.starts_with(prefix));
        Ok(match path {
            [] => json!({}),
            ["contexts"] => json!(["."]),
            ["schemas"] => {
                let is_shown = |(name, version): &(&str, Version)| {
                    !request.has("latestOnly")
                        || state
                            .version(name, Reference::LATEST, request.visibility())
                            .is_ok_and(|latest| latest == *version)
                };
                request.page(
                    listed
                        .filter(is_shown)
                        .map(|(name, version)| self.version(name, version))
                        .collect::<Result<Vec<_>>>()?,
                )
            }
            ["schemas", "types"] => json!([Format::Json, Format::Protobuf, Format::Avro]),
            ["schemas", "ids", id, rest @ ..] => {
                self.get_by_id(id.parse().map_err(|_| RegistryError::NoRoute)?, rest)?
            }
            ["subjects"] => request.page(listed.map(|(name, _)| name).collect::<BTreeSet<_>>()),
            ["subjects", name, "versions"] => request.page(
                state
                    .versions(name, request.visibility())?
                    .iter()
                    .map(|version| version.number),
            ),
            ["subjects", name, "versions", number, rest @ ..] => self.get_by_version(
                name,
                state.version(name, version_number(number)?, request.visibility())?,
                rest,
            )?,
            _ => return Err(RegistryError::NoRoute),
        })
    }

    fn get_by_id(&self, id: i32, path: &[&str]) -> Result<Value> {
        let mut schema = self.schema(id)?;
        let uses = self
            .state
            .all_versions(self.request.visibility())
            .filter(|(_, version)| version.id == id);
        Ok(match path {
            [] => schema,
            ["schema"] => schema["schema"].take(),
            ["subjects"] => self
                .request
                .page(uses.map(|(name, _)| name).collect::<BTreeSet<_>>()),
            ["versions"] => self.request.page(
                uses.map(|(name, version)| json!({ "subject": name, "version": version.number })),
            ),
            ["_bundle"] => json!(self.state.bundle(&self.state.schema(id)?.source)?),
            _ => return Err(RegistryError::NoRoute),
        })
    }

    fn get_by_version(&self, subject: &str, version: Version, path: &[&str]) -> Result<Value> {
        match path {
            [] => self.version(subject, version),
            ["schema"] => self.get_by_id(version.id, path),
            ["referencedby"] => Ok(self.request.page(self.state.referrers(
                subject,
                version.number,
                Visibility::Live,
            ))),
            _ => Err(RegistryError::NoRoute),
        }
    }

    /// Avro is the default, and clients from before the other formats reject the field for the type.
    fn schema(&self, id: i32) -> Result<Value> {
        let source = &self.state.schema(id)?.source;
        let mut response = json!({ "schema": source.schema });
        if source.schema_type != Format::Avro {
            response["schemaType"] = json!(source.schema_type);
        }
        if !source.references.is_empty() {
            response["references"] = source
                .references
                .iter()
                .map(|stored| {
                    json!(Reference {
                        id: None,
                        ..stored.clone()
                    })
                })
                .collect();
        }
        if self.request.parameter("format") == "serialized"
            && let Some(descriptor) = self.state.parse(id)?.serialized()
        {
            response["schema"] = descriptor.into();
        }
        Ok(response)
    }

    fn version(&self, subject: &str, version: Version) -> Result<Value> {
        let mut response = self.schema(version.id)?;
        response["subject"] = subject.into();
        response["version"] = version.number.into();
        response["id"] = version.id.into();
        Ok(response)
    }
}
