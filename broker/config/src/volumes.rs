//! Finds the volume of a Kafka container whose image was replaced with Ringlog's. Kafka's images
//! have their own default directories, so their compose files often name none.
//!
//! Invariant: the broker never starts empty beside such a volume. It uses the volume, or refuses.
#![allow(clippy::disallowed_methods, reason = "this runs before there is a shard")]

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::{InvalidValue, invalid};

/// Where the images of Apache, Confluent and Bitnami keep their data. A volume for that data is
/// mounted at one of the two paths of a pair, or between them.
const VOLUMES: [(&str, &str); 4] = [
    ("var/lib/kafka", "var/lib/kafka/data"),
    ("bitnami", "bitnami/kafka/data"),
    ("tmp/kafka-logs", "tmp/kafka-logs"),
    ("tmp/kraft-combined-logs", "tmp/kraft-combined-logs"),
];

/// The kernel's list of mounts. The second word of each line is a mount point.
const MOUNTS: &str = "proc/self/mounts";

/// Whether a directory has files. One that cannot be read counts as having some.
fn has_data(dir: &Path) -> bool {
    match std::fs::read_dir(dir) {
        Ok(mut entries) => entries.any(|it| it.is_ok_and(|it| it.file_name() != "lost+found")),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Those of Kafka's directories that lie on a volume. All of them exist in Ringlog's image, so only
/// the list of mounts can tell.
fn on_volumes(root: &Path) -> Result<Vec<PathBuf>, InvalidValue> {
    let mounts = std::fs::read(root.join(MOUNTS)).map_err(|error| {
        invalid!("cannot read /{MOUNTS}: {error}. Name the directory with KAFKA_LOG_DIRS")
    })?;
    let mounts = String::from_utf8_lossy(&mounts);
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1)?.strip_prefix('/'));
    let points: Vec<_> = points.map(Path::new).collect();
    let mounted = VOLUMES.iter().filter(|(top, dir)| {
        points.iter().any(|point| point.starts_with(top) && Path::new(dir).starts_with(point))
    });
    Ok(mounted.map(|(_, dir)| root.join(dir)).collect())
}

/// The data directory to use in place of `own`, which is the image's default. `root` is `/`.
///
/// # Errors
/// There is more than one answer. The text says what to do.
pub(crate) fn find(root: &Path, own: &Path) -> Result<PathBuf, InvalidValue> {
    let all = VOLUMES.iter().map(|(_, dir)| root.join(dir)).chain([own.into()]);
    let mut candidates: Vec<_> = all.filter(|dir| has_data(dir)).collect();
    if candidates.is_empty() {
        candidates = on_volumes(root)?;
    }
    match &candidates[..] {
        [] => Ok(own.into()),
        [only] => Ok(only.into()),
        [one, other, ..] => Err(invalid!(
            "the data may be in {} or in {}. Name the right directory with KAFKA_LOG_DIRS",
            one.display(),
            other.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer in a container that has these files. A path that ends with `/` is a directory,
    /// and one that begins with `/` is a mount point.
    fn respond(paths: &[&str]) -> Result<String, InvalidValue> {
        let root = std::env::temp_dir().join(format!("ringlog-volumes-{}", std::process::id()));
        for dir in VOLUMES.iter().map(|(_, dir)| *dir).chain(["proc/self"]) {
            std::fs::create_dir_all(root.join(dir)).unwrap();
        }
        let mut mounts = String::from("overlay / overlay rw 0 0\n");
        for path in paths {
            if path.starts_with('/') {
                mounts += &format!("/dev/vda {path} ext4 rw 0 0\n");
                continue;
            }
            let (dir, file) = path.rsplit_once('/').unwrap();
            std::fs::create_dir_all(root.join(dir)).unwrap();
            if !file.is_empty() {
                std::fs::write(root.join(path), "").unwrap();
            }
        }
        std::fs::write(root.join(MOUNTS), mounts).unwrap();
        let found = find(&root, &root.join("own"));
        std::fs::remove_dir_all(&root).unwrap();
        found.map(|dir| dir.strip_prefix(&root).unwrap().display().to_string())
    }

    #[test]
    fn a_volume_of_kafka_is_used_and_a_doubt_is_refused() {
        let confluent = "var/lib/kafka/data";
        let bitnami = "bitnami/kafka/data";
        for (paths, expected) in [
            (&["own/"][..], "own"),
            (&["var/lib/kafka/data/meta.properties", "own/"], confluent),
            (&["/var/lib/kafka/data", "tmp/kafka-logs/lost+found/"], confluent),
            (&["/bitnami"], bitnami),
            (&["/bitnami/kafka"], bitnami),
            (&["/tmp", "/var/lib/kafka/log", "/bitnami/kafka/config"], "own"),
            (&["/var/lib/kafka/data", "tmp/kafka-logs/meta.properties"], "tmp/kafka-logs"),
            (&["/var/lib/kafka/data", "own/meta.properties"], "own"),
        ] {
            assert_eq!(respond(paths).as_deref(), Ok(expected), "{paths:?}");
        }
        for (paths, advice) in [
            (&["bitnami/kafka/data/meta.properties", "own/meta.properties"][..], "KAFKA_LOG_DIRS"),
            (&["/bitnami", "/var/lib/kafka"], "KAFKA_LOG_DIRS"),
        ] {
            assert!(respond(paths).unwrap_err().to_string().contains(advice), "{paths:?}");
        }
    }
}
