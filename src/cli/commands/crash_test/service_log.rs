//! The file that has the output of all instances of the service.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::cli::commands::verdict::{PAGE, set_aside};

const NAME: &str = "service.log";
/// A report has this much of the end of the service's output.
const OUTPUT_BYTES: u64 = 64 << 10;

pub(super) struct ServiceLog {
    pub path: PathBuf,
    pub file: File,
}

impl ServiceLog {
    /// Keeps the previous log, which belongs to a report that may stay. Fails if `directory` cannot be written.
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(NAME);
        fs::create_dir_all(directory)?;
        let modified = |name| {
            directory
                .join(name)
                .metadata()
                .and_then(|file| file.modified())
                .ok()
        };
        if modified(PAGE).is_some()
            && modified(NAME) > modified(PAGE)
            && path.with_added_extension("old").exists()
        {
            // It is from a failed start, and the log of the report is set aside already.
            fs::remove_file(&path)?;
        }
        set_aside(&path)?;
        let file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(&path)?;
        Ok(Self { path, file })
    }

    /// The last lines, without colors.
    pub(super) fn tail(&self) -> io::Result<Vec<String>> {
        let mut file = &self.file;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(
            file.metadata()?.len().saturating_sub(OUTPUT_BYTES),
        ))?;
        file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(console::strip_ansi_codes(&text)
            .lines()
            .map(str::to_owned)
            .collect())
    }
}
