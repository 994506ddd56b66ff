//! Ringlog's own configuration file: TOML with the flags' names as keys, and Kafka's broker
//! settings in a table `[kafka]`. Every problem names the file and the line.

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

use crate::flags::Flags;
use crate::origin::{
    ConfigDialect, ConfigOrigin, ConfigOrigins, ConfigReport, GivenSetting, SourcePriority,
};

/// What a file gives.
#[derive(Default)]
pub(crate) struct ConfigFile {
    pub flags: Flags,
    pub origins: ConfigOrigins,
    pub settings: Vec<GivenSetting>,
}

/// The problem of a setting without `=`. It quotes only the name, because a secret may follow.
pub(crate) fn lacks_equals_sign(line: &str) -> String {
    let name = line.trim().split([' ', '\t', ':']).next().unwrap_or_default();
    format!("expected KEY=VALUE, found {name:?} without an equals sign")
}

/// Reads the `text` of the file at `path`. Keys that have a problem are left out.
pub(crate) fn parse(path: &str, text: &str, report: &mut ConfigReport) -> ConfigFile {
    let source = SourceText { path, text };
    let mut file = ConfigFile::default();
    let root = match DeTable::parse(text) {
        Ok(root) => root,
        Err(error) => {
            report.problems.push(source.toml_error(&error));
            return file;
        }
    };
    let mut leaves = leaves(root.get_ref());
    leaves.sort_by_key(|(_, value)| value.span().start);
    for (key, value) in leaves {
        let location = source.origin(value.span().start);
        if let Some(name) = key.strip_prefix("kafka.") {
            file.add_setting(&location, name, &source.setting_value(value), report);
        } else if let ("set", Some(items)) = (&*key, value.get_ref().as_array()) {
            for item in items {
                let location = source.origin(item.span().start);
                let line = source.setting_value(item);
                match line.split_once('=') {
                    Some((name, value)) => file.add_setting(&location, name.trim(), value, report),
                    None => report.problem(location, lacks_equals_sign(&line)),
                }
            }
        } else if Flags::has_option(&key) {
            // Each option is read from a table of its own, so that one error hides no other.
            let mut alone = DeTable::new();
            alone.insert(Spanned::new(value.span(), key.clone().into()), value.clone());
            match Flags::deserialize(Deserializer::from(Spanned::new(value.span(), alone))) {
                Ok(flags) => file.flags = flags.or(file.flags),
                Err(error) => report.problems.push(source.toml_error(&error)),
            }
            let origin = ConfigOrigin::new(format!("{location}: {key}"), SourcePriority::File);
            file.origins.set(&format!("--{key}"), origin);
        } else {
            report.problem(location, unknown_option(&key));
        }
    }
    file
}

impl ConfigFile {
    fn add_setting(&mut self, location: &str, name: &str, value: &str, report: &mut ConfigReport) {
        if Flags::has_option(name) {
            let why = format!("{name} is an option of Ringlog; move it above [kafka]");
            return report.problem(location, why);
        }
        let origin = ConfigOrigin::new(format!("{location}: {name}"), SourcePriority::File);
        self.settings.push(GivenSetting::new(name, value, origin, ConfigDialect::Ringlog));
    }
}

struct SourceText<'a> {
    path: &'a str,
    text: &'a str,
}

impl SourceText<'_> {
    fn line_index(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    /// `path:line` of a byte offset.
    fn origin(&self, offset: usize) -> String {
        format!("{}:{}", self.path, self.line_index(offset) + 1)
    }

    fn toml_error(&self, error: &toml::de::Error) -> String {
        let offset = error.span().map_or(0, |span| span.start);
        let line = self.text.lines().nth(self.line_index(offset)).unwrap_or_default().trim();
        // Only the first word is quoted, because a secret may follow without an equals sign.
        let key = line.split(['=', ' ', '\t', ':']).next().unwrap_or_default().trim();
        let mut message = format!("{}: {key}: {}", self.origin(offset), error.message());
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
            _ => self.text.get(value.span()).unwrap_or_default().to_string(),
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

/// What to write instead of `key`, which is not the name of an option.
fn unknown_option(key: &str) -> String {
    let dashed = key.replace(['_', '.'], "-");
    if Flags::has_option(&dashed) {
        format!("instead of {key}, write `{dashed} = …` at the top of the file")
    } else if key.contains('.') || key == "listeners" {
        format!("{key} is not an option; Kafka's broker settings go below a line [kafka]")
    } else {
        format!("{key} is not an option; `ringlog --help` lists them")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Vec<String> {
        let settings = parse("my.toml", text, &mut ConfigReport::default()).settings.into_iter();
        settings.map(|it| format!("{}={}", it.name, it.given.value)).collect()
    }

    #[track_caller]
    fn assert_refused(text: &str, origin: &str, advice: &str) {
        let mut report = ConfigReport::default();
        parse("my.toml", text, &mut report);
        let [error] = &report.problems[..] else { panic!("{report:?}") };
        assert!(error.starts_with(origin) && error.contains(advice), "{error}");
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
    fn a_secret_behind_a_tab_is_not_quoted() {
        for text in ["ssl.key.password\thunter2", "set = ['ssl.key.password\thunter2']"] {
            let mut report = ConfigReport::default();
            parse("my.toml", text, &mut report);
            assert!(!report.problems[0].contains("hunter2"), "{report:?}");
        }
    }

    #[test]
    fn a_bad_value_is_told_with_its_line() {
        assert_refused("set = [\n'num.partitions=1',\n'x.y']", "my.toml:3: ", "x.y");
        assert_refused("\nset = 'num.partitions=1'", "my.toml:2: set: ", "sequence");
        assert_refused("\nio = 'fast'", "my.toml:2: io: ", "`buffered`");
        assert_refused("\nmemory = 4G", "my.toml:2: memory: ", "quoted");
    }

    #[test]
    fn a_key_in_the_wrong_table_is_told_where_to_go() {
        assert_refused("data_dir = '/x'", "my.toml:1: ", "`data-dir = …`");
        assert_refused("log.dirs = '/x'", "my.toml:1: ", "below a line [kafka]");
        assert_refused("[kafka]\nmemory = '1G'", "my.toml:2: ", "above [kafka]");
        assert_refused("colour = 1", "my.toml:1: ", "--help");
    }

    #[test]
    fn unquoted_names_that_conflict_are_told_to_take_quotes() {
        let text = "[kafka]\nmax.connections = 9\nmax.connections.per.ip = 3";
        assert_refused(text, "my.toml:3: ", "\"max.connections.per.ip\" =");
    }
}
