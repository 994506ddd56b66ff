//! Remembers what a child has made of a schema. Each instance of an application sends the same
//! text at each start, and seldom spells it as the registry has stored it.

use std::collections::HashMap;

use ringlog_registry::{ResolvedSchema, SchemaTexts};

use crate::source::{ENTRY_BYTES, text_bytes};

/// The cache is emptied before it would exceed this many bytes.
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(crate) struct ParsedTexts {
    by_schema: HashMap<ResolvedSchema, SchemaTexts>,
    bytes: usize,
}

impl ParsedTexts {
    pub fn get(&self, schema: &ResolvedSchema) -> Option<SchemaTexts> {
        self.by_schema.get(schema).cloned()
    }

    pub fn insert(&mut self, schema: &ResolvedSchema, texts: &SchemaTexts) {
        let overhead = ENTRY_BYTES * (1 + schema.imports.len());
        let results = texts.stored.text.len() + texts.normalized.text.len();
        let bytes =
            overhead + text_bytes(schema) + results + texts.flaw.as_ref().map_or(0, String::len);
        if bytes > BYTES_MAX {
            return;
        }
        if self.bytes + bytes > BYTES_MAX {
            *self = ParsedTexts::default();
        }
        if self.by_schema.insert(schema.clone(), texts.clone()).is_none() {
            self.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_registry::{SchemaFormat, SchemaMeaning};

    use super::*;
    use crate::format::texts_with_one_meaning;
    use crate::resolved;

    #[test]
    fn texts_are_known_by_their_whole_schema_until_the_cache_is_full() {
        let texts = texts_with_one_meaning(["a".into(), "b".into()], SchemaMeaning::of(""), None);
        let schema = resolved(SchemaFormat::Avro, "x", &[("import", "1")]);
        let mut cache = ParsedTexts::default();
        cache.insert(&schema, &texts);
        assert_eq!(cache.get(&schema), Some(texts.clone()));
        assert_eq!(cache.get(&resolved(SchemaFormat::Avro, "x", &[("import", "2")])), None);
        assert_eq!(cache.get(&resolved(SchemaFormat::Json, "x", &[("import", "1")])), None);

        cache.insert(&resolved(SchemaFormat::Avro, &"y".repeat(BYTES_MAX), &[]), &texts);
        assert_eq!(cache.by_schema.len(), 1, "a huge schema displaces nothing");
        for letter in ["y", "z"] {
            cache.insert(&resolved(SchemaFormat::Avro, &letter.repeat(BYTES_MAX / 2), &[]), &texts);
        }
        assert_eq!(cache.get(&schema), None);
        assert!(cache.bytes <= BYTES_MAX);
    }
}
