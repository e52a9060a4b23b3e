//! The relative links in the Markdown pages lead to files and headings that exist.

use std::path::{Path, PathBuf};

use regex::Regex;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const DIRECTORIES: [&str; 5] = ["", "docs", "docs/design", "examples", "libraries"];

fn pages() -> Vec<PathBuf> {
    DIRECTORIES
        .iter()
        .flat_map(|directory| Path::new(ROOT).join(directory).read_dir().unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// The text of a page without its fenced blocks, in which neither links nor headings count.
fn prose(page: &Path) -> String {
    let blocks = Regex::new(r"(?ms)^````.*?^````|^ *```.*?^ *```").unwrap();
    let text = std::fs::read_to_string(page).unwrap();
    blocks.replace_all(&text, "").into_owned()
}

/// The targets of the links and images that stay in the repository.
fn links(page: &Path) -> Vec<String> {
    let link = Regex::new(r"`[^`\n]*`|\]\(([^):\s]+)\)").unwrap();
    link.captures_iter(&prose(page))
        .filter_map(|found| Some(found.get(1)?.as_str().to_owned()))
        .collect()
}

/// The anchors that GitHub and mdBook give to the headings.
fn anchors(page: &Path) -> Vec<String> {
    let punctuation = Regex::new(r"[^\w -]").unwrap();
    prose(page)
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| line.trim_start_matches('#').trim().to_lowercase())
        .map(|title| punctuation.replace_all(&title, "").replace(' ', "-"))
        .collect()
}

fn is_broken(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        _ => page.with_file_name(path),
    };
    // The site has no page for a directory.
    !target.is_file() || !(anchor.is_empty() || anchors(&target).contains(&anchor.to_owned()))
}

#[test]
fn no_page_has_a_broken_link() {
    let mut broken = Vec::new();
    for page in pages() {
        for link in links(&page) {
            if is_broken(&page, &link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The site has only the pages of that table.
#[test]
fn the_table_of_contents_lists_every_page() {
    let contents = Path::new(ROOT).join("docs/README.md");
    let listed: Vec<_> = links(&contents)
        .iter()
        .map(|link| contents.with_file_name(link).canonicalize().unwrap())
        .collect();
    let start_pages = [Path::new(ROOT).join("README.md"), contents];
    let mut missing = pages();
    missing.retain(|page| {
        !start_pages.contains(page) && !listed.contains(&page.canonicalize().unwrap())
    });
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn a_link_to_a_missing_file_or_heading_is_broken() {
    let readme = Path::new(ROOT).join("README.md");
    assert!(!is_broken(&readme, "docs/concepts.md#stored-cluster"));
    assert!(is_broken(&readme, "docs/concepts.md#no-such-term"));
    assert!(is_broken(&readme, "docs/no-such-page.md"));
}
