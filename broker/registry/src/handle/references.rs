//! Follows references to the texts that a parser needs.

use std::collections::BTreeSet;

use super::RequestHandler;
use crate::error::{Error, refuse};
use crate::rights::RegistryRight;
use crate::schema::{ResolvedSchema, Schema, SchemaImport};
use crate::versions::{SchemaVersions, VersionFilter};

/// The most direct and indirect references of a schema.
const IMPORTS_MAX: usize = 1000;
/// The most bytes in their names and texts, which are copied for each question to the parser.
const IMPORT_BYTES_MAX: usize = 8 << 20;
/// The longest chain of references. It bounds the recursion.
const DEPTH_MAX: usize = 100;

impl RequestHandler<'_> {
    /// Checks the direct references of a request's schema, and replaces -1 by the latest version.
    pub(super) fn pin_references(
        &self,
        schema: &mut Schema,
        show: VersionFilter,
    ) -> Result<(), Error> {
        if schema.references.len() > IMPORTS_MAX {
            refuse!(TooLarge, "A schema can have at most {IMPORTS_MAX} references.");
        }
        for reference in &mut schema.references {
            let target = match reference.version {
                -1 => self.versions.latest(&reference.subject, VersionFilter::Live),
                _ => self.versions.get(&reference.target()).filter(|it| show.includes(it)),
            };
            // The parser's findings can quote any import.
            if !self.may_read(target) {
                self.require(RegistryRight::Read(&reference.subject))?;
            }
            match target {
                Some(target) => reference.version = target.name.version,
                None => refuse!(InvalidSchema, "The referenced {} is missing.", reference.target()),
            }
        }
        Ok(())
    }
}

impl SchemaVersions {
    pub(crate) fn resolve(&self, schema: &Schema) -> Result<ResolvedSchema, Error> {
        let mut walk = ReferenceWalk::default();
        walk.visit(self, schema, 0)?;
        Ok(ResolvedSchema {
            format: schema.format,
            text: schema.text.clone(),
            imports: walk.imports,
        })
    }
}

/// A depth-first search. Only the first reference with each name counts, so a cycle ends.
#[derive(Default)]
struct ReferenceWalk<'a> {
    names: BTreeSet<&'a str>,
    imports: Vec<SchemaImport>,
    bytes: usize,
}

impl<'a> ReferenceWalk<'a> {
    fn visit(
        &mut self,
        versions: &'a SchemaVersions,
        from: &'a Schema,
        depth: usize,
    ) -> Result<(), Error> {
        for reference in &from.references {
            if !self.names.insert(&reference.name) {
                continue;
            }
            let target = reference.target();
            let Some(version) = versions.get(&target) else {
                refuse!(InvalidSchema, "The referenced {target} is missing.");
            };
            let schema = &version.entry.schema;
            if schema.format != from.format {
                refuse!(InvalidSchema, "The referenced {target} is not {}.", from.format);
            }
            self.bytes += reference.name.len() + schema.text.len();
            if self.names.len() > IMPORTS_MAX || self.bytes > IMPORT_BYTES_MAX || depth == DEPTH_MAX
            {
                refuse!(
                    TooLarge,
                    "References can lead to at most {IMPORTS_MAX} schemas with {IMPORT_BYTES_MAX} \
                     bytes, over at most {DEPTH_MAX} steps."
                );
            }
            self.visit(versions, schema, depth + 1)?;
            self.imports
                .push(SchemaImport { name: reference.name.clone(), text: schema.text.clone() });
        }
        Ok(())
    }
}
