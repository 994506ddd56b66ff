//! Checks that each protocol rule in `wire/PROTOCOL.md` has a test, unless this release cannot meet
//! the rule. A test refers to a rule by its name, `fn rule_NN…`, in any crate except `perf`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Rules that no test can meet yet, and why.
const NOT_YET: &[(std::ops::RangeInclusive<u32>, &str)] = &[
    (53..=54, "`cargo acceptance cluster clients` reads from a follower; no log has an old format"),
    (72..=72, "cooperative rebalancing is the clients' own: their matrix has it"),
];
const LAST: u32 = 78;

fn rust_files(folder: &Path, out: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(folder).expect("a folder of this repository");
    for entry in entries.map(|entry| entry.expect("an entry").path()) {
        if entry.is_dir() && !entry.ends_with("target") && !entry.ends_with("cache") {
            rust_files(&entry, out);
        } else if entry.extension().is_some_and(|extension| extension == "rs") {
            out.push(entry);
        }
    }
}

/// The rule numbers in the function names in `text`: `rule_9_…`, `rule_49b_…`, `rules_25_and_27_…`,
/// `rules_25_to_27_…`.
fn named(text: &str) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    let names = text.split("fn rule").skip(1).filter_map(|rest| rest.split('(').next());
    for name in names {
        let mut from = None;
        let mut last = None;
        for word in name.split('_').skip(1) {
            match word.trim_end_matches('b').parse::<u32>() {
                Ok(rule) => {
                    found.extend(from.take().unwrap_or(rule)..=rule);
                    last = Some(rule);
                }
                Err(_) if word == "to" => from = last,
                Err(_) if word == "and" => {}
                Err(_) => break,
            }
        }
    }
    found
}

#[test]
fn names_are_read() {
    let text = "fn rule_9_of_2() fn rule_49b() fn rules_14_and_20_x() fn rules_51_to_53_() fn r()";
    assert_eq!(named(text), BTreeSet::from([9, 14, 20, 49, 51, 52, 53]));
}

#[test]
fn every_rule_has_its_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = Vec::new();
    for folder in ["wire", "storage", "shard", "broker", "loadgen"] {
        rust_files(&root.join(folder), &mut files);
    }
    // This file has such names as test cases.
    files.retain(|file| !file.ends_with(file!()));
    let read = |file: &PathBuf| std::fs::read_to_string(file).expect("a source file");
    let tested: BTreeSet<u32> = files.iter().flat_map(|file| named(&read(file))).collect();
    let waived = |rule: &u32| NOT_YET.iter().find(|(rules, _)| rules.contains(rule));
    let untested: Vec<u32> =
        (1..=LAST).filter(|rule| !tested.contains(rule) && waived(rule).is_none()).collect();
    assert!(untested.is_empty(), "no test names the rules {untested:?}");
    let needless: Vec<u32> = tested.iter().copied().filter(|rule| waived(rule).is_some()).collect();
    assert!(needless.is_empty(), "the rules {needless:?} have tests: take them off the list");
}
