//! The table `[security]` of a project file.

use std::path::PathBuf;

use chronik_client::tls::{read_authorities, read_identity};
use chronik_model::security::{Mechanism, Secret, SecurityOptions, TlsIdentity};
use serde::Deserialize;
use toml::Value;

use super::{ProjectFile, leaves, read_regular, text_of};
use crate::Mistake;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(super) struct SecurityKeys {
    sasl: Option<Vec<Mechanism>>,
    /// Untyped, because the error about a wrong type would quote a password.
    users: Option<Value>,
    tls: bool,
    client_certificates: bool,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    authority: Option<PathBuf>,
}

/// A line of the file for an error message, unless it may have a password.
pub(super) fn shown_line(text: &str, index: usize) -> &str {
    let line = text.lines().nth(index).unwrap_or_default();
    let table = text
        .lines()
        .take(index + 1)
        .filter(|line| line.trim_start().starts_with('['))
        .last()
        .unwrap_or_default();
    let is_secret = [table, line].concat().contains("security") || line.contains("password");
    if is_secret {
        "(not shown, because it may have a password)"
    } else {
        line
    }
}

impl ProjectFile {
    pub(super) fn security(&self, keys: &SecurityKeys) -> Result<SecurityOptions, Mistake> {
        let users = self.users(keys)?;
        let server = self.server_identity(keys)?;
        let authorities = self.read_pem("authority", keys.authority.as_ref())?;
        if let Some(text) = &authorities {
            read_authorities(text)
                .map_err(|error| self.mistake(&["security", "authority"], error))?;
        }
        let default_mechanisms = if users.is_empty() {
            Vec::new()
        } else {
            Mechanism::ALL.into()
        };
        let options = SecurityOptions {
            mechanisms: keys.sasl.clone().unwrap_or(default_mechanisms),
            users,
            tls: keys.tls || keys.client_certificates || authorities.is_some(),
            client_certificates: keys.client_certificates,
            server,
            authorities: authorities.unwrap_or_default(),
        };
        Ok(if options.is_plaintext() {
            SecurityOptions::default()
        } else {
            options
        })
    }

    fn users(&self, keys: &SecurityKeys) -> Result<Vec<(String, Secret)>, Mistake> {
        let Some(users) = &keys.users else {
            return Ok(Vec::new());
        };
        let mistake = || {
            self.mistake(
                &["security", "users"],
                r#"expected NAME = "PASSWORD", both not empty and without control characters"#,
            )
        };
        let is_valid = |text: &String| !text.is_empty() && !text.contains(char::is_control);
        let user = |(parts, password): (Vec<&str>, &Value)| {
            Some(parts.join("."))
                .filter(is_valid)
                .zip(text_of(password).filter(is_valid).map(Secret))
        };
        users
            .as_table()
            .and_then(|table| leaves(table).into_iter().map(user).collect())
            .ok_or_else(mistake)
    }

    fn server_identity(&self, keys: &SecurityKeys) -> Result<Option<TlsIdentity>, Mistake> {
        let place = ["security", "certificate"];
        match (
            self.read_pem("certificate", keys.certificate.as_ref())?,
            self.read_pem("key", keys.key.as_ref())?,
        ) {
            (None, None) => Ok(None),
            (Some(chain), Some(key)) if keys.authority.is_some() => {
                let identity = TlsIdentity {
                    chain,
                    key: Secret(key),
                };
                read_identity(&identity).map_err(|error| self.mistake(&place, error))?;
                Ok(Some(identity))
            }
            _ => Err(self.mistake(
                &place,
                "your own certificate needs all of certificate, key and authority",
            )),
        }
    }

    fn read_pem(&self, key: &str, path: Option<&PathBuf>) -> Result<Option<String>, Mistake> {
        path.map(|path| self.read_text(&["security", key], path))
            .transpose()
    }

    /// Reads the file that `key` names.
    pub(super) fn read_text(
        &self,
        key: &[&str],
        path: &std::path::Path,
    ) -> Result<String, Mistake> {
        let path = self.records_file(key, path)?;
        read_regular(&path)
            .and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other))
            .map_err(|error| self.mistake(key, format!("cannot read {}: {error}", path.display())))
    }
}
