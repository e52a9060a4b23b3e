//! `metrics --export DIR`: writes the Prometheus and Grafana configuration of a cluster.
//!
//! ```text
//! DIR/prometheus.yml              the cluster's targets
//! DIR/grafana/chronik-dev.json    a dashboard to import
//! DIR/.chronik-dev-export.json    checksums of the other files, as they were written
//! DIR/README.md                   instructions
//! ```
//! A file is overwritten only if it is exactly as an earlier export wrote it, so no foreign or
//! edited file is lost. All files are checked before the first one is written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chronik_model::{NodeId, NodePorts};
use serde_json::json;

use super::dashboard;
use crate::cli::output::advice::command;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};

const MANIFEST: &str = ".chronik-dev-export.json";

/// The checksum of each exported file as chronik-dev wrote it, by file name. The next export uses
/// the checksums to recognize files that the user edited.
type Manifest = BTreeMap<String, u32>;

/// Writes a Prometheus config that scrapes `nodes`, a Grafana dashboard and a README to `directory`. Fails on an I/O
/// error, or if it would overwrite a file that the user created or edited.
pub(super) fn run(directory: &Path, cluster: &str, nodes: &[(NodeId, NodePorts)]) -> CommandResult {
    let files = files(cluster, nodes);
    let manifest = read_manifest(directory)?;
    for (name, text) in &files {
        refuse_foreign(&directory.join(name), text, manifest.get(*name))?;
    }
    let sums: Manifest = files
        .iter()
        .map(|(name, text)| ((*name).to_owned(), crc32c::crc32c(text.as_bytes())))
        .collect();
    // The manifest is written first. If the export is interrupted, the next export may refuse to
    // overwrite a file that chronik-dev wrote, but it never overwrites a file of the user.
    write(&directory.join(MANIFEST), &format!("{:#}\n", json!(sums)))?;
    for (name, text) in &files {
        write(&directory.join(name), text)?;
    }
    let written: Vec<PathBuf> = files.iter().map(|(name, _)| directory.join(name)).collect();
    let lines: Vec<String> = written
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    let targets: Vec<String> = nodes.iter().map(|(_, ports)| target(*ports)).collect();
    let data = json!({ "directory": directory, "files": written, "targets": targets });
    Ok(Outcome::new(data).with_text(lines.join("\n")))
}

fn files(cluster: &str, nodes: &[(NodeId, NodePorts)]) -> [(&'static str, String); 3] {
    let dashboard = format!("{:#}\n", dashboard::dashboard());
    [
        ("prometheus.yml", prometheus(cluster, nodes)),
        ("grafana/chronik-dev.json", dashboard),
        ("README.md", readme(cluster, nodes)),
    ]
}

fn readme(cluster: &str, nodes: &[(NodeId, NodePorts)]) -> String {
    let (_, first) = nodes.first().expect("a cluster has nodes");
    include_str!("export.md")
        .replace("{metrics}", &command(cluster, "metrics"))
        .replace("{target}", &target(*first))
}

/// The text of `prometheus.yml`. Cluster names contain no characters that need escaping.
fn prometheus(cluster: &str, nodes: &[(NodeId, NodePorts)]) -> String {
    let target = |(node, ports): &(NodeId, NodePorts)| {
        let target = target(*ports);
        format!(
            "      - targets: [\"{target}\"]\n        labels: {{ cluster: \"{cluster}\", node: \"{node}\" }}\n"
        )
    };
    let targets: Vec<String> = nodes.iter().map(target).collect();
    let targets = targets.concat();
    format!(
        "\
# Prometheus for the cluster {cluster} of chronik-dev; see README.md.
global:
  scrape_interval: 1s
  scrape_timeout: 1s
scrape_configs:
  - job_name: chronik-dev
    static_configs:
{targets}"
    )
}

fn target(ports: NodePorts) -> String {
    format!(
        "127.0.0.1:{}",
        ports.metrics.expect("our own node has this port")
    )
}

/// Reads the manifest. A damaged manifest counts as empty, so the export fails instead of
/// overwriting a file with another text.
fn read_manifest(directory: &Path) -> Result<Manifest, Failure> {
    match read(&directory.join(MANIFEST))? {
        Some(text) => Ok(serde_json::from_slice(&text).unwrap_or_default()),
        None => Ok(Manifest::new()),
    }
}

fn refuse_foreign(path: &Path, text: &str, ours: Option<&u32>) -> Result<(), Failure> {
    let Some(there) = read(path)? else {
        return Ok(());
    };
    if there == text.as_bytes() || ours == Some(&crc32c::crc32c(&there)) {
        return Ok(());
    }
    let message = format!("{} already exists", path.display());
    Err(
        Failure::new(Exit::Precondition, FailureCode::FileExists, message)
            .fact("chronik-dev did not write it, or it was changed since; nothing was written")
            .hint("move it away, or choose another directory"),
    )
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(refused("read", path, &error)),
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, text))
        .map_err(|error| refused("write", path, &error))
}

