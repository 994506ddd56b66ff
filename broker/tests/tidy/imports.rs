//! Which file of a crate depends on which.
//!
//! A file depends on the file that defines an item it names, in a `use` or in an inline path.
//! Re-exports, aliases and globs are followed to the definition. Declaring a module or only
//! re-exporting an item is no dependency, and test code does not count.
//!
//! Types are not inferred, so a method call counts only through its receiver's type, where that
//! is named: the files that hold a type's `impl` blocks depend on the type, not on each other.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::Source;
use crate::tokens::{bracketed, elements, is_word, production_tokens};

/// For each file, the files that it depends on and the names that it takes from each. Files are
/// named from the crate's `src/`.
pub type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, BTreeSet<&'a str>>>;

/// The segments of a Rust path. A module is identified by its path from the crate's root.
type Segments<'a> = Vec<&'a str>;

#[derive(Default)]
struct Module<'a> {
    file: &'a str,
    /// The names of the items defined at the module's top level.
    defined: BTreeSet<&'a str>,
    /// What `use` brings into scope, by local name.
    imported: BTreeMap<&'a str, Segments<'a>>,
    /// The paths in front of `::*`.
    globs: Vec<Segments<'a>>,
    /// Every path that the module names, other than in a re-export.
    named: BTreeSet<Segments<'a>>,
}

enum Target<'a> {
    Module(Segments<'a>),
    Item { file: &'a str, name: &'a str },
}

struct Crate<'a> {
    files: BTreeMap<&'a str, &'a str>,
    modules: BTreeMap<Segments<'a>, Module<'a>>,
}

/// The dependencies within the library whose `lib.rs` is in `folder` (which ends in `/`).
pub fn graph<'a>(sources: &'a [Source], folder: &str) -> Graph<'a> {
    let files = sources.iter().filter_map(|s| Some((s.path.strip_prefix(folder)?, &s.code[..])));
    let mut library = Crate { files: files.collect(), modules: BTreeMap::new() };
    library.parse(Vec::new(), "lib.rs", &production_tokens(library.files["lib.rs"]));
    let mut graph = Graph::new();
    for (id, module) in &library.modules {
        let targets = graph.entry(module.file).or_default();
        for path in &module.named {
            match library.resolve(id, path, false, &mut Vec::new()) {
                Some(Target::Item { file, name }) if file != module.file => {
                    targets.entry(file).or_default().insert(name);
                }
                _ => {}
            }
        }
    }
    graph
}

/// The strongly connected components: the largest sets of files that all reach each other.
pub fn cycles<'a>(graph: &Graph<'a>) -> BTreeSet<Vec<&'a str>> {
    let reachable_from = |start: &'a str| {
        let mut reached = BTreeSet::new();
        let mut stack = vec![start];
        while let Some(file) = stack.pop() {
            stack.extend(graph[file].keys().copied().filter(|next| reached.insert(*next)));
        }
        (start, reached)
    };
    let reachable: BTreeMap<_, _> = graph.keys().copied().map(reachable_from).collect();
    let component = |file: &&str| -> Vec<&'a str> {
        reachable[file].iter().copied().filter(|other| reachable[other].contains(file)).collect()
    };
    graph.keys().map(component).filter(|files| !files.is_empty()).collect()
}

impl<'a> Crate<'a> {
    fn parse_file(&mut self, id: Segments<'a>) {
        let find = |end| self.files.get_key_value(&(id.join("/") + end)[..]);
        let found = find(".rs").or_else(|| find("/mod.rs"));
        let (&file, &code) = found.unwrap_or_else(|| panic!("no file for mod {}", id.join("::")));
        self.parse(id, file, &production_tokens(code));
    }

