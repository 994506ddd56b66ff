//! The rules for JSON Schema in `docs/reference/schema-compatibility.md`: the reader must accept
//! what the writer allows.
//!
//! Schemas may contain themselves, so a pair of nodes counts as compatible while it is being
//! compared. If it then fails, the successes that may have relied on it are forgotten. Failures
//! are kept, which bounds the work by a polynomial.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::{mem, ptr};

use regex::Regex;
use serde_json::Value;

use super::graph::{JsonType, NodeId, SchemaGraph, SchemaNode, ValidationKeywords};
use crate::format::Incompatibility;

/// The most problems for one pair. Shared definitions could double their number at each level.
const PROBLEMS_MAX: usize = 20;

#[derive(Clone, Debug, thiserror::Error)]
enum IncompatibilityReason {
    #[error("the reader expects {read}, but the writer allows {written}")]
    Kind { read: String, written: String },
    #[error("none of the reader's alternatives accepts {0}, which the writer allows")]
    NoAlternative(String),
    #[error("the reader forbids it, but the writer allows it")]
    Forbidden,
    #[error("the reader restricts it, but the writer is open and allows any value there")]
    Open,
    #[error("the reader requires it and has no default, but the writer may leave it out")]
    Required,
    #[error("the reader lacks the writer's value {0}")]
    Missing(Value),
    #[error("the reader's `{0}` is new, or excludes values that the writer allows")]
    Stricter(&'static str),
}

#[derive(Clone)]
struct CompatibilityProblem {
    /// The way from the compared nodes to the value, such as `.lines[].price`.
    path: String,
    reason: IncompatibilityReason,
}

fn problem(reason: IncompatibilityReason) -> Vec<CompatibilityProblem> {
    vec![CompatibilityProblem { path: String::new(), reason }]
}

fn within(step: &str, problems: Vec<CompatibilityProblem>) -> Vec<CompatibilityProblem> {
    problems
        .into_iter()
        .map(|it| CompatibilityProblem { path: format!("{step}{}", it.path), ..it })
        .collect()
}

fn stricter_if(is_stricter: bool, keyword: &'static str) -> Vec<CompatibilityProblem> {
    if is_stricter { problem(IncompatibilityReason::Stricter(keyword)) } else { Vec::new() }
}

pub(super) fn check(reader: &SchemaGraph, writer: &SchemaGraph) -> Vec<Incompatibility> {
    let mut check = CompatibilityCheck {
        reader,
        writer,
        verdicts: HashMap::new(),
        trusted: Vec::new(),
        last_matches: HashMap::new(),
    };
    let problems = within("$", check.compare(reader.main, writer.main)).into_iter();
    let mut found: Vec<_> = problems
        .map(|it| Incompatibility { path: it.path, reason: it.reason.to_string() })
        .collect();
    found.dedup();
    found
}

type Pair = [*const SchemaNode; 2];

struct CompatibilityCheck<'a> {
    reader: &'a SchemaGraph,
    writer: &'a SchemaGraph,
    verdicts: HashMap<Pair, Vec<CompatibilityProblem>>,
    /// The pairs that count as compatible, in the order in which their comparisons began.
    trusted: Vec<Pair>,
    /// The branch of each of the reader's alternatives that has fitted last.
    last_matches: HashMap<*const SchemaNode, usize>,
}

