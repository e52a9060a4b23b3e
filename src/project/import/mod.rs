//! Turns a compose file or a server.properties into the content of a project file.

mod compose;
mod security;
mod setup;

use std::ffi::OsStr;
use std::path::Path;

pub use self::setup::ImportedSetup;

/// Returns the value of an environment variable that a compose file names.
pub type VariableLookup = fn(&str) -> Option<String>;

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Yaml(#[from] Box<serde_saphyr::Error>),
    #[error(transparent)]
    Properties(#[from] java_properties::PropertiesError),
    #[error("it describes no Kafka broker")]
    NoBroker,
}

/// Imports `content`, which was read from `path`. The files that a compose file names are read relative to that path.
pub fn import(
    path: &Path,
    content: &[u8],
    lookup: VariableLookup,
) -> Result<ImportedSetup, ImportError> {
    let text = String::from_utf8_lossy(content);
    let extension = path.extension().and_then(OsStr::to_str);
    let is_yaml = matches!(extension, Some("yml" | "yaml" | "json"));
    let setup = if is_yaml || text.lines().any(|line| line.starts_with("services:")) {
        compose::import(path, &text, lookup)?
    } else {
        let properties = java_properties::read(content)?;
        ImportedSetup::of_properties(&properties.into_iter().collect())
    };
    if setup.nodes == 0 {
        return Err(ImportError::NoBroker);
    }
    Ok(setup)
}
