//! Where the user gave each option, so that an error names what they wrote.
//!
//! An error about an option begins with its flag, as in `--memory: expected …`. If the value came
//! from the environment or the configuration file, [`Origins::attribute`] names that place instead.

use std::collections::BTreeMap;

/// For each option that was given, by its long name: `--memory`, `RINGLOG_MEMORY` or
/// `ringlog.toml:3: memory`.
#[derive(Clone, Debug, Default)]
pub struct Origins(BTreeMap<String, String>);

impl Origins {
    /// Notes that the value of `option` (without dashes) is the one given at `place`.
    pub fn set(&mut self, option: &str, place: String) {
        self.0.insert(format!("--{option}"), place);
    }

    /// Replaces the flag at the start of `error` with the place where its value was given.
    pub fn attribute(&self, error: &str) -> String {
        let (flag, rest) = error.split_at(error.find([':', ' ']).unwrap_or(0));
        format!("{}{rest}", self.0.get(flag).map_or(flag, String::as_str))
    }
}
