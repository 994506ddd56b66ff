//! Checks that every document, rule and section that the sources cite exists in the repository.

use std::fs;
use std::path::Path;

use crate::source::files;
use crate::{assert_none, root};

const PROTOCOL: &str = "wire/PROTOCOL.md";
const KRAFT: &str = "broker/KRAFT.md";
/// Phrases that cite documents outside the repository.
const OUTSIDE: [&str; 5] = ["style §", "architecture §", "first architecture", "shared/", " K: "];

/// The words of a text, without comment marks and punctuation. Paths stay whole.
fn words(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c));
    words.map(|word| word.trim_end_matches(['.', '/'])).filter(|word| !word.is_empty()).collect()
}

/// The labels of a list like "14, 15 and 17-20" at the start of `words`.
fn labels<'a>(words: &[&'a str], is_label: fn(&[u8]) -> bool) -> Vec<&'a str> {
    let parts = words.iter().flat_map(|word| word.split('-'));
    let parts = parts.filter(|word| !matches!(*word, "and" | "to"));
    parts.take_while(|word| is_label(word.as_bytes())).collect()
}

/// The citations in `text` that do not resolve. `path` is the file that `text` comes from.
fn unresolved(path: &Path, text: &str) -> Vec<String> {
    let has =
        |sheet, label: String| fs::read_to_string(root().join(sheet)).unwrap().contains(&label);
    let comments = text.lines().map(str::trim).filter(|line| line.starts_with(['/', '#']));
    let comments = comments.collect::<Vec<_>>().join(" ");
    let mut found: Vec<String> =
        OUTSIDE.into_iter().filter(|mark| comments.contains(mark)).map(String::from).collect();
    for document in words(&comments).into_iter().filter(|word| word.ends_with(".md")) {
        let mut folders = path.ancestors().take_while(|folder| folder.starts_with(root()));
        if !folders.any(|folder| folder.join(document).exists()) {
            found.push(document.into());
        }
    }
    // An assignment, such as that of a field named `rules` in Protobuf, cites nothing.
    let prose = text.replace(" = ", " is ");
    let words = words(&prose);
    for (index, word) in words.iter().enumerate() {
        let rest = &words[index + 1..];
        if matches!(*word, "rule" | "rules" | "Rule" | "Rules") {
            let mut rules = labels(rest, |word| matches!(word, [b'1'..=b'9', ..]));
            rules.truncate(if word.ends_with('s') { usize::MAX } else { 1 });
            rules.retain(|n| !text.contains(PROTOCOL) || !has(PROTOCOL, format!("\n| {n} | ")));
            found.extend(rules.iter().map(|rule| format!("rule {rule}")));
        } else if *word == KRAFT {
            let mut sections = labels(rest, |word| matches!(word, [b'A'..=b'Z', b'0'..=b'9', ..]));
            sections.retain(|section| !has(KRAFT, format!("# {section}. ")));
            found.extend(sections.into_iter().map(String::from));
        }
    }
    found
}

#[test]
fn citations_resolve() {
    let mut offenders = Vec::new();
    for path in [files(&root(), "rs"), files(&root(), "toml")].concat() {
        // This file has bad citations as test cases.
        if !path.ends_with(file!()) {
            let found = unresolved(&path, &fs::read_to_string(&path).unwrap());
            offenders.extend(found.iter().map(|what| format!("{}: {what}", path.display())));
        }
    }
    let what = format!("citations that lead nowhere (a file that cites a rule names {PROTOCOL})");
    assert_none(&what, &offenders);
}

#[test]
fn unknown_documents_rules_and_sections_are_found() {
    let found = |text| unresolved(&root().join("wire/src/lib.rs"), text);
    assert_eq!(found("// See `notes.md` and README.md."), ["notes.md"]);
    assert_eq!(found("// As rule 5 says."), ["rule 5"]);
    assert_eq!(found("// Rules 49b and\n// 79 of `wire/PROTOCOL.md`."), ["rule 79"]);
    assert_eq!(found("// (`broker/KRAFT.md` A5, A9)"), ["A9"]);
    assert_eq!(found("# (style §2)"), ["style §"]);
}
