//! Consistency checks of the repository: every cited rule exists in `docs/internals/rules.md`,
//! every rule has a test, paused tests are seeded, log lines have an event, and the modules in
//! `docs/internals/architecture.md` exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Directories of build output and downloads.
const NOT_OURS: [&str; 6] = ["target", "node_modules", "out", ".git", ".venv", ".aws-sam"];

/// The relative path and contents of every text file in the repository.
fn texts() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let (mut texts, mut folders) = (Vec::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            // The tool has a module named `target`.
            let is_source = path.starts_with(root.join("src"));
            if !is_source && NOT_OURS.iter().any(|name| path.ends_with(name)) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(text) = std::fs::read_to_string(&path) {
                texts.push((path.strip_prefix(root).unwrap().to_owned(), text));
            }
        }
    }
    texts
}

fn page<'a>(texts: &'a [(PathBuf, String)], name: &str) -> &'a str {
    &texts.iter().find(|(path, _)| path == Path::new(name)).unwrap().1
}

/// Each rule's name and text.
fn rules(texts: &[(PathBuf, String)]) -> Vec<(&str, &str)> {
    let sections = page(texts, "docs/internals/rules.md").split("\n### ").skip(1);
    sections.map(|section| section.split_once('\n').unwrap()).collect()
}

/// The name after each `§`.
fn cited(text: &str) -> impl Iterator<Item = &str> {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '-' || c == '.';
    let names = text.split('§').skip(1);
    let names = names.map(move |text| text.split(|c| !is_in_name(c)).next().unwrap());
    names.map(|name| name.trim_end_matches('.')).filter(|name| !name.is_empty())
}

/// The part of a file that contains tests.
fn tests<'a>(path: &Path, text: &'a str) -> &'a str {
    if path.extension().is_none_or(|kind| kind != "rs") {
        ""
    } else if path.starts_with("tests") {
        text
    } else if !path.starts_with("src") {
        ""
    } else if path.ends_with("tests.rs") || path.iter().any(|folder| folder == "tests") {
        text
    } else {
        text.split_once("#[cfg(test)]\nmod tests {").map_or("", |(_, tests)| tests)
    }
}

#[test]
fn every_citation_has_its_rule() {
    let texts = texts();
    let known: BTreeSet<_> = rules(&texts).into_iter().map(|(name, _)| name).collect();
    let unknown: Vec<_> = texts
        .iter()
        .flat_map(|(path, text)| cited(text).map(move |name| (path, name)))
        .filter(|(_, name)| !known.contains(name))
        .collect();
    assert!(unknown.is_empty(), "cited, and not in docs/internals/rules.md: {unknown:#?}");
}

#[test]
fn every_rule_has_a_reason_a_source_and_a_test() {
    let texts = texts();
    let tested: BTreeSet<_> =
        texts.iter().flat_map(|(path, text)| cited(tests(path, text))).collect();
    let mut names = BTreeSet::new();
    for (name, text) in rules(&texts) {
        assert!(names.insert(name), "{name} is defined twice");
        let has_both = text.contains("*Why:*") && text.contains("*Source:*");
        assert!(has_both, "{name} has no reason, or no source");
    }
    let untested: Vec<_> = names.difference(&tested).collect();
    assert!(untested.is_empty(), "no test cites these rules: {untested:#?}");
}

#[test]
fn every_test_on_a_paused_clock_is_seeded() {
    let unseeded = [concat!("start_paused", " = true"), concat!("time::", "pause(")];
    for (path, text) in texts() {
        let is_rust = path.extension().is_some_and(|extension| extension == "rs");
        if is_rust && !path.starts_with("testkit/seeded") {
            let is_unseeded = unseeded.iter().any(|way| text.contains(way));
            assert!(!is_unseeded, "{}: use #[seeded::test]", path.display());
        }
    }
}

/// Operators search for a line by its `event`, whatever its wording.
#[test]
fn every_log_line_has_an_event() {
    let mut lines = 0;
    for (path, text) in texts().iter().filter(|(path, _)| path.starts_with("src")) {
        let code = &text[..text.len() - tests(path, text).len()];
        for level in ["tracing::info!(", "tracing::warn!(", "tracing::error!("] {
            for call in code.split(level).skip(1).filter_map(|rest| rest.split(");").next()) {
                assert!(call.contains("event = "), "{}: {level}{call})", path.display());
                lines += 1;
            }
        }
    }
    assert!(lines > 30, "{lines}");
}

/// The page draws them as a tree, with a slash after each folder.
#[test]
fn documented_modules_exist() {
    let texts = texts();
    let map = page(&texts, "docs/internals/architecture.md");
    let tree = map.split("```").find(|block| block.contains("entry points ")).unwrap();
    let words = tree.split([' ', ',', ';', '\n']);
    let modules: Vec<_> = words.filter(|it| it.ends_with('/') || it.ends_with(".rs")).collect();
    assert!(modules.len() > 20, "{modules:?}");
    for module in modules {
        let file = Path::new(module).join(if module.ends_with('/') { "mod.rs" } else { "" });
        let is_there =
            texts.iter().any(|(path, _)| path.starts_with("src") && path.ends_with(&file));
        assert!(is_there, "docs/internals/architecture.md names {module}, which is not in src");
    }
}
