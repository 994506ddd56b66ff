//! The shape of the code: import cycles are small, and no type collects the state of a whole
//! program.

use std::collections::BTreeSet;

use crate::imports::{Graph, cycles, graph};
use crate::source::Source;
use crate::tokens::{bracketed, elements, production_tokens};
use crate::{assert_none, sources};

const CYCLE_FILES_MAX: usize = 5;
const FIELDS_MAX: usize = 20;

#[test]
fn import_cycles_are_small() {
    let sources = sources();
    let crates = sources.iter().filter_map(|it| it.path.strip_suffix("/src/lib.rs"));
    let found = crates.flat_map(|name| {
        let mut graph = graph(&sources, &format!("{name}/src/"));
        if name == "shard" {
            // `shard::sim` is test code: only tests turn its feature on. It runs whole shards, and
            // a shard calls it in place of the kernel, so it forms a cycle with most of the crate.
            remove_folder(&mut graph, "sim/");
        }
        large_cycles(&graph)
    });
    assert_none(
        "import cycles (move what the files share into a file below them)",
        &Vec::from_iter(found),
    );
}

#[test]
fn only_plain_data_has_many_fields() {
    assert_none("types to split into parts that own their fields", &large_types(&sources()));
}

/// Removes the files in `folder`, and every dependency on them.
fn remove_folder(graph: &mut Graph<'_>, folder: &str) {
    graph.retain(|file, targets| {
        targets.retain(|target, _| !target.starts_with(folder));
        !file.starts_with(folder)
    });
}

/// Each cycle of more than [`CYCLE_FILES_MAX`] files, with the imports that tie it together.
fn large_cycles(graph: &Graph<'_>) -> Vec<String> {
    let describe = |files: &Vec<&str>| {
        let mut lines = vec![format!("{} files:", files.len())];
        for file in files {
            let within = graph[file].iter().filter(|(target, _)| files.contains(target));
            lines.extend(within.map(|(target, names)| arrow(file, target, names)));
        }
        lines.join("\n    ")
    };
    cycles(graph).iter().filter(|files| files.len() > CYCLE_FILES_MAX).map(describe).collect()
}

fn arrow(file: &str, target: &str, names: &BTreeSet<&str>) -> String {
    format!("{file} → {target}: {}", Vec::from_iter(names.iter().copied()).join(", "))
}

/// Structs with more than [`FIELDS_MAX`] fields that are not plain data.
///
/// Plain data is a record of values, such as settings or a report. It hides nothing (every field
/// is `pub`), owns no resource (it derives `Clone`), and does not change itself (no method in its
/// crate takes `&mut self`).
fn large_types(sources: &[Source]) -> Vec<String> {
    let files: Vec<_> = sources.iter().map(|s| (&s.path, production_tokens(&s.code))).collect();
    let mut offenders = Vec::new();
    for (path, tokens) in &files {
        for at in (0..tokens.len()).filter(|at| tokens[*at] == "struct") {
            let name = tokens[at + 1];
            let fields = elements(head_and_body(&tokens[at..]).1);
            if fields.len() <= FIELDS_MAX {
                continue;
            }
            let attributes = tokens[..at].rsplit(|token| matches!(*token, ";" | "}")).next();
            let mut same_crate =
                files.iter().filter(|(other, _)| other.split('/').next() == path.split('/').next());
            let reason = if !fields.iter().all(|field| field.contains(&"pub")) {
                "some are private"
            } else if !attributes.unwrap_or_default().contains(&"Clone") {
                "it is not Clone"
            } else if same_crate.any(|(_, tokens)| has_mutating_method(tokens, name)) {
                "a method changes it"
            } else {
                continue;
            };
            offenders.push(format!("{path}: {name} has {} fields, and {reason}", fields.len()));
        }
    }
    offenders
}

fn has_mutating_method(tokens: &[&str], name: &str) -> bool {
    (0..tokens.len()).filter(|at| tokens[*at] == "impl").any(|at| {
        let (head, body) = head_and_body(&tokens[at..]);
        let is_receiver = |three: &[&str]| matches!(three, ["mut", "self", "," | ")"]);
        head.contains(&name) && body.windows(3).any(is_receiver)
    })
}

/// An item's tokens before its braces, and those inside them (none if it ends in `;`).
fn head_and_body<'t, 'a>(item: &'t [&'a str]) -> (&'t [&'a str], &'t [&'a str]) {
    match item.iter().position(|token| matches!(*token, "{" | ";")) {
        Some(at) if item[at] == "{" => (&item[..at], bracketed(&item[at..]).0),
        _ => (&[], &[]),
    }
}

#[test]
fn a_cycle_is_reported_from_six_files_on() {
    // Eight files, each of which imports the next; the last imports an earlier one.
    let cycle_of = |length: usize| {
        let root: String = (0..8).map(|index| format!("mod m{index};")).collect();
        let mut sources = vec![Source::new("lib.rs", &root)];
        for index in 0..8 {
            let next = if index == 7 { 8 - length } else { index + 1 };
            let code = format!("use crate::m{next}::T{next}; pub struct T{index};");
            sources.push(Source::new(&format!("m{index}.rs"), &code));
        }
        large_cycles(&graph(&sources, "")).concat()
    };
    assert_eq!(cycle_of(5), "");
    assert!(cycle_of(6).starts_with("6 files:\n    m2.rs → m3.rs: T3\n"));
}

#[test]
fn a_large_type_is_reported_unless_it_is_plain_data() {
    let twenty: String =
        (0..20).map(|n| format!("pub f{n}: Map<fn() -> u8, [u8; 1 << 2]>,")).collect();
    let clone = "#[derive(Clone)]";
    let getter = "fn f(&self) {}";
    let setter = "fn f(&mut self) {}";
    for (case, derive, extra_field, method, reason) in [
        ("at the limit", "", "", setter, None),
        ("a field only for tests", "", "#[cfg(test)] x: u8", setter, None),
        ("plain data", clone, "pub x: u8", getter, None),
        ("hidden state", clone, "x: u8", getter, Some("some are private")),
        ("an owner of resources", "", "pub x: File", getter, Some("it is not Clone")),
        ("changed in another file", clone, "pub x: u8", setter, Some("a method changes it")),
    ] {
        let sources = [
            Source::new("c/a.rs", &format!("{derive} struct Big<T> {{ {twenty} {extra_field} }}")),
            Source::new("c/b.rs", &format!("impl<T> Big<T> {{ {method} }}")),
        ];
        let expected = reason.map(|reason| format!("c/a.rs: Big has 21 fields, and {reason}"));
        assert_eq!(large_types(&sources), Vec::from_iter(expected), "{case}");
    }
}
