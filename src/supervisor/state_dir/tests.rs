use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use chronik_model::{ClusterId, NodePorts, PortPlan, Settings};

use super::claim::is_locked;
use super::user_dirs::UserDirs;
use super::*;
use crate::api::{ClusterName, DataLocation};

fn user_dirs(root: &Path) -> UserDirs {
    UserDirs {
        data_home: root.join("data"),
        runtime: Some(root.to_owned()),
        temp: root.to_owned(),
    }
}

fn name() -> ClusterName {
    "dev".parse().unwrap()
}

fn spec(ephemeral: bool) -> ClusterSpec {
    ClusterSpec {
        name: "dev".into(),
        id: ClusterId::random(),
        secret: "s".into(),
        listeners: std::collections::BTreeMap::new(),
        security: chronik_model::security::Security::default(),
        ports: PortPlan {
            bootstrap: 1,
            page: 4,
            nodes: vec![NodePorts {
                kafka: 1,
                raft: 2,
                metrics: Some(3),
                search: None,
                ..NodePorts::default()
            }],
        },
        has_search: false,
        settings: Settings::default(),
        direct: false,
        client_links: None,
        containers: Vec::new(),
        engine: chronik_model::Engine::Own,
        ephemeral,
    }
}

fn taken(claim: ClaimResult) -> ClaimedDir {
    match claim {
        ClaimResult::Taken(claimed) => claimed,
        ClaimResult::Busy(dir) => panic!("{} is busy", dir.path().display()),
    }
}

#[test]
fn a_cluster_directory_cannot_be_locked_again_until_its_lock_is_released() {
    let root = tempfile::tempdir().unwrap();
    let user_dirs = user_dirs(root.path());
    let first = taken(claim(&user_dirs, &name(), &DataLocation::Default).unwrap());
    assert!(first.dir().has_marker_file());
    let second = claim(&user_dirs, &name(), &DataLocation::Default).unwrap();
    assert!(matches!(second, ClaimResult::Busy(dir) if dir == *first.dir()));
    drop(first);
    taken(claim(&user_dirs, &name(), &DataLocation::Default).unwrap());
}

#[test]
fn a_directory_can_be_locked_while_another_thread_polls_the_lock_state() {
    let root = tempfile::tempdir().unwrap();
    let user_dirs = user_dirs(root.path());
    let claimed = taken(claim(&user_dirs, &name(), &DataLocation::Default).unwrap());
    let path = claimed.dir().path().to_owned();
    drop(claimed);
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(Relaxed) {
                is_locked(&path);
            }
        });
        let busy = (0..2_000)
            .map(|_| claim(&user_dirs, &name(), &DataLocation::Default))
            .filter(|claim| matches!(claim, Ok(ClaimResult::Busy(_))))
            .count();
        ended.store(true, Relaxed);
        assert_eq!(busy, 0);
    });
}

#[test]
fn an_unrecoverable_cluster_config_file_is_renamed_with_the_suffix_bad() {
    let root = tempfile::tempdir().unwrap();
    let claimed = taken(claim(&user_dirs(root.path()), &name(), &DataLocation::Default).unwrap());
    let dir = claimed.dir();
    assert!(dir.load_spec().unwrap().is_none());
    let spec = spec(false);
    dir.save_spec(&spec).unwrap();
    assert_eq!(dir.load_spec().unwrap(), Some(spec));
    let mut text = std::fs::read_to_string(dir.spec_file()).unwrap();
    text.truncate(40);
    std::fs::write(dir.spec_file(), &text).unwrap();
    assert!(dir.load_spec().unwrap().is_some(), "from its copy");
    std::fs::write(dir.spec_copy(), &text).unwrap();
    let looked = dir.load_spec();
    assert!(matches!(looked, Err(DirectoryError::Damaged { .. })));
    assert!(
        dir.spec_file().exists(),
        "only the holder of the lock sets aside"
    );
    let error = dir.load_or_set_aside().unwrap_err();
    let DirectoryError::SetAside { aside, .. } = error else {
        panic!("{error}")
    };
    assert!(aside.ends_with("cluster.json.bad") && aside.exists());
}

