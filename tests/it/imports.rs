//! Which crate may depend on which, and which module may import which within a crate.
//!
//! The check of modules searches the source text for paths; it does not resolve types.

use std::fs;
use std::path::{Path, PathBuf};

/// The crates with their layers. A crate depends only on lower layers, and only the binary on `node`, `search` and `browser`.
const LAYERS: [(&str, u8); 14] = [
    ("platform", 0),
    ("protocol", 0),
    ("model", 1),
    ("ports", 2),
    ("client", 2),
    ("registry", 3),
    ("node", 3),
    ("search", 4),
    ("browser", 4),
    ("supervisor", 4),
    ("report", 2),
    ("scenarios", 5),
    ("application", 5),
    ("project", 5),
];

/// Within each of these folders, a module imports only those after it. Test code is exempt.
const ORDERS: [(&str, &str); 4] = [
    ("cli", "arguments commands context output"),
    (
        "scenarios",
        "catalog runner report nemesis workload checker metrics error history",
    ),
    (
        "supervisor",
        "run handle control actor startup engine relay probe process state_dir wait api",
    ),
    (
        "node",
        "start shutdown requests http broker transactions consumer_groups coordinator cluster \
         logging partition leadership metadata raft link storage retry pacing report identity planted_bugs error",
    ),
];

fn layer(name: &str) -> u8 {
    LAYERS
        .iter()
        .find(|(known, _)| *known == name)
        .unwrap_or_else(|| panic!("add {name} to LAYERS"))
        .1
}

fn may_depend_on(name: &str, dependency: &str) -> bool {
    match (dependency, dependency.strip_prefix("chronik-")) {
        ("chronik-node" | "chronik-search" | "chronik-browser", _) => false,
        ("axum", _) => ["ports", "node", "search", "browser", "registry"].contains(&name),
        (_, Some(other)) => layer(other) < layer(name),
        (_, None) => true,
    }
}

/// The names that follow one of the prefixes at the beginning of a path.
fn names_after(prefixes: &[&str], source: &str) -> Vec<String> {
    let code: String = source
        .lines()
        .map(without_comment)
        .collect::<Vec<_>>()
        .join("\n");
    let mut modules = Vec::new();
    for root in prefixes {
        for (at, _) in code
            .match_indices(root)
            .filter(|(at, _)| !code[..*at].ends_with("::"))
        {
            let rest = &code[at + root.len()..];
            match rest.strip_prefix('{') {
                Some(group) => modules.extend(first_names(group)),
                None => modules.extend(word(rest)),
            }
        }
    }
    modules
}

/// Strings are not parsed: a `//` in a string hides the rest of its line.
fn without_comment(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

/// The first name of each item in `a::b, c::{d, e}, f}`.
fn first_names(group: &str) -> Vec<String> {
    let mut first_names = Vec::new();
    let mut depth = 0;
    let mut at_head = true;
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => at_head = true,
            c if at_head && !c.is_whitespace() => {
                first_names.extend(word(&group[at..]));
                at_head = false;
            }
            _ => {}
        }
    }
    first_names
}

fn word(text: &str) -> Option<String> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let word = &text[..end.unwrap_or(text.len())];
    (!word.is_empty()).then(|| word.to_owned())
}

/// The modules that a file imports against the order of its folder. `file` is relative to that folder.
fn upward_imports(folder: &str, order: &str, file: &str, source: &str) -> Vec<String> {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    let path: Vec<&str> = module.split('/').collect();
    if path
        .iter()
        .any(|name| ["lib", "mod", "tests", "fixture"].contains(name))
    {
        return Vec::new();
    }
    let order: Vec<&str> = order.split(' ').collect();
    let own = order
        .iter()
        .position(|name| *name == path[0])
        .unwrap_or_else(|| panic!("add {folder}/{} to ORDERS", path[0]));
    let code = source.split("mod tests {").next().unwrap();
    let mut found = names_after(
        &[
            "crate::",
            &format!("crate::{folder}::"),
            &"super::".repeat(path.len()),
        ],
        code,
    );
    found.retain(|name| order[..own].contains(&name.as_str()));
    found
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn crates_depend_on_lower_layers_only_and_cargo_test_covers_each() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let manifest = |folder: &Path| -> toml::Table {
        fs::read_to_string(folder.join("Cargo.toml"))
            .unwrap()
            .parse()
            .unwrap()
    };
    let workspace = manifest(root);
    let tested = workspace["workspace"]["default-members"]
        .as_array()
        .unwrap();
    for entry in fs::read_dir(root.join("src")).unwrap() {
        let folder = entry.unwrap().path();
        let name = folder.file_name().unwrap().to_str().unwrap();
        if !folder.join("lib.rs").exists() {
            continue;
        }
        assert!(tested.contains(&format!("src/{name}").into()), "{name}");
        for dependency in manifest(&folder)["dependencies"].as_table().unwrap().keys() {
            assert!(may_depend_on(name, dependency), "{name} uses {dependency}");
        }
    }
}

#[test]
fn only_the_node_command_of_the_command_line_imports_the_node() {
    let cli = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cli");
    let mut files = Vec::new();
    sources(&cli, &mut files);
    files.retain(|path| fs::read_to_string(path).unwrap().contains("chronik_node::"));
    assert_eq!(files, [cli.join("commands/node.rs")]);
}

#[test]
fn modules_within_a_folder_do_not_import_higher_layers() {
    for (folder, order) in ORDERS {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("src")
            .join(folder);
        let mut files = Vec::new();
        sources(&root, &mut files);
        for path in files {
            let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
            let upward = upward_imports(folder, order, file, &fs::read_to_string(&path).unwrap());
            assert!(upward.is_empty(), "src/{folder}/{file} imports {upward:?}");
        }
    }
}

#[test]
fn the_import_check_reports_a_submodule_that_imports_from_a_higher_layer() {
    let upward = |file, source| upward_imports("node", "raft link", file, source);
    assert_eq!(upward("link/rpc.rs", "use crate::{raft::Vote};"), ["raft"]);
    assert_eq!(upward("link/mod.rs", "use super::raft;"), ["raft"]);
    assert_eq!(upward("link/rpc.rs", "use super::raft;"), [] as [String; 0]);
    assert_eq!(upward("raft/mod.rs", "use super::link;"), [] as [String; 0]);
}

#[test]
fn only_the_platform_module_has_os_specific_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    sources(&root, &mut files);
    files.retain(|path| {
        let source = fs::read_to_string(path).unwrap();
        !path.starts_with(root.join("platform"))
            && !path.ends_with("tests.rs")
            && ["target_os", "\"/proc"]
                .iter()
                .any(|word| source.contains(word))
    });
    assert_eq!(files, [] as [PathBuf; 0]);
}

#[test]
fn the_check_of_crates_refuses_a_dependency_against_the_layers() {
    assert!(may_depend_on("scenarios", "chronik-supervisor"));
    assert!(!may_depend_on("scenarios", "chronik-node"));
    assert!(!may_depend_on("node", "chronik-registry"));
    assert!(!may_depend_on("search", "chronik-node"));
    assert!(!may_depend_on("application", "chronik-scenarios"));
    assert!(!may_depend_on("project", "chronik-application"));
    assert!(!may_depend_on("client", "axum"));
}