    fn parse(&mut self, id: Segments<'a>, file: &'a str, tokens: &[&'a str]) {
        const ITEMS: [&str; 7] = ["struct", "enum", "trait", "type", "fn", "const", "static"];
        let mut module = Module { file, ..Module::default() };
        let mut at = 0;
        let mut depth = 0;
        while at < tokens.len() {
            let previous = tokens[..at].last().copied().unwrap_or_default();
            match tokens[at..] {
                ["mod", name, ";", ..] => self.parse_file([&id[..], &[name]].concat()),
                ["mod", name, "{", ..] => {
                    let (body, _) = bracketed(&tokens[at + 2..]);
                    self.parse([&id[..], &[name]].concat(), file, body);
                    at += body.len() + 3;
                }
                ["use", next, ..] if next != "<" => {
                    let tree = tokens[at + 1..].split(|token| *token == ";").next().unwrap();
                    module.import(Vec::new(), tree, matches!(previous, "pub" | ")"));
                    at += tree.len();
                }
                ["{", ..] => depth += 1,
                ["}", ..] => depth -= 1,
                [keyword, name, ..]
                    if depth == 0 && previous != "'" && ITEMS.contains(&keyword) =>
                {
                    module.defined.insert(name);
                }
                // The name of a field, a parameter, a method or a module is no path.
                [_, ":", ..] => {}
                [_, next, ..] if next != "::" && matches!(previous, "." | "fn" | "mod") => {}
                [first, ..] if is_word(first) && previous != "::" => {
                    let mut path = vec![first];
                    while let ["::", next, ..] = tokens[at + 1..] {
                        path.push(next);
                        at += 2;
                    }
                    module.named.insert(path);
                }
                _ => {}
            }
            at += 1;
        }
        self.modules.insert(id, module);
    }

    /// What `path` means in the module `from`; `None` for locals and for other crates.
    /// `is_prefix` says that `::` follows the path. `stack` holds the lookups in progress.
    fn resolve(
        &self,
        from: &[&'a str],
        path: &[&'a str],
        is_prefix: bool,
        stack: &mut Vec<Segments<'a>>,
    ) -> Option<Target<'a>> {
        let mut id = from.to_vec();
        for (index, &name) in path.iter().enumerate() {
            match name {
                "crate" => id.clear(),
                "super" => _ = id.pop(),
                "self" => {}
                _ => match self.look_up(&id, name, is_prefix || index + 1 < path.len(), stack) {
                    Some(Target::Module(next)) => id = next,
                    Some(item) => return Some(item),
                    None if index == 0 || self.modules[&id].imported.contains_key(name) => {
                        return None;
                    }
                    // The code compiles, so a macro must define the name in that module.
                    None => return Some(Target::Item { file: self.modules[&id].file, name }),
                },
            }
        }
        Some(Target::Module(id))
    }

    fn look_up(
        &self,
        id: &Segments<'a>,
        name: &'a str,
        is_prefix: bool,
        stack: &mut Vec<Segments<'a>>,
    ) -> Option<Target<'a>> {
        let module = &self.modules[id];
        let full = [&id[..], &[name]].concat();
        let is_defined = module.defined.contains(name);
        let import = module.imported.get(name);
        // A module and a function may share a name; only the module can be followed by `::`.
        if self.modules.contains_key(&full) && (is_prefix || !is_defined && import.is_none()) {
            return Some(Target::Module(full));
        }
        if is_defined && !(is_prefix && import.is_some()) {
            return Some(Target::Item { file: module.file, name });
        }
        if stack.contains(&full) {
            return None;
        }
        stack.push(full);
        let target = match import {
            Some(path) => self.resolve(id, path, is_prefix, stack),
            None => module.globs.iter().find_map(|glob| {
                let Target::Module(other) = self.resolve(id, glob, true, stack)? else {
                    return None;
                };
                self.look_up(&other, name, is_prefix, stack)
            }),
        };
        stack.pop();
        target
    }
}

impl<'a> Module<'a> {
    /// Records the `use` tree that follows `path`.
    fn import(&mut self, mut path: Segments<'a>, tree: &[&'a str], is_reexport: bool) {
        match *tree {
            ["{", ..] => {
                for branch in elements(bracketed(tree).0) {
                    self.import(path.clone(), branch, is_reexport);
                }
                return;
            }
            ["*"] => self.globs.push(path.clone()),
            ["as", "_"] => {}
            ["as", alias] => _ = self.imported.insert(alias, path.clone()),
            [] => _ = self.imported.insert(path[path.len() - 1], path.clone()),
            [segment, ..] => {
                if !matches!(segment, "::" | "self") {
                    path.push(segment);
                }
                return self.import(path, &tree[1..], is_reexport);
            }
        }
        if !is_reexport {
            self.named.insert(path);
        }
    }
}

#[test]
fn paths_resolve_to_the_defining_file() {
    let inner: &[&str] = &["b/inner.rs"];
    for (case, code, expected) in [
        ("a plain import", "use crate::b::Outer;", &["b/mod.rs"][..]),
        ("a use tree", "use crate::{b::{inner::Inner, Outer}};", &["b/inner.rs", "b/mod.rs"]),
        ("a re-export", "use super::b::Inner;", inner),
        ("a renamed re-export", "use crate::Renamed as _;", inner),
        ("an inline path", "fn f() { crate::b::Inner::new() }", inner),
        ("a path after a range", "fn f() { 0..crate::b::Inner::MAX }", inner),
        ("an aliased module", "use crate::b::{self as c}; fn f(x: c::Inner) {}", inner),
        ("a glob", "use crate::b::*; fn f(x: Inner) {}", inner),
        ("a function named as its module", "use crate::b::inner;", inner),
        ("an item made by a macro", "use crate::b::inner::Generated;", inner),
        ("an inline module", "mod m { use super::super::b::Inner; }", inner),
        ("a child's item", "mod child; fn f() { child::g() }", &["a/child.rs"]),
        ("a re-export that is used", "pub use crate::b::Inner; fn f(x: Inner) {}", inner),
        ("code after a test", "#[cfg(test)] fn t<A, B>() {} use crate::b::Inner;", inner),
        ("only a re-export", "mod child; pub(crate) use child::g;", &[]),
        ("another crate, re-exported", "use crate::b::Rc;", &[]),
        ("a comment and a string", "/* crate::b::Inner */ f!(\"crate::b::Inner\");", &[]),
        ("inline tests", "#[cfg(test)] mod tests { use crate::b::Inner; }", &[]),
        ("a file of tests", "#[cfg(test)] mod tests;", &[]),
    ] {
        let outer = "pub mod inner; pub use {inner::{Inner, inner}, std::rc::Rc}; struct Outer;";
        let sources = [
            Source::new("lib.rs", "mod a; mod b; pub use b::Inner as Renamed;"),
            Source::new("a.rs", code),
            Source::new("a/child.rs", "pub fn g() {}"),
            Source::new("b/mod.rs", outer),
            Source::new("b/inner.rs", "pub struct Inner; pub fn inner() {} make!(Generated);"),
        ];
        let found: Vec<_> = graph(&sources, "")["a.rs"].keys().copied().collect();
        assert_eq!(found, expected, "{case}");
    }
}
