//! JSON as a tree that can be changed, and written again without a loss.

use std::str::FromStr;

use indexmap::IndexMap;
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
        if depth_of(text) > DEPTH_MAX {
            return Err(invalid!("it is nested more than {DEPTH_MAX} deep"));
        }
        Json::from_raw(raw)
    }
}

impl Json {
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

/// The most objects and arrays that are open at once in valid JSON.
fn depth_of(text: &str) -> usize {
    let mut depth = 0;
    let mut deepest = 0;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth -= 1,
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
        assert_eq!(super::depth_of(r#"[{"]]]\"[[": "\\"}, [[1]]]"#), 3);
    }
}
