//! Finds the files of settings that were mounted for one of Kafka's container images.
//! `broker/docs/starting/containers.md` lists them for operators.
//!
//! Invariants: each such file is obeyed as its image would obey it, or the node does not start. A
//! node without `--kafka-image-root` looks at none of them, so a host's own Kafka does not matter.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::environment::DIRECTORY_VARIABLE;
use crate::origin::SourcePriority;
use crate::sources::ConfigInputs;

/// What the images do with a file at some place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileUse {
    /// The image reads the file, and the `KAFKA_*` variables override it.
    BelowVariables,
    /// The image reads the file, and ignores the variables.
    InsteadOfVariables,
    /// Whether the file is read, overwritten or ignored depends on the image and on the command.
    Uncertain,
    /// The image runs or expands the file to make its settings.
    Program,
}

const PLACES: [(&str, FileUse); 14] = [
    ("mnt/shared/config/server.properties", FileUse::BelowVariables),
    ("opt/bitnami/kafka/config/server.properties", FileUse::InsteadOfVariables),
    ("bitnami/kafka/config/server.properties", FileUse::InsteadOfVariables),
    ("opt/bitnami/kafka/conf/server.properties", FileUse::InsteadOfVariables),
    ("bitnami/kafka/conf/server.properties", FileUse::InsteadOfVariables),
    ("etc/kafka/docker/bash-config", FileUse::Program),
    ("etc/kafka/docker/configure", FileUse::Program),
    ("etc/kafka/docker/configureDefaults", FileUse::Program),
    ("etc/kafka/docker/launch", FileUse::Program),
    ("etc/confluent/docker/kafka.properties.template", FileUse::Program),
    ("opt/bitnami/scripts/kafka-env.sh", FileUse::Program),
    ("opt/bitnami/scripts/kafka/setup.sh", FileUse::Program),
    ("opt/bitnami/scripts/libkafka.sh", FileUse::Program),
    ("opt/kafka/custom-config/server.config", FileUse::Program),
];

/// The folders in which images install Kafka or its settings. Their layouts differ from version to
/// version, so any file with one of the [`FILE_NAMES`] below them is [`FileUse::Uncertain`].
const SEARCHED: [&str; 8] =
    ["bitnami", "config", "etc/confluent", "etc/kafka", "kafka", "mnt/shared", "opt", "usr/local"];
const FILE_NAMES: [&str; 2] = ["server.properties", "kafka.properties"];
/// How many folders deep the search goes. That reaches `opt/bitnami/kafka/config/kraft`.
const DEPTH_MAX: usize = 4;

/// A `server.properties` with its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PropertiesFile {
    pub path: String,
    pub bytes: Vec<u8>,
}

/// Adds the files below `root` to the `sources`, which do not have the variables' settings yet.
pub(crate) fn add(sources: &mut ConfigInputs, root: &Path) {
    let mut places = Vec::from(PLACES.map(|(path, usage)| (root.join(path), usage)));
    let mut bitnami_dir = root.join("bitnami/kafka/config");
    if let Some(dir) = sources.variables.get(DIRECTORY_VARIABLE).filter(|dir| !dir.is_empty()) {
        bitnami_dir = root.join(dir.trim_start_matches('/'));
        places.push((bitnami_dir.join("server.properties"), FileUse::InsteadOfVariables));
    }
    // Bitnami's image copies the mounted directory over its own, so the later file wins.
    let others = ["opt/bitnami/kafka/conf", "bitnami/kafka/conf", "opt/bitnami/kafka/config"];
    for dir in others.map(|dir| root.join(dir)).into_iter().chain([bitnami_dir]) {
        let path = dir.join("kafka_jaas.conf");
        if !is_absent(&path) {
            sources.jaas_file = Some((path.display().to_string(), "Bitnami's JAAS file"));
        }
    }
    // `kafka-server-start` reads only the file that it is given.
    if sources.is_file_complete {
        return;
    }
    // An operator who names a file has settled the doubt about the others.
    if sources.properties_file.is_none() {
        let mut found = Vec::new();
        for dir in SEARCHED {
            search(&root.join(dir), DEPTH_MAX, &mut found);
        }
        found.retain(|path| places.iter().all(|(known, _)| known != path));
        found.sort();
        places.extend(found.into_iter().map(|path| (path, FileUse::Uncertain)));
    }
    for (path, usage) in places {
        if !is_absent(&path) {
            add_one(sources, path, usage);
        }
    }
}

/// Adds the files with one of the [`FILE_NAMES`] in `dir`, and down to `depth` folders below it.
fn search(dir: &Path, depth: usize, found: &mut Vec<PathBuf>) {
    found.extend(
        FILE_NAMES
            .iter()
            .map(|name| dir.join(name))
            .filter(|path| path.is_symlink() || path.exists()),
    );
    // A data directory can have a folder for each of 50,000 partitions.
    if depth == 0 || dir.join("meta.properties").exists() {
        return;
    }
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        // Kubernetes keeps a second copy of each mounted file in a hidden folder.
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !is_hidden && entry.path().is_dir() {
            search(&entry.path(), depth - 1, found);
        }
    }
}

fn add_one(sources: &mut ConfigInputs, path: PathBuf, usage: FileUse) {
    let name = path.display().to_string();
    let bytes = match (usage, read(&path)) {
        (FileUse::Program, _) => {
            let why = "Kafka's image makes its settings with this file, and Ringlog cannot run it. \
                       Put the settings that it makes into /mnt/shared/config/server.properties, \
                       and then remove the file";
            return sources.report.problem(name, why);
        }
        (FileUse::Uncertain, _) => {
            let why = format!(
                "Kafka's images read this file only with some commands. If the broker needs its \
                 settings, set RINGLOG_CONFIG={name}, and the KAFKA_* variables will override \
                 them. Otherwise, remove the file from the container"
            );
            return sources.report.problem(name, why);
        }
        (_, Err(error)) => {
            let why = format!(
                "Kafka's image takes its settings from this file, which cannot be read: {error}. \
                 Mount a file that the container's user may read"
            );
            return sources.report.problem(name, why);
        }
        (_, Ok(bytes)) => bytes,
    };
    match &sources.properties_file {
        None => sources.add_properties(&name, &bytes, SourcePriority::MountedFile),
        Some(other) if other.bytes == bytes => {}
        Some(other) => {
            let why = format!(
                "this file differs from {}, and a broker has only one. Put all settings into one \
                 of them, and then remove the other",
                other.path
            );
            return sources.report.problem(name, why);
        }
    }
    if usage == FileUse::InsteadOfVariables {
        sources.is_file_complete = true;
    }
}

/// A broken link or a directory that cannot be searched may hide settings, so neither is absent.
#[allow(clippy::disallowed_methods, reason = "this runs before there is a shard")]
fn is_absent(path: &Path) -> bool {
    match std::fs::symlink_metadata(path) {
        Ok(_) => false,
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

#[allow(clippy::disallowed_methods, reason = "this runs before there is a shard")]
fn read(path: &Path) -> io::Result<Vec<u8>> {
    std::fs::read(path)
}
