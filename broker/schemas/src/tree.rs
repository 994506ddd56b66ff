//! JSON as a tree that can be changed, and written again without a loss.

use std::str::FromStr;

use indexmap::IndexMap;
use ringlog_registry::SchemaMeaning;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::format::{InvalidInput, invalid};

/// The most objects and arrays around a value. A nested record takes 3 or 4 of them.
const DEPTH_MAX: usize = 256;

pub(crate) type Object = IndexMap<String, Json>;

/// JSON that keeps the order of its keys and the digits of its numbers.
#[derive(Clone, Serialize)]
#[serde(untagged)]
pub(crate) enum Json {
    Object(Object),
    Array(Vec<Json>),
    Text(String),
    Literal(Box<RawValue>),
}

impl FromStr for Json {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Json, InvalidInput> {
        let raw: &RawValue = serde_json::from_str(text)?;
        // This comes first, because building the tree reads the text once for each level.
        if depth_of(text.as_bytes()) > DEPTH_MAX {
            return Err(invalid!("it is nested more than {DEPTH_MAX} deep"));
        }
        Json::from_raw(raw)
    }
}

impl Json {
    /// Sorts the keys of all objects.
    pub fn sort_keys(&mut self) {
        match self {
            Json::Object(object) => {
                object.sort_keys();
                object.values_mut().for_each(Json::sort_keys);
            }
            Json::Array(items) => items.iter_mut().for_each(Json::sort_keys),
            Json::Text(_) | Json::Literal(_) => {}
        }
    }

    /// What JSON means whose keys have no order, and in which `1`, `1.0` and `1e0` are equal.
    pub fn meaning(mut self) -> Result<SchemaMeaning, InvalidInput> {
        self.sort_keys();
        self.unify_numbers();
        Ok(SchemaMeaning::of(&serde_json::to_string(&self)?))
    }

    fn unify_numbers(&mut self) {
        match self {
            Json::Object(object) => object.values_mut().for_each(Json::unify_numbers),
            Json::Array(items) => items.iter_mut().for_each(Json::unify_numbers),
            Json::Literal(raw) if raw.get().contains(['.', 'e', 'E']) => {
                let number = raw.get().parse::<f64>().map(|it| it.to_string());
                if let Some(unified) = number.ok().and_then(|it| RawValue::from_string(it).ok()) {
                    *raw = unified;
                }
            }
            Json::Text(_) | Json::Literal(_) => {}
        }
    }

    fn from_raw(raw: &RawValue) -> Result<Json, InvalidInput> {
        Ok(match raw.get().bytes().next() {
            Some(b'{') => {
                let entries: IndexMap<String, &RawValue> = serde_json::from_str(raw.get())?;
                let entries =
                    entries.into_iter().map(|(key, raw)| Json::from_raw(raw).map(|it| (key, it)));
                Json::Object(entries.collect::<Result<_, _>>()?)
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(raw.get())?;
                Json::Array(items.into_iter().map(Json::from_raw).collect::<Result<_, _>>()?)
            }
            Some(b'"') => Json::Text(serde_json::from_str(raw.get())?),
            _ => Json::Literal(raw.to_owned()),
        })
    }
}

/// The most objects and arrays that are open at once. It has a meaning only for valid JSON.
pub(crate) fn depth_of(text: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[cfg(test)]
mod tests {
    #[test]
    fn brackets_in_strings_add_no_depth() {
        assert_eq!(super::depth_of(br#"[{"]]]\"[[": "\\"}, [[1]]]"#), 3);
    }
}
