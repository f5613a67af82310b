//! Links between pages of the manual, and references to pages in the code, must resolve.

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The files below a folder that have this extension.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|its| its == extension) {
            found.push(path);
        }
    }
    found
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The URL fragment that links to this heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

fn has_heading(page: &Path, wanted: &str) -> bool {
    read(page).lines().any(|line| line.starts_with('#') && anchor(line.trim_start_matches('#')) == wanted)
}

#[test]
fn every_link_has_its_file_and_heading() {
    let mut pages = files(&root().join("docs"), "md");
    let others = [
        "README",
        "CHANGELOG",
        "CONTRIBUTING",
        "SECURITY",
        "benches/README",
        "cross/README",
        "packaging/README",
        "tests/README",
    ];
    pages.extend(others.map(|name| root().join(format!("{name}.md"))));
    let mut broken = Vec::new();
    for page in &pages {
        let text = read(page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains(':')) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !target.exists() || !(heading.is_empty() || has_heading(&target, heading)) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_that_the_code_names_exists() {
    let mut named = 0;
    for source in files(&root().join("src"), "rs") {
        let text = read(&source);
        for (at, _) in text.match_indices("docs/") {
            let path = text[at..].split(|c: char| !c.is_alphanumeric() && !"/-.".contains(c)).next();
            let Some((page, _)) = path.and_then(|path| path.split_once(".md")) else { continue };
            assert!(root().join(format!("{page}.md")).exists(), "{}: {page}.md", source.display());
            named += 1;
        }
    }
    assert!(named > 0);
}