impl CompatibilityCheck<'_> {
    fn compare(&mut self, reader: NodeId, writer: NodeId) -> Vec<CompatibilityProblem> {
        let pair = [self.reader.node(reader), self.writer.node(writer)].map(ptr::from_ref);
        if let Some(problems) = self.verdicts.get(&pair) {
            return problems.clone();
        }
        let trusted_before = self.trusted.len();
        self.trusted.push(pair);
        self.verdicts.insert(pair, Vec::new());
        let mut problems = self.nodes(reader, writer);
        if !problems.is_empty() {
            for doubtful in self.trusted.drain(trusted_before..) {
                self.verdicts.remove(&doubtful);
            }
            problems.truncate(PROBLEMS_MAX);
            self.verdicts.insert(pair, problems.clone());
        }
        problems
    }

    fn nodes(&mut self, reader: NodeId, writer: NodeId) -> Vec<CompatibilityProblem> {
        let read = self.reader.node(reader);
        let written = self.writer.node(writer);
        let other_kind = || {
            problem(IncompatibilityReason::Kind {
                read: described(read),
                written: described(written),
            })
        };
        match (read, written) {
            (SchemaNode::Anything, _) | (_, SchemaNode::Nothing) => Vec::new(),
            // The writer's alternatives may overlap, so one of the reader's must take them all.
            (SchemaNode::OneOf(choices), SchemaNode::AnyOf(branches)) if branches.len() > 1 => {
                stricter_if(choices.iter().all(|&it| !self.compare(it, writer).is_empty()), "oneOf")
            }
            (_, SchemaNode::AnyOf(branches) | SchemaNode::OneOf(branches)) => {
                branches.iter().flat_map(|&it| self.compare(reader, it)).collect()
            }
            (SchemaNode::AllOf(parts), _) => {
                parts.iter().flat_map(|&it| self.compare(it, writer)).collect()
            }
            (SchemaNode::AnyOf(branches) | SchemaNode::OneOf(branches), _) => {
                // Versions mostly keep the order, so thousands of branches need not be tried in
                // pairs.
                let start = self.last_matches.get(&ptr::from_ref(read)).copied().unwrap_or(0);
                let mut indexes = (start..branches.len()).chain(0..start);
                if let Some(found) =
                    indexes.find(|&it| self.compare(branches[it], writer).is_empty())
                {
                    self.last_matches.insert(read, found);
                    return Vec::new();
                }
                let mut pairs: Vec<_> = branches.iter().map(|&it| [it, writer]).collect();
                if let SchemaNode::AllOf(parts) = written {
                    pairs.extend(parts.iter().map(|&it| [reader, it]));
                }
                self.best(pairs).unwrap_or_else(|| {
                    problem(IncompatibilityReason::NoAlternative(described(written)))
                })
            }
            (_, SchemaNode::AllOf(parts)) => {
                self.best(parts.iter().map(|&it| [reader, it]).collect()).unwrap_or_else(other_kind)
            }
            (SchemaNode::Nothing, _) => problem(IncompatibilityReason::Forbidden),
            (SchemaNode::Typed(wide, read), SchemaNode::Typed(kind, written))
                if wide == kind || (*wide == JsonType::Number && *kind == JsonType::Integer) =>
            {
                self.typed(*kind, read, written)
            }
            (SchemaNode::Values(read), SchemaNode::Values(written)) => {
                let read: HashSet<_> = read.iter().collect();
                let missing = written.iter().filter(|it| !read.contains(it));
                missing.flat_map(|it| problem(IncompatibilityReason::Missing(it.clone()))).collect()
            }
            (SchemaNode::Not(read), SchemaNode::Not(written)) => {
                mem::swap(&mut self.reader, &mut self.writer);
                let problems = self.compare(*written, *read);
                mem::swap(&mut self.reader, &mut self.writer);
                stricter_if(!problems.is_empty(), "not")
            }
            (SchemaNode::Condition, SchemaNode::Condition) => Vec::new(),
            (_, SchemaNode::Anything) => problem(IncompatibilityReason::Open),
            _ => other_kind(),
        }
    }

    /// The problems of the pair that has the fewest. Pairs of different kinds do not count.
    fn best(&mut self, pairs: Vec<[NodeId; 2]>) -> Option<Vec<CompatibilityProblem>> {
        let mut failures = Vec::new();
        for [reader, writer] in pairs {
            let problems = self.compare(reader, writer);
            match &problems[..] {
                [] => return Some(problems),
                [CompatibilityProblem { path, reason: IncompatibilityReason::Kind { .. } }]
                    if path.is_empty() => {}
                _ => failures.push(problems),
            }
        }
        failures.into_iter().min_by_key(Vec::len)
    }

    fn typed(
        &mut self,
        kind: JsonType,
        reader: &ValidationKeywords,
        writer: &ValidationKeywords,
    ) -> Vec<CompatibilityProblem> {
        let mut problems = match kind {
            JsonType::Null | JsonType::Boolean => Vec::new(),
            JsonType::Integer | JsonType::Number => {
                let fits = |step| writer.multiple_of.is_some_and(|it| is_multiple(it, step));
                stricter_if(!reader.multiple_of.is_none_or(fits), "multipleOf")
            }
            JsonType::String => {
                stricter_if(reader.pattern.is_some() && reader.pattern != writer.pattern, "pattern")
            }
            JsonType::Array => self.array(reader, writer),
            JsonType::Object => self.object(reader, writer),
        };
        for &[min, max] in kind.limits() {
            let lowest =
                |it: &ValidationKeywords| it.limits.get(min).copied().unwrap_or(f64::NEG_INFINITY);
            let highest =
                |it: &ValidationKeywords| it.limits.get(max).copied().unwrap_or(f64::INFINITY);
            problems.extend(stricter_if(lowest(reader) > lowest(writer), min));
            problems.extend(stricter_if(highest(reader) < highest(writer), max));
        }
        problems
    }

    fn array(
        &mut self,
        reader: &ValidationKeywords,
        writer: &ValidationKeywords,
    ) -> Vec<CompatibilityProblem> {
        let becomes_unique = reader.has_unique_items && !writer.has_unique_items;
        let mut problems = stricter_if(becomes_unique, "uniqueItems");
        for index in 0..reader.first_items.len().max(writer.first_items.len()) {
            let item = |it: &ValidationKeywords| {
                it.first_items.get(index).copied().unwrap_or(it.other_items)
            };
            let found = self.compare(item(reader), item(writer));
            problems.extend(within(&format!("[{index}]"), found));
        }
        problems.extend(within("[]", self.compare(reader.other_items, writer.other_items)));
        problems
    }

    fn object(
        &mut self,
        reader: &ValidationKeywords,
        writer: &ValidationKeywords,
    ) -> Vec<CompatibilityProblem> {
        let mut problems = Vec::new();
        for name in BTreeSet::from_iter(reader.properties.keys().chain(writer.properties.keys())) {
            let found = self.compare(property(reader, name), property(writer, name));
            problems.extend(within(&format!(".{name}"), found));
        }
        for name in reader.required.difference(&writer.required) {
            if !reader.defaulted.contains(name) {
                problems
                    .extend(within(&format!(".{name}"), problem(IncompatibilityReason::Required)));
            }
        }
        for (name, read) in &reader.dependent_names {
            let fits = writer.dependent_names.get(name).is_some_and(|it| read.is_subset(it));
            problems.extend(within(&format!(".{name}"), stricter_if(!fits, "dependencies")));
        }
        for (name, &read) in &reader.dependent_schemas {
            problems.extend(match writer.dependent_schemas.get(name) {
                Some(&written) => self.compare(read, written),
                None => within(
                    &format!(".{name}"),
                    problem(IncompatibilityReason::Stricter("dependencies")),
                ),
            });
        }
        let found = self.compare(reader.other_properties, writer.other_properties);
        problems.extend(within(".*", found));
        problems
    }
}

