//! Looks into the data directory of a running broker, Ringlog or Apache Kafka.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ringlog_testkit::Failure;

/// A data directory. Methods that take a topic are about its partition 0.
pub struct DataDir(pub PathBuf);

impl DataDir {
    /// The partition's directory.
    pub fn partition(&self, topic: &str) -> PathBuf {
        self.0.join(format!("{topic}-0"))
    }

    /// The path of a segment's file, such as its `log` or `index.swap`.
    pub fn file(&self, topic: &str, base_offset: i64, extension: &str) -> PathBuf {
        self.partition(topic).join(format!("{base_offset:020}.{extension}"))
    }

    /// The base offset and the extension of each file that is named after an offset, in order.
    pub fn files(&self, topic: &str) -> Result<Vec<(i64, String)>, Failure> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.partition(topic))? {
            if let Some((stem, extension)) = entry?.file_name().to_string_lossy().split_once('.')
                && let Ok(base_offset) = stem.parse()
            {
                files.push((base_offset, extension.to_string()));
            }
        }
        files.sort();
        Ok(files)
    }

    /// The segments' base offsets, in order.
    pub fn segments(&self, topic: &str) -> Result<Vec<i64>, Failure> {
        let logs = self.files(topic)?.into_iter().filter(|(_, extension)| extension == "log");
        Ok(logs.map(|(base_offset, _)| base_offset).collect())
    }

    /// The first dirty offset in `cleaner-offset-checkpoint`; 0 if the log was never cleaned.
    pub fn cleaned_offset(&self, topic: &str) -> i64 {
        let text = fs::read_to_string(self.0.join("cleaner-offset-checkpoint")).unwrap_or_default();
        let prefix = format!("{topic} 0 ");
        text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).unwrap_or(0)
    }
}

/// Bytes of disk space taken below a directory. Files that vanish meanwhile count as empty.
pub fn used_bytes(path: &Path) -> u64 {
    let bytes_of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(path).into_iter().flatten().flatten().map(bytes_of).sum()
}
