//! Checks that relative links in Markdown files point to existing files and headings.

use std::fs;
use std::path::Path;

use crate::source::files;
use crate::{assert_none, root};

/// The targets of inline links and images, outside code, that are not URLs.
fn relative_links(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2).flat_map(|part| part.split('`').step_by(2));
    let links = prose.flat_map(|part| part.split("](").skip(1));
    let targets = links.filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor_of(heading: &str) -> String {
    let dashed = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    dashed.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

fn resolves(document: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { document.into() } else { document.with_file_name(file) };
    if anchor.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    text.lines().any(|line| line.starts_with('#') && anchor_of(line) == anchor)
}

#[test]
fn no_link_is_dead() {
    let documents = files(&root(), "md");
    assert!(documents.contains(&root().join("README.md")), "the documents were found");
    let mut offenders = Vec::new();
    for document in documents {
        let text = fs::read_to_string(&document).unwrap();
        let dead = relative_links(&text).into_iter().filter(|link| !resolves(&document, link));
        offenders.extend(dead.map(|link| format!("{}: {link}", document.display())));
    }
    assert_none("dead links", &offenders);
}

#[test]
fn code_and_urls_are_not_relative_links() {
    let text = "[`a`](a) `[b](b)`\n```\n[c](c)\n```\n![d](d.svg) [e](https://e)";
    assert_eq!(relative_links(text), ["a", "d.svg"]);
}

#[test]
fn a_missing_file_or_heading_is_a_dead_link() {
    let readme = root().join("README.md");
    assert!(resolves(&readme, "perf/README.md#benchmarks"));
    assert!(!resolves(&readme, "perf/README.md#no-such-heading"));
    assert!(!resolves(&readme, "perf/no-such-file"));
}