#[test]
fn the_supervisor_rejects_a_directory_that_has_node_data_but_no_cluster_spec() {
    let root = tempfile::tempdir().unwrap();
    let user_dirs = user_dirs(root.path());
    let claimed = taken(claim(&user_dirs, &name(), &DataLocation::Default).unwrap());
    std::fs::create_dir(claimed.dir().node(NodeId(1))).unwrap();
    drop(claimed);
    let refused = claim(&user_dirs, &name(), &DataLocation::Default);
    assert!(matches!(refused, Err(DirectoryError::Headless(_))));
}

#[test]
fn a_directory_with_unrelated_files_is_rejected_as_a_cluster_directory() {
    let root = tempfile::tempdir().unwrap();
    let foreign = root.path().join("foreign");
    std::fs::create_dir(&foreign).unwrap();
    std::fs::write(foreign.join("thesis.txt"), "years").unwrap();
    let home = DataLocation::Chosen(foreign.clone());
    let refused = claim(&user_dirs(root.path()), &name(), &home);
    assert!(matches!(refused, Err(DirectoryError::NotOurs(_))));
    assert!(foreign.join("thesis.txt").exists());
    assert!(find(&user_dirs(root.path()), &name()).is_none());
}

#[test]
fn a_cluster_name_cannot_use_a_second_data_directory_until_the_first_is_wiped() {
    let root = tempfile::tempdir().unwrap();
    let user_dirs = user_dirs(root.path());
    let chosen = DataLocation::Chosen(root.path().join("here"));
    let claimed = taken(claim(&user_dirs, &name(), &chosen).unwrap());
    assert_eq!(find(&user_dirs, &name()).as_ref(), Some(claimed.dir()));
    user_dirs.open_supervisor_log(&name()).unwrap();
    let other = DataLocation::Chosen(root.path().join("there"));
    let refused = claim(&user_dirs, &name(), &other);
    assert!(matches!(refused, Err(DirectoryError::Elsewhere(_))));
    claimed.wipe().unwrap();
    assert!(!root.path().join("here").exists());
    assert!(!user_dirs.supervisor_log(&name()).exists());
    taken(claim(&user_dirs, &name(), &other).unwrap());
}

#[test]
fn a_wipe_removes_the_traffic_that_no_client_has_read_but_no_file_of_the_user() {
    for (file, stays) in [("traffic-0000beef", false), ("traffic-notes", true)] {
        let root = tempfile::tempdir().unwrap();
        let here = root.path().join("here");
        let chosen = DataLocation::Chosen(here.clone());
        let claimed = taken(claim(&user_dirs(root.path()), &name(), &chosen).unwrap());
        std::fs::write(here.join(file), "").unwrap();
        claimed.wipe().unwrap();
        assert_eq!(here.exists(), stays, "{file}");
    }
}

#[test]
fn cleanup_removes_the_directory_of_an_abandoned_ephemeral_cluster() {
    let root = tempfile::tempdir().unwrap();
    let user_dirs = user_dirs(root.path());
    let claimed = taken(claim(&user_dirs, &name(), &DataLocation::Ephemeral).unwrap());
    claimed.dir().save_spec(&spec(true)).unwrap();
    let path = claimed.dir().path().to_owned();
    assert!(
        remove_abandoned(&user_dirs).unwrap().is_empty(),
        "its supervisor lives"
    );
    drop(claimed);
    assert_eq!(remove_abandoned(&user_dirs).unwrap(), [name()]);
    assert!(!path.exists());
    assert!(list(&user_dirs).unwrap().is_empty());
}

#[test]
fn the_cluster_directory_and_spec_are_accessible_only_to_their_owner() {
    use std::os::unix::fs::PermissionsExt;
    let root = tempfile::tempdir().unwrap();
    let claimed = taken(claim(&user_dirs(root.path()), &name(), &DataLocation::Default).unwrap());
    claimed.dir().save_spec(&spec(false)).unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(claimed.dir().path()), 0o700);
    assert_eq!(mode(&claimed.dir().spec_file()), 0o600);
}

#[test]
fn wiping_a_cluster_does_not_delete_a_newer_cluster_with_the_same_name() {
    for home in [DataLocation::Default, DataLocation::Ephemeral] {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs(root.path());
        let old = taken(claim(&user_dirs, &name(), &home).unwrap());
        std::fs::remove_dir_all(user_dirs.clusters_dir()).unwrap();
        let _new = taken(claim(&user_dirs, &name(), &home).unwrap());
        old.wipe().unwrap();
        assert!(find(&user_dirs, &name()).is_some_and(|dir| dir.has_marker_file()));
    }
}
