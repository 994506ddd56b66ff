//! Finds the directories: `--data-dir`, or Kafka's `log.dirs`, `log.dir` and `metadata.log.dir`.

use std::path::{Path, PathBuf};

use ringlog_metadata::cluster::directories::{CORDONED, check_cordoned};
use ringlog_wire::Uuid;

use crate::error::invalid;
use crate::origin::{ConfigOrigin, ConfigReport, GivenValue, SourcePriority};
use crate::sources::{ConfigInputs, overrides};
use crate::volumes;

const DEFAULT: &str = "./ringlog-data";
/// A `server.properties` that names no directory means this one.
const KAFKA_DEFAULT: &str = "/tmp/kafka-logs";
/// The most log directories. Each costs threads, and file descriptors on every shard.
const LOG_DIRS_MAX: usize = 64;

/// The directories of a node.
pub(crate) struct NodeDirectories {
    /// The one that has the node's metadata.
    pub data_dir: PathBuf,
    pub log_dirs: Vec<PathBuf>,
    pub lost: Vec<Uuid>,
    /// Where the log directories were given.
    pub origin: Option<ConfigOrigin>,
}

pub(crate) fn resolve(sources: &ConfigInputs, report: &mut ConfigReport) -> NodeDirectories {
    let (log_dirs, origin) = log_dirs(sources, report);
    let metadata = sources.setting("metadata.log.dir").filter(|it| !it.value.trim().is_empty());
    let mut data_dir = log_dirs.first().cloned().unwrap_or_default();
    if let Some(given) = metadata {
        let path = PathBuf::from(given.value.trim());
        let same = log_dirs.iter().find(|dir| absolute(dir) == absolute(&path));
        if same.is_none() {
            check_apart(&[&log_dirs[..], std::slice::from_ref(&path)].concat(), &given, report);
        }
        data_dir = same.cloned().unwrap_or(path);
    }
    if let Some(given) = sources.setting(CORDONED) {
        report.check(given.origin, check_cordoned(&given.value, &log_dirs));
    }
    let lost = sources.option("--lost-dirs", sources.flags.lost_dirs.as_ref());
    let lost = lost.and_then(|given| {
        let id =
            |it: &str| it.parse().map_err(|_| invalid!("expected a directory.id, found {it:?}"));
        report.check(given.origin.clone(), given.items().map(id).collect::<Result<_, _>>())
    });
    NodeDirectories { data_dir, log_dirs, lost: lost.unwrap_or_default(), origin }
}

fn log_dirs(
    sources: &ConfigInputs,
    report: &mut ConfigReport,
) -> (Vec<PathBuf>, Option<ConfigOrigin>) {
    let list = sources.setting("log.dirs");
    let single = sources.setting("log.dir");
    if let (Some(list), Some(single)) = (&list, &single) {
        report.overridden(single, list);
    }
    let setting = list.or(single);
    if let Some(path) = &sources.flags.data_dir
        && let Some(option) = sources.option("--data-dir", Some(path.display()))
        && overrides(&option, setting.as_ref(), report)
    {
        let is_plain = !option.value.is_empty() && !option.value.contains(',');
        let is_default = option.origin.level == SourcePriority::File;
        if is_default && sources.flags.find_kafka_volume == Some(true) {
            let found = report.check(&option.origin, volumes::find(Path::new("/"), path));
            if let Some(other) = found.as_ref().filter(|found| *found != path) {
                let why = format!("Kafka's volume at {} is used instead", other.display());
                report.warn(&option.origin, why);
            }
            return (vec![found.unwrap_or(path.clone())], Some(option.origin));
        }
        let paths = if is_plain { vec![path.clone()] } else { paths_of(&option, report) };
        // A flag that picks some of a broker's directories would leave the others' partitions out.
        let is_picked = |item: &str| paths.iter().any(|path| path == Path::new(item));
        if let Some(it) =
            setting.filter(|it| it.items().any(is_picked) && !it.items().all(is_picked))
        {
            let why =
                format!("--data-dir names only a part of {:?}. Remove one of the two", it.value);
            report.problem(&it.origin, why);
        }
        return (paths, Some(option.origin));
    }
    match setting {
        Some(setting) => (paths_of(&setting, report), Some(setting.origin)),
        None if sources.properties_file.is_some() => {
            let why =
                format!("is not set, so the data is kept in Kafka's default, {KAFKA_DEFAULT}");
            report.warn("log.dirs", why);
            (vec![KAFKA_DEFAULT.into()], None)
        }
        None => (vec![DEFAULT.into()], None),
    }
}

fn paths_of(given: &GivenValue, report: &mut ConfigReport) -> Vec<PathBuf> {
    let paths: Vec<PathBuf> = given.items().map(PathBuf::from).collect();
    match paths.len() {
        0 => report.problem(&given.origin, "expected a directory, found none"),
        1..=LOG_DIRS_MAX => check_apart(&paths, given, report),
        _ => report.problem(&given.origin, format!("expected at most {LOG_DIRS_MAX} directories")),
    }
    paths
}

/// A path as clients see it: absolute, and without a slash at its end.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into()).components().collect()
}

/// Reports a directory that is given twice, or that lies inside another.
fn check_apart(paths: &[PathBuf], given: &GivenValue, report: &mut ConfigReport) {
    let mut sorted: Vec<_> = paths.iter().map(|path| absolute(path)).collect();
    sorted.sort();
    if let Some([outer, inner]) = sorted.windows(2).find(|it| it[1].starts_with(&it[0])) {
        let why = if outer == inner {
            format!("{} is given twice", inner.display())
        } else {
            format!("{} lies inside {}", inner.display(), outer.display())
        };
        report.problem(&given.origin, why);
    }
}
