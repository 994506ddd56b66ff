//! The shape of the code: import cycles are small, and the modules of `node` are layers.

use std::collections::BTreeSet;

use crate::imports::{Graph, cycles, graph};
use crate::source::Source;
use crate::{assert_none, sources};

const CYCLE_FILES_MAX: usize = 5;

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
fn no_import_within_node_points_upward() {
    let sources = sources();
    let root = sources.iter().find(|source| source.path == "broker/node/src/lib.rs").unwrap();
    let rows = root.text.lines().filter_map(|line| line.strip_prefix("//! | `"));
    let layers: Vec<&str> = rows.filter_map(|row| row.split('`').next()).collect();
    let offenders = upward_imports(&graph(&sources, "broker/node/src/"), &layers);
    assert_none("imports against the order of the table in lib.rs", &offenders);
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

/// The imports from a module of `layers` to an earlier one, and the files that are in no layer.
fn upward_imports(graph: &Graph<'_>, layers: &[&str]) -> Vec<String> {
    let depth = |file: &str| layers.iter().position(|layer| file.split('/').next() == Some(layer));
    let mut offenders = Vec::new();
    for (file, targets) in graph {
        if depth(file).is_none() && *file != "lib.rs" {
            offenders.push(format!("{file} is in no layer"));
        }
        let upward = targets.iter().filter(|(target, _)| depth(target) < depth(file));
        offenders.extend(upward.map(|(target, names)| arrow(file, target, names)));
    }
    offenders
}

#[test]
fn an_upward_import_is_reported() {
    let sources = [
        Source::new("lib.rs", "mod high; mod low;"),
        Source::new("high/mod.rs", "use crate::low::Low;"),
        Source::new("low/mod.rs", "pub struct Low;"),
    ];
    let graph = graph(&sources, "");
    assert!(upward_imports(&graph, &["high", "low"]).is_empty());
    assert_eq!(upward_imports(&graph, &["low", "high"]), ["high/mod.rs → low/mod.rs: Low"]);
    assert_eq!(upward_imports(&graph, &["low"]), ["high/mod.rs is in no layer"]);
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
