//! Finds the data directory: `--data-dir`, or Kafka's `log.dirs` or `log.dir`.

use std::path::{Path, PathBuf};

use crate::origin::{Given, Origin, Report};
use crate::sources::{Sources, overrides};

const DEFAULT: &str = "./ringlog-data";
/// A `server.properties` that names no directory means this one.
const KAFKA_DEFAULT: &str = "/tmp/kafka-logs";

const ONE_DIRECTORY_ONLY: &str = "Ringlog has only one log directory. For a new broker, give one \
    directory, and combine several disks with RAID or LVM. To replace an Apache broker that has \
    several directories, do not pick one of them: start Ringlog with a new node id and an empty \
    directory, and move the partitions with kafka-reassign-partitions";

/// Returns the directory, and the place where it was given.
pub(crate) fn resolve(sources: &Sources, report: &mut Report) -> (PathBuf, Option<Origin>) {
    let (list, single) = (sources.setting("log.dirs"), sources.setting("log.dir"));
    if let (Some(list), Some(single)) = (&list, &single) {
        report.overridden(single, list);
    }
    let setting = list.or(single);
    if let Some(path) = &sources.flags.data_dir
        && let Some(option) = sources.option("--data-dir", Some(path.display()))
        && overrides(&option, setting.as_ref(), report)
    {
        // A flag that picks one of a broker's directories would leave the others' partitions out.
        let has_path = |setting: &Given| setting.items().any(|item| Path::new(item) == path);
        if let Some(setting) = setting.filter(has_path) {
            only_directory(&setting, report);
        }
        let is_plain = !option.value.is_empty() && !option.value.contains(',');
        let path = if is_plain { path.clone() } else { only_directory(&option, report) };
        return (path, Some(option.origin));
    }
    match setting {
        Some(setting) => (only_directory(&setting, report), Some(setting.origin)),
        None if sources.has_properties_file => {
            let why =
                format!("is not set, so the data is kept in Kafka's default, {KAFKA_DEFAULT}");
            report.warn("log.dirs", why);
            (KAFKA_DEFAULT.into(), None)
        }
        None => (DEFAULT.into(), None),
    }
}

fn only_directory(given: &Given, report: &mut Report) -> PathBuf {
    let directories: Vec<_> = given.items().collect();
    match directories.len() {
        0 => report.problem(&given.origin, "expected a directory, found none"),
        1 => {}
        count => {
            let why = format!("{:?} names {count} directories. {ONE_DIRECTORY_ONLY}", given.value);
            report.problem(&given.origin, why);
        }
    }
    directories.first().map(PathBuf::from).unwrap_or_default()
}
