//! Checks the repository's conventions that the compiler does not enforce.
//!
//! Each check lists all its violations.
#![allow(clippy::string_slice, reason = "a panic fails only the test")]

mod citations;
mod imports;
mod links;
mod rules;
mod source;
mod structure;
mod tokens;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use source::{Source, blanked};

const LINE_CHARACTERS_MAX: usize = 100;
const CRATES: [&str; 6] = ["wire", "storage", "shard", "broker", "loadgen", "perf"];
/// The modules that may contain `unsafe`, including their submodules.
const UNSAFE_DRAWER: [&str; 3] = ["shard/src/uring", "shard/src/lane", "shard/src/buf"];
/// Markers of unfinished work. They are split up so that this file passes its own check.
const UNFINISHED: [&str; 3] = [concat!("FIX", "ME"), concat!("TO", "DO"), concat!("XX", "X")];
const UNFINISHED_MACROS: [&str; 3] = ["todo!", "dbg!", "unimplemented!"];

fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("the broker lies in the repository").to_path_buf()
}

fn sources() -> Vec<Source> {
    let all = Source::all(&root(), &CRATES);
    assert!(all.len() > 20, "the sources were found");
    all
}

fn assert_none(what: &str, offenders: &[String]) {
    assert!(offenders.is_empty(), "{what}:\n  {}\n", offenders.join("\n  "));
}

fn is_in_drawer(path: &str) -> bool {
    let is_in = |module: &str| {
        path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
    };
    UNSAFE_DRAWER.iter().any(|module| is_in(module))
}

#[test]
fn unsafe_has_one_drawer() {
    let mut offenders = Vec::new();
    for source in sources() {
        let is_test = source.path.contains("/tests/");
        if !is_in_drawer(&source.path) {
            let lines = source.words("unsafe").map(|at| source.line_of(at));
            offenders.extend(lines.map(|line| format!("{}:{line}: unsafe", source.path)));
        }
        let parts: Vec<&str> = source.path.split('/').collect();
        // The library `shard` may use `unsafe`. Its programs are separate crates and may not.
        let is_crate_root = match parts[..] {
            [.., name, "src", "lib.rs" | "main.rs"] => name != "shard" && name != "fuzz",
            [_, "src", "bin", _] | [_, "src", "bin", _, "main.rs"] => true,
            _ => false,
        };
        if is_crate_root && !is_test && !source.code.contains("#![forbid(unsafe_code)]") {
            offenders.push(format!("{}: does not forbid unsafe code", source.path));
        }
    }
    assert_none("unsafe outside shard's uring, lane and buf", &offenders);
}

#[test]
fn lines_are_short() {
    let mut offenders = Vec::new();
    for source in sources() {
        for (index, line) in source.text.lines().enumerate() {
            let length = line.chars().count();
            if length > LINE_CHARACTERS_MAX {
                offenders.push(format!("{}:{}: {length} characters", source.path, index + 1));
            }
        }
    }
    assert_none("too long", &offenders);
}

#[test]
fn nothing_is_left_unfinished() {
    let mut offenders = Vec::new();
    for source in sources() {
        for (index, line) in source.text.lines().enumerate() {
            let mut words = line.split(|c: char| !c.is_alphanumeric());
            if words.any(|word| UNFINISHED.contains(&word)) {
                offenders.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
            }
        }
        for name in UNFINISHED_MACROS {
            let lines = source.code.match_indices(name).map(|(at, _)| source.line_of(at));
            offenders.extend(lines.map(|line| format!("{}:{line}: {name}", source.path)));
        }
    }
    assert_none("unfinished", &offenders);
}

/// `.ci/weekly planted` runs the tests that the patches name.
#[test]
fn every_planted_bug_applies_and_names_a_test() {
    let mut offenders = Vec::new();
    for entry in std::fs::read_dir(root().join("broker/tests/planted")).unwrap() {
        let patch = entry.unwrap().path();
        let mut git = std::process::Command::new("git");
        git.current_dir(root()).args(["apply", "--check"]).arg(&patch);
        let applies = git.status().expect("git is installed").success();
        if !applies || !std::fs::read_to_string(&patch).unwrap().contains("\nTest: -p ") {
            offenders.push(patch.display().to_string());
        }
    }
    assert_none("patches that do not apply or name no test", &offenders);
}

/// A file that no `mod` declaration names is never compiled.
#[test]
fn no_file_is_dead() {
    let sources = sources();
    let mut modules = BTreeSet::new();
    for source in &sources {
        let name = source.path.split('/').next().unwrap_or_default();
        let declared =
            source.code.lines().filter_map(|it| it.strip_suffix(';')?.split_once("mod "));
        modules.extend(declared.map(|(_, module)| (name, module)));
    }
    let mut offenders = Vec::new();
    for source in &sources {
        let parts: Vec<&str> = source.path.split('/').collect();
        let (Some(crate_name), Some(file)) = (parts.first(), parts.last()) else { continue };
        // Crate roots need no `mod` declaration, including those of nested projects.
        let is_root = matches!(*file, "lib.rs" | "main.rs" | "build.rs")
            || matches!(parts[..], [_, "tests" | "benches" | "examples", _] | [_, "src", "bin", _])
            || matches!(parts[..], [_, "fuzz", "fuzz_targets", _]);
        if is_root {
            continue;
        }
        let module = match *file {
            "mod.rs" => parts[parts.len() - 2],
            other => other.trim_end_matches(".rs"),
        };
        if !modules.contains(&(*crate_name, module)) {
            offenders.push(source.path.clone());
        }
    }
    assert_none("files that no module names", &offenders);
}

#[test]
fn literals_and_comments_are_no_code() {
    for (text, code) in [
        ("a // b\nc", "a     \nc"),
        ("a /* b /* c */ d */ e", "a                   e"),
        (r#"a "b\" {" c"#, "a         c"),
        ("a r#\"b \" c\"# d", "a            d"),
        ("f('{', '\\'', 'x') <'a>", "f(   ,     ,    ) <'a>"),
        ("b'\"' x", "b    x"),
    ] {
        assert_eq!(blanked(text), code);
    }
}