fn refused(doing: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::system(format_args!("cannot {doing} {}", path.display()), error)
        .hint("choose a directory that you can write to")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(base: u16) -> Vec<(NodeId, NodePorts)> {
        let ports = |node: u16| NodePorts {
            kafka: base + 100 * node,
            raft: base + 1,
            metrics: Some(base + 2 + 100 * node),
            search: None,
            ..NodePorts::default()
        };
        vec![(NodeId(1), ports(0)), (NodeId(3), ports(2))]
    }

    fn export(directory: &Path, base: u16) -> Result<(), Failure> {
        run(directory, "dev", &nodes(base)).map(drop)
    }

    #[test]
    fn the_scrape_targets_are_the_nodes_of_the_cluster() {
        insta::assert_snapshot!(prometheus("dev", &nodes(9092)));
    }

    #[test]
    fn the_exported_readme_contains_the_cluster_name_and_metrics_url() {
        let text = readme("blue", &nodes(9192));
        assert!(
            text.contains("chronik-dev metrics --cluster blue"),
            "{text}"
        );
        assert!(text.contains("http://127.0.0.1:9194/metrics"), "{text}");
        assert!(!text.contains(['{', '}']), "{text}");
    }

    #[test]
    fn a_metrics_export_overwrites_the_unedited_files_of_an_earlier_export() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("made/on/the/way");
        export(&directory, 9092).unwrap();
        export(&directory, 9192).unwrap();
        let text = fs::read_to_string(directory.join("prometheus.yml")).unwrap();
        assert!(text.contains("127.0.0.1:9194"), "{text}");
        let dashboard = fs::read(directory.join("grafana/chronik-dev.json")).unwrap();
        serde_json::from_slice::<serde_json::Value>(&dashboard).unwrap();
    }

    #[test]
    fn the_metrics_export_does_not_overwrite_files_that_the_user_created_or_edited() {
        for name in ["prometheus.yml", "grafana/chronik-dev.json", "README.md"] {
            let home = tempfile::tempdir().unwrap();
            let path = home.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "mine").unwrap();
            let failure = export(home.path(), 9092).unwrap_err();
            assert_eq!(failure.code, FailureCode::FileExists);
            assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
            let written = fs::read_dir(home.path()).unwrap().count();
            assert_eq!(written, 1, "nothing was written beside {name}");
            fs::remove_file(&path).unwrap();
            export(home.path(), 9092).unwrap();
            fs::write(&path, "changed").unwrap();
            assert!(export(home.path(), 9192).is_err(), "{name} was changed");
        }
    }

    #[test]
    fn a_metrics_export_refuses_to_overwrite_files_if_its_list_of_exported_files_is_corrupt() {
        let home = tempfile::tempdir().unwrap();
        export(home.path(), 9092).unwrap();
        fs::write(home.path().join(MANIFEST), "{").unwrap();
        assert!(export(home.path(), 9192).is_err());
        export(home.path(), 9092).unwrap();
    }

    #[test]
    fn the_metrics_export_fails_if_its_output_directory_cannot_be_created() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("file");
        fs::write(&file, "").unwrap();
        let failure = export(&file, 9092).unwrap_err();
        assert_eq!(failure.exit, Exit::Precondition);
        assert!(failure.message.contains("cannot"), "{}", failure.message);
    }
}
