//! A log and a parser for the tests.

mod limits;
mod simulation;
mod stories;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    Error, ParserResults, Registry, RegistryAction, RegistryErrorCode, RegistryRecord,
    RegistryRequest, RegistryUser, ResolvedSchema, SchemaMeaning, SchemaParser, SchemaText,
    SchemaTexts,
};

const ANYBODY: RegistryUser<'_> = RegistryUser { principal: None, allows: &|_| true, advice: "" };

/// A format whose schemas are lists of words. A reader needs all its words from the writer, and
/// the word `@name` stands for the words of an import. The word `flaw` is one, and `bomb` ends the
/// parser.
struct Words;

impl SchemaParser for Words {
    fn parse(&mut self, schema: &ResolvedSchema) -> Result<SchemaTexts, Error> {
        let mut words: Vec<&str> = schema.text.split_whitespace().collect();
        if words.contains(&"bomb") {
            return Err(Error::new(RegistryErrorCode::TooLarge, "The parser has ended."));
        }
        let mut meant = Vec::new();
        for &word in &words {
            let import = |name| schema.imports.iter().find(|it| it.name == name);
            let text = word.strip_prefix('@').map_or(Some(word), |it| Some(&import(it)?.text));
            let missing = Error::new(RegistryErrorCode::InvalidSchema, "An import is missing.");
            meant.push(text.ok_or(missing)?);
        }
        let meaning = SchemaMeaning::of(&meant.join(" "));
        let stored = SchemaText { text: words.join(" "), meaning };
        words.sort_unstable();
        // As in Protobuf, the order has a meaning, which `normalize` changes.
        meant.sort_unstable();
        let meaning = SchemaMeaning::of(&meant.join(" "));
        let flaw = words.contains(&"flaw").then(|| "it has a flaw".into());
        Ok(SchemaTexts { stored, normalized: SchemaText { text: words.join(" "), meaning }, flaw })
    }

    fn check(
        &mut self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
    ) -> Result<Vec<String>, Error> {
        let written: Vec<&str> = writer.text.split_whitespace().collect();
        let missing = reader.text.split_whitespace().filter(|word| !written.contains(word));
        Ok(missing.map(|word| format!("no {word}")).collect())
    }

    fn convert(&mut self, schema: &ResolvedSchema) -> Result<String, Error> {
        self.parse(schema)?;
        let texts = schema.imports.iter().map(|import| &import.text).chain([&schema.text]);
        Ok(texts.map(|text| format!("<{text}>")).collect::<Vec<_>>().concat())
    }
}

/// Parses `METHOD /path?query body`.
fn request(line: &str) -> Result<RegistryRequest, Error> {
    let (method, rest) = line.split_once(' ').unwrap();
    let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    assert!(RegistryRequest::is_for_registry(path));
    RegistryRequest::parse(method, path, query, body.as_bytes())
}

#[derive(Default)]
struct Log {
    records: BTreeMap<i64, RegistryRecord>,
    authors: BTreeMap<i64, String>,
    end: i64,
}

impl Log {
    fn append(&mut self, records: Vec<RegistryRecord>) {
        for record in records {
            self.records.insert(self.end, record);
            self.end += 1;
        }
    }

    /// Keeps the last record of each key, unless that is a tombstone before `horizon`.
    fn compact(&mut self, horizon: i64) {
        let mut last = BTreeMap::new();
        for (offset, record) in &self.records {
            last.insert(record.key.clone(), *offset);
        }
        self.records.retain(|offset, record| {
            last[&record.key] == *offset && (record.value.is_some() || *offset >= horizon)
        });
    }
}

#[derive(Default)]
struct Node {
    registry: Registry,
    end: i64,
}

impl Node {
    fn read(&mut self, log: &Log, end: i64) {
        for (offset, record) in log.records.range(self.end..end) {
            let author = log.authors.get(offset).map(String::as_bytes);
            _ = self.registry.apply(*offset, &record.key, record.value.as_deref(), author);
        }
        self.end = end;
    }

    fn call(&mut self, log: &mut Log, line: &str) -> Result<Value, Error> {
        self.call_as(log, line, ANYBODY)
    }

    fn call_as(
        &mut self,
        log: &mut Log,
        line: &str,
        user: RegistryUser<'_>,
    ) -> Result<Value, Error> {
        self.read(log, log.end);
        let request = request(line)?;
        let mut findings = ParserResults::default();
        let response = loop {
            match self.registry.handle(&request, user, &findings)? {
                RegistryAction::Response(response) => break response,
                RegistryAction::Ask(question) => findings.learn(question, &mut Words)?,
                RegistryAction::Write(write) => {
                    let begin = log.end;
                    log.append(write.records);
                    let authored = |offset| Some((offset, user.principal?.to_owned()));
                    log.authors.extend((begin..log.end).filter_map(authored));
                    break write.response;
                }
            }
        };
        Ok(serde_json::from_str(&response).unwrap_or_else(|_| response.as_str().into()))
    }
}