/// The schema that an object has for a property of this name.
fn property(object: &ValidationKeywords, name: &str) -> NodeId {
    let by_pattern = || {
        let matches = |pattern: &str| Regex::new(pattern).is_ok_and(|it| it.is_match(name));
        object.pattern_properties.iter().find_map(|(pattern, id)| matches(pattern).then_some(id))
    };
    *object.properties.get(name).or_else(by_pattern).unwrap_or(&object.other_properties)
}

/// Allows for rounding, by which 0.3 / 0.1 is not 3.
fn is_multiple(number: f64, step: f64) -> bool {
    let ratio = number / step;
    number == step || (ratio - ratio.round()).abs() <= 4.0 * f64::EPSILON * ratio
}

fn described(node: &SchemaNode) -> String {
    match node {
        SchemaNode::Typed(kind, _) => format!("the type {kind:?}").to_lowercase(),
        SchemaNode::Anything => "any value".into(),
        SchemaNode::Nothing => "no value".into(),
        SchemaNode::Values(_) => "the values of an `enum` or `const`".into(),
        SchemaNode::Not(_) => "values that pass a `not`".into(),
        SchemaNode::Condition => "values that pass an `if`".into(),
        SchemaNode::Ref(_) | SchemaNode::AllOf(_) | SchemaNode::AnyOf(_) | SchemaNode::OneOf(_) => {
            "other values".into()
        }
    }
}
