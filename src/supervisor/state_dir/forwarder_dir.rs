//! The directory `.chronik` of a project, which the forwarders in its compose network have mounted.
//!
//! ```text
//! forward.sh   the program of a forwarder
//! route        written by the supervisor: its address, and the ports that the forwarders open
//! keys/KEY     an empty file of each running forwarder
//! ```
//!
//! A forwarder sends its key with each connection, and the supervisor looks for that file. So it serves only containers
//! that have mounted this very directory, even if `route` is out of date, or was copied to another project.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use chronik_model::{Forwarder, host_for_containers};

const SCRIPT: &str = include_str!("forward.sh");
const GITIGNORE: &str = "/keys/\n/route\n*.new\n";

#[derive(Debug, Clone)]
pub struct ForwarderDir(PathBuf);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ForwarderLockError {
    #[error("another cluster of the project is running")]
    Held,
    #[error("{} cannot be written: {source}", path.display())]
    Unusable { path: PathBuf, source: io::Error },
}

impl ForwarderDir {
    /// The name of the directory, which is beside chronik.toml.
    pub const NAME: &str = ".chronik";

    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Creates the directory with the files that belong into version control, unless they are up to date. Fails if one
    /// cannot be written.
    pub fn install(&self) -> io::Result<()> {
        match fs::create_dir(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        for (name, text) in [("forward.sh", SCRIPT), (".gitignore", GITIGNORE)] {
            if !fs::read(self.0.join(name)).is_ok_and(|old| old == text.as_bytes()) {
                self.replace(name, text)?;
            }
        }
        // A container would create this directory as root, and the user could then not delete the keys.
        fs::create_dir_all(self.0.join("keys"))
    }

    /// Installs the files. No other cluster can use the directory until the returned file is closed.
    pub(crate) fn lock(&self) -> Result<File, ForwarderLockError> {
        let unusable = |source| ForwarderLockError::Unusable {
            path: self.0.clone(),
            source,
        };
        self.install().map_err(unusable)?;
        let directory = File::open(&self.0).map_err(unusable)?;
        match directory.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(ForwarderLockError::Held),
            Err(TryLockError::Error(source)) => return Err(unusable(source)),
        }
        // This also shows that the route can be written.
        self.replace("route", "").map_err(unusable)?;
        Ok(directory)
    }

    /// Tells the forwarders to open `ports`, and where to pass their connections. Fails if the file cannot be written.
    pub(crate) fn write_route(&self, forwarder: &Forwarder, ports: &[u16]) -> io::Result<()> {
        let host = host_for_containers(*forwarder.gateway.ip());
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        let route = format!("{host} {} {}\n", forwarder.gateway.port(), ports.join(" "));
        self.replace("route", &route)
    }

    /// Whether a forwarder has put this key into the directory.
    pub(crate) async fn has_key(&self, key: &str) -> bool {
        let is_name = !key.is_empty()
            && key
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let path = self.0.join("keys").join(key);
        is_name
            && tokio::task::spawn_blocking(move || path.exists())
                .await
                .unwrap_or(false)
    }

    /// A running forwarder sees either the old file or the new one.
    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        let new = self
            .0
            .join(format!("{name}.{:08x}.new", rand::random::<u32>()));
        let replaced = File::create_new(&new)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .and_then(|()| fs::rename(&new, self.0.join(name)));
        replaced.inspect_err(|_| drop(fs::remove_file(&new)))
    }
}
