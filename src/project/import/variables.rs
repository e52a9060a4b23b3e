//! The variables of a compose file: those of the environment, and then those of `.env`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;
use serde_saphyr::PropertySyntax;

use super::{VariableLookup, read_text};

/// Captures the name, and the operator if there is one. `$$` is a dollar sign.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$\$|\$\{?(\w+)(?::?([-+?]))?").expect("the expression is valid")
});

pub(super) type Variables = BTreeMap<String, String>;

#[derive(Clone)]
pub(super) struct ComposeVariables {
    lookup: VariableLookup,
    from_files: Variables,
}

impl ComposeVariables {
    pub(super) fn new(lookup: VariableLookup) -> Self {
        Self {
            lookup,
            from_files: Variables::new(),
        }
    }

    /// Adds the variables of an env file that are not set yet. The file may be missing.
    pub(super) fn with_file(mut self, path: &Path) -> Self {
        for (name, value) in self.parse_env_file(&read_text(path).unwrap_or_default()) {
            self.from_files.entry(name).or_insert(value);
        }
        self
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        (self.lookup)(name).or_else(|| self.from_files.get(name).cloned())
    }

    /// The variables in `text` that have neither a value nor a default.
    pub(super) fn unset_in(&self, text: &str) -> BTreeSet<String> {
        REFERENCE
            .captures_iter(text)
            .filter(|found| found.get(2).is_none_or(|operator| operator.as_str() == "?"))
            .filter_map(|found| Some(found.get(1)?.as_str().to_owned()))
            .filter(|name| self.get(name).is_none())
            .collect()
    }

    /// Parses YAML, and replaces its variables. Unlike in Compose, a required variable may be unset, because it is often
    /// the password of another service; its reference then stays.
    pub(super) fn parse_yaml(&self, text: &str) -> Result<Value, Box<serde_saphyr::Error>> {
        let values = REFERENCE.captures_iter(text).filter_map(|found| {
            let name = found.get(1)?.as_str();
            let reference = found[0].ends_with('?').then(|| format!("${name}"));
            Some((
                name.to_owned(),
                self.get(name)
                    .filter(|value| reference.is_none() || !value.is_empty())
                    .or(reference)?,
            ))
        });
        let options = serde_saphyr::options! {
            property_syntax: PropertySyntax::DockerCompose,
            strict_booleans: true,
            // Many services may share one anchor. The limit of nodes still bounds the memory.
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        };
        Ok(serde_saphyr::from_str_with_options(
            text,
            options.with_properties(values.collect()),
        )?)
    }

    pub(super) fn parse_env_file(&self, text: &str) -> Variables {
        let mut scope = self.clone();
        let mut defined = Variables::new();
        for line in text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with('#'))
        {
            if let Some((name, value)) = line.trim_start_matches("export ").split_once(['=', ':']) {
                let value = scope.env_value(value.trim());
                scope
                    .from_files
                    .insert(name.trim().to_owned(), value.clone());
                defined.insert(name.trim().to_owned(), value);
            }
        }
        defined
    }

    fn env_value(&self, text: &str) -> String {
        if let Some(quoted) = text.strip_prefix('\'') {
            return quoted.split('\'').next().unwrap_or_default().to_owned();
        }
        let scalar = if text.starts_with('"') {
            text.to_owned()
        } else {
            Value::from(text.split(" #").next().map(str::trim)).to_string()
        };
        match self.parse_yaml(&scalar) {
            Ok(Value::String(value)) => value,
            _ => text.to_owned(),
        }
    }
}

/// Splits `NAME=VALUE`.
pub(super) fn assignment(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    Some((
        name.trim().to_owned(),
        value.trim().trim_matches(['"', '\'']).to_owned(),
    ))
}
