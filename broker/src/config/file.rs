//! The configuration file: TOML with the flags' names as keys, and Kafka's broker settings in a
//! table `[kafka]`. Every error names the file and the line.

use clap::{Args, Command};
use ringlog_machines::defaults::{self, BrokerDefaults};
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

use super::{Flags, Origins};

/// Reads the `text` of the file at `path`. The settings of `[kafka]` become [`Flags::set`].
///
/// # Errors
/// `path:line:`, what is wrong there, and how to mend it.
pub fn parse(path: &str, text: &str) -> Result<(Flags, Origins), String> {
    let source = Source { path, text };
    let mut root = DeTable::parse(text).map_err(|error| source.toml_error(&error))?;
    let (mut origins, mut settings) = (Origins::default(), Vec::new());
    for (key, value) in leaves(root.get_ref()) {
        let place = source.place(value.span().start);
        if let Some(name) = key.strip_prefix("kafka.") {
            let setting = format!("{name}={}", source.setting_value(value));
            check_setting(&setting).map_err(|why| format!("{place}: {why}"))?;
            settings.push(setting);
        } else if key == "set" {
            for item in value.get_ref().as_array().into_iter().flatten() {
                check_setting(&source.setting_value(item))
                    .map_err(|why| format!("{}: {why}", source.place(item.span().start)))?;
            }
        } else if is_option(&key) {
            origins.set(&key, format!("{place}: {key}"));
        } else {
            return Err(format!("{place}: {}", unknown_option(&key)));
        }
    }
    root.get_mut().remove("kafka");
    let mut flags =
        Flags::deserialize(Deserializer::from(root)).map_err(|error| source.toml_error(&error))?;
    flags.set.splice(..0, settings);
    Ok((flags, origins))
}

struct Source<'a> {
    path: &'a str,
    text: &'a str,
}

impl Source<'_> {
    fn line_index(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    /// `path:line` of a byte offset.
    fn place(&self, offset: usize) -> String {
        format!("{}:{}", self.path, self.line_index(offset) + 1)
    }

    fn toml_error(&self, error: &toml::de::Error) -> String {
        let offset = error.span().map_or(0, |span| span.start);
        let line = self.text.lines().nth(self.line_index(offset)).unwrap_or_default().trim();
        let key = line.split('=').next().unwrap_or_default().trim();
        let mut message = format!("{}: {key}: {}", self.place(offset), error.message());
        // Unquoted, `max.connections` and `max.connections.per.ip` conflict in TOML.
        if key.contains('.') && !key.starts_with(['"', '\'', '[']) {
            message.push_str(&format!("; under [kafka], write it as \"{key}\" = \"VALUE\""));
        }
        message
    }

    /// A value as Kafka's properties have it: plain decimal numbers, lists joined by commas.
    fn setting_value(&self, value: &Spanned<DeValue<'_>>) -> String {
        match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or_else(|_| number.to_string(), |number| number.to_string()),
            DeValue::Array(items) => {
                items.iter().map(|item| self.setting_value(item)).collect::<Vec<_>>().join(",")
            }
            _ => self.text[value.span()].to_string(),
        }
    }
}

/// Every value with its full dotted name. TOML reads an unquoted `num.partitions` as a table `num`;
/// here it is the same as `"num.partitions"`.
fn leaves<'a, 'i>(table: &'a DeTable<'i>) -> Vec<(String, &'a Spanned<DeValue<'i>>)> {
    let mut found = Vec::new();
    for (key, value) in table {
        let key = key.get_ref();
        match value.get_ref().as_table() {
            Some(inner) => found.extend(
                leaves(inner).into_iter().map(|(name, leaf)| (format!("{key}.{name}"), leaf)),
            ),
            None => found.push((key.to_string(), value)),
        }
    }
    found
}

fn is_option(key: &str) -> bool {
    let command = Flags::augment_args(Command::new("ringlog"));
    command.get_arguments().any(|argument| argument.get_long() == Some(key))
}

/// Checks one `name=value` of Kafka's broker settings.
fn check_setting(setting: &str) -> Result<(), String> {
    let name = setting.split('=').next().unwrap_or_default().trim();
    if is_option(name) {
        return Err(format!("{name} is an option of Ringlog; move it above [kafka]"));
    }
    if defaults::flag_for(name).is_some() {
        return Err(unknown_option(name));
    }
    let checked = BrokerDefaults::parse(&[setting.to_string()]);
    checked.map(drop).map_err(|why| why.trim_start_matches("--set: ").to_string())
}

/// What to write instead of `key`, which is not the name of an option.
fn unknown_option(key: &str) -> String {
    let dashed = key.replace(['_', '.'], "-");
    let option = defaults::flag_for(key).map_or(&*dashed, |flag| flag.trim_start_matches('-'));
    if is_option(option) {
        format!("instead of {key}, write `{option} = …` at the top of the file")
    } else if key.contains('.') {
        format!("{key} is not an option; Kafka's broker settings go below a line [kafka]")
    } else {
        format!("{key} is not an option; `ringlog --help` lists them")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Vec<String> {
        parse("my.toml", text).unwrap().0.set
    }

    #[track_caller]
    fn assert_refused(text: &str, place: &str, advice: &str) {
        let error = parse("my.toml", text).unwrap_err();
        assert!(error.starts_with(place) && error.contains(advice), "{error}");
        assert!(!error.contains("--set"), "{error}");
    }

    #[test]
    fn names_of_settings_need_no_quotes() {
        assert_eq!(settings("[kafka]\nnum.partitions = 1_000"), ["num.partitions=1000"]);
        assert_eq!(settings("[kafka]\n'num.partitions' = '4'"), ["num.partitions=4"]);
    }

    #[test]
    fn arrays_and_booleans_become_kafkas_text() {
        let list = settings("[kafka]\nlog.cleanup.policy = ['compact', 'delete']");
        assert_eq!(list, ["log.cleanup.policy=compact,delete"]);
        assert_eq!(settings("kafka.delete.topic.enable = false"), ["delete.topic.enable=false"]);
    }

    #[test]
    fn a_bad_value_is_told_with_its_line() {
        assert_refused("[kafka]\n\nnum.partitions = 0", "my.toml:3: ", "at least 1");
        assert_refused("set = [\n'num.partitions=1',\n'x.y=1']", "my.toml:3: ", "x.y");
        assert_refused("\nio = 'fast'", "my.toml:2: io: ", "`direct`");
        assert_refused("\nmemory = 4G", "my.toml:2: memory: ", "quoted");
    }

    #[test]
    fn a_setting_that_is_an_option_here_names_the_option() {
        assert_refused("[kafka]\nlog.dirs = '/x'", "my.toml:2: ", "`data-dir = …`");
        assert_refused("log.dirs = '/x'", "my.toml:1: ", "`data-dir = …`");
        assert_refused("data_dir = '/x'", "my.toml:1: ", "`data-dir = …`");
    }

    #[test]
    fn a_key_in_the_wrong_table_is_told_where_to_go() {
        assert_refused("num.partitions = 4", "my.toml:1: ", "below a line [kafka]");
        assert_refused("[kafka]\nmemory = '1G'", "my.toml:2: ", "above [kafka]");
        assert_refused("colour = 1", "my.toml:1: ", "--help");
    }

    #[test]
    fn unquoted_names_that_conflict_are_told_to_take_quotes() {
        let text = "[kafka]\nmax.connections = 9\nmax.connections.per.ip = 3";
        assert_refused(text, "my.toml:3: ", "\"max.connections.per.ip\" =");
    }
}
