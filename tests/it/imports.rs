//! The import rule: which module may import which.
//!
//! ```text
//! L4 cli  >  L3 scenarios  >  L2 supervisor | node  >  L1 ports, client  >  L0 model, protocol
//! ```
//! `platform` is below all layers.
//! A module may only import modules of lower layers. `supervisor` and `node` are on one layer: they
//! run as separate processes. `scenarios` must not import `node`. In `cli`, only `cli/commands/node.rs` may
//! import `node`. The rule applies to test code too. The check searches the source text for paths;
//! it does not resolve types.

use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules and their layers.
const MODULES: [(&str, i8); 9] = [
    ("platform", -1),
    ("model", 0),
    ("protocol", 0),
    ("ports", 1),
    ("client", 1),
    ("supervisor", 2),
    ("node", 2),
    ("scenarios", 3),
    ("cli", 4),
];

/// Within each of these folders, a module imports only those after it. Test code is exempt.
const ORDERS: [(&str, &str); 4] = [
    ("cli", "arguments commands context output"),
    (
        "scenarios",
        "bench catalog runner report application nemesis workload checker metrics machine error history",
    ),
    (
        "supervisor",
        "run handle control actor startup engine registry relay probe process state_dir api",
    ),
    (
        "node",
        "start shutdown requests search http broker transactions consumer_groups coordinator cluster \
         partition leadership metadata raft link storage retry report logging identity planted_bugs error",
    ),
];

/// The only file of `cli` that may import `node`.
const NODE_ENTRY: &str = "cli/commands/node.rs";

fn layer(module: &str) -> Option<i8> {
    let found = MODULES.iter().find(|(name, _)| *name == module);
    found.map(|(_, layer)| *layer)
}

/// The error message for a forbidden import. `None` if the import is allowed.
fn violation(file: &str, module: &str, imported: &str) -> Option<String> {
    let (from, to) = (layer(module)?, layer(imported)?);
    let lower = module == imported || to < from;
    let scenario_to_node = module == "scenarios" && imported == "node";
    let around_the_entry = module == "cli" && imported == "node" && file != NODE_ENTRY;
    (!lower || scenario_to_node || around_the_entry)
        .then(|| format!("src/{file}: `{module}` must not import `{imported}`"))
}

/// The top-level modules that a source text names: `crate::module`, `crate::{module, ...}` or
/// `chronik_dev::module`.
fn imports(source: &str) -> Vec<String> {
    names_after(&["crate::", "chronik_dev::"], source)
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
        .any(|name| ["mod", "tests", "fixture"].contains(name))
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
        &[&format!("crate::{folder}::"), &"super::".repeat(path.len())],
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
fn modules_import_lower_layers_only() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    sources(&root, &mut files);
    let mut violations = Vec::new();
    for path in &files {
        let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
        let own = file.split(['/', '.']).next().unwrap();
        let source = fs::read_to_string(path).unwrap();
        let found = imports(&source).into_iter();
        violations.extend(found.filter_map(|imported| violation(file, own, &imported)));
    }
    assert!(files.len() > MODULES.len(), "the sources were found");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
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
    assert_eq!(
        upward("link/rpc.rs", "use crate::node::{raft::Vote};"),
        ["raft"]
    );
    assert_eq!(upward("link/mod.rs", "use super::raft;"), ["raft"]);
    assert!(upward("link/rpc.rs", "use super::raft;").is_empty());
    assert!(upward("raft/mod.rs", "use super::link;").is_empty());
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
fn every_top_level_module_is_assigned_to_an_architecture_layer() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for entry in fs::read_dir(root).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(
            path.is_file() || layer(name).is_some(),
            "{name} has no layer"
        );
    }
}

#[test]
fn the_import_check_reports_imports_that_violate_the_layer_order() {
    let caught = |file: &str, source: &str| {
        let module = file.split('/').next().unwrap();
        let found = imports(source);
        found
            .iter()
            .filter_map(|imported| violation(file, module, imported))
            .count()
    };
    assert_eq!(caught("supervisor/run.rs", "use crate::node::run;"), 1);
    assert_eq!(
        caught(
            "node/mod.rs",
            "use crate::{model::NodeId, supervisor::Places};"
        ),
        1
    );
    assert_eq!(caught("scenarios/mod.rs", "crate::node::run(&spec)"), 1);
    assert_eq!(caught("cli/up.rs", "use crate::node;"), 1);
    assert_eq!(caught("cli/commands/node.rs", "use crate::node;"), 0);
    assert_eq!(
        caught(
            "model/mod.rs",
            "use crate::{\n    client::{admin, http},\n};"
        ),
        1
    );
    assert_eq!(caught("supervisor/run.rs", "// use crate::node::run;"), 0);
}
