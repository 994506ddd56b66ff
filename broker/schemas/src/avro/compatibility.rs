//! Whether one schema can read all data of another. The verdicts are those of Java's
//! `SchemaCompatibility`, so logical types do not matter. Two cases differ. The alias `.Name`
//! matches a type without a namespace, which Java 1.12.1 misses. And an alias that the writer's
//! field of the same name has too is not followed, so that each schema can read itself.

use std::collections::{HashMap, HashSet};

use apache_avro::Schema;
use apache_avro::schema::{EnumSchema, RecordSchema};

use super::library::{NamedTypes, aliases, default_of, has_alias, kind, short_name, type_name};
use crate::format::Incompatibility;

type Found = Vec<Incompatibility>;

pub(super) fn check(reader: &Schema, writer: &Schema) -> Found {
    let mut check = CompatibilityCheck {
        readers: NamedTypes::of(reader),
        writers: NamedTypes::of(writer),
        verdicts: HashMap::new(),
    };
    check.types(reader, writer, short_name(reader))
}

struct CompatibilityCheck<'a> {
    readers: NamedTypes<'a>,
    writers: NamedTypes<'a>,
    /// Whether a reader's record can read a writer's, by their names. A pair counts as compatible
    /// while it is being compared, which ends the recursion.
    verdicts: HashMap<[&'a str; 2], bool>,
}

impl<'a> CompatibilityCheck<'a> {
    fn types(&mut self, reader: &'a Schema, writer: &'a Schema, path: &str) -> Found {
        let reader = self.readers.resolve(reader);
        let writer = self.writers.resolve(writer);
        match (reader, writer) {
            (_, Schema::Union(union)) => {
                union.variants().iter().flat_map(|it| self.types(reader, it, path)).collect()
            }
            (Schema::Union(union), _) => self.branches(union.variants(), writer, path),
            _ if !corresponds(reader, writer) => {
                let hint = if kind(reader) == kind(writer) { " without an alias" } else { "" };
                let [reader, writer] = [reader, writer].map(describe);
                at(path, format!("the reader's {reader} cannot read the writer's {writer}{hint}"))
            }
            (Schema::Array(reader), Schema::Array(writer)) => {
                self.types(&reader.items, &writer.items, &format!("{path}[]"))
            }
            (Schema::Map(reader), Schema::Map(writer)) => {
                self.types(&reader.types, &writer.types, &format!("{path}{{}}"))
            }
            (Schema::Record(reader), Schema::Record(writer)) => self.records(reader, writer, path),
            (Schema::Enum(reader), Schema::Enum(writer)) => symbols(reader, writer, path),
            (Schema::Fixed(reader), Schema::Fixed(writer)) if reader.size != writer.size => at(
                path,
                format!("the reader has {} bytes, the writer {}", reader.size, writer.size),
            ),
            _ => Vec::new(),
        }
    }

    /// One branch must read the writer's type. Otherwise a corresponding branch gives the reasons.
    fn branches(&mut self, branches: &'a [Schema], writer: &'a Schema, path: &str) -> Found {
        let mut found =
            at(path, format!("the reader's union lacks the writer's {}", describe(writer)));
        for branch in branches {
            if !found.is_empty() && corresponds(self.readers.resolve(branch), writer) {
                found = self.types(branch, writer, path);
            }
        }
        found
    }

    fn records(&mut self, reader: &'a RecordSchema, writer: &'a RecordSchema, path: &str) -> Found {
        let pair = [reader.name.name(), writer.name.name()];
        match self.verdicts.get(&pair) {
            Some(true) => Vec::new(),
            Some(false) => at(path, format!("the record {} is incompatible here too", reader.name)),
            None => {
                self.verdicts.insert(pair, true);
                let found = self.fields(reader, writer, path);
                self.verdicts.insert(pair, found.is_empty());
                found
            }
        }
    }

    fn fields(&mut self, reader: &'a RecordSchema, writer: &'a RecordSchema, path: &str) -> Found {
        let written: HashMap<_, _> = writer.fields.iter().map(|it| (&*it.name, it)).collect();
        let mut found = Vec::new();
        for field in &reader.fields {
            let path = format!("{path}.{}", field.name);
            let namesake = written.get(&*field.name);
            let shared: HashSet<_> =
                namesake.into_iter().flat_map(|it| aliases(&it.custom_attributes)).collect();
            let aliases = aliases(&field.custom_attributes).filter(|it| !shared.contains(it));
            let names = [&*field.name].into_iter().chain(aliases);
            let sources: Vec<_> = names.filter_map(|name| written.get(name).copied()).collect();
            found.extend(match sources[..] {
                [] if default_of(field).is_some() => Vec::new(),
                [] => at(&path, "the writer lacks this field, and the reader has no default"),
                [source] => self.types(&field.schema, &source.schema, &path),
                _ => at(&path, "its name and aliases match the writer's fields more than once"),
            });
        }
        found
    }
}

/// Whether the kinds and the names of two types agree, whatever is inside them.
fn corresponds(reader: &Schema, writer: &Schema) -> bool {
    match (kind(reader), kind(writer)) {
        ("long", "int") | ("float", "int" | "long") | ("double", "int" | "long" | "float") => true,
        ("string", "bytes") | ("bytes", "string") => true,
        (one, other) if one != other => false,
        _ => short_name(reader) == short_name(writer) || has_alias(reader, type_name(writer)),
    }
}

fn symbols(reader: &EnumSchema, writer: &EnumSchema, path: &str) -> Found {
    let known: HashSet<_> = reader.symbols.iter().collect();
    let missing: Vec<_> = writer.symbols.iter().filter(|it| !known.contains(it)).cloned().collect();
    if missing.is_empty() || reader.default.is_some() {
        return Vec::new();
    }
    at(path, format!("the reader's enum has no default, and lacks {}", missing.join(", ")))
}

fn describe(schema: &Schema) -> String {
    match schema.name() {
        Some(name) => format!("{} {name}", kind(schema)),
        None => kind(schema).into(),
    }
}

fn at(path: &str, reason: impl Into<String>) -> Found {
    vec![Incompatibility { path: path.into(), reason: reason.into() }]
}
