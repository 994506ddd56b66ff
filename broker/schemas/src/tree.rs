//! JSON as a tree that can be changed, and written again without a loss.

use std::str::FromStr;

use indexmap::IndexMap;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::format::{Invalid, invalid};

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
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Json, Invalid> {
        Json::from_raw(serde_json::from_str(text)?, 0)
    }
}

impl Json {
    fn from_raw(raw: &RawValue, depth: usize) -> Result<Json, Invalid> {
        if depth > DEPTH_MAX {
            return Err(invalid!("it is nested more than {DEPTH_MAX} deep"));
        }
        let inner = |raw: &RawValue| Json::from_raw(raw, depth + 1);
        Ok(match raw.get().bytes().next() {
            Some(b'{') => {
                let entries: IndexMap<String, &RawValue> = serde_json::from_str(raw.get())?;
                let entries = entries.into_iter().map(|(key, raw)| inner(raw).map(|it| (key, it)));
                Json::Object(entries.collect::<Result<_, _>>()?)
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(raw.get())?;
                Json::Array(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            Some(b'"') => Json::Text(serde_json::from_str(raw.get())?),
            _ => Json::Literal(raw.to_owned()),
        })
    }
}
