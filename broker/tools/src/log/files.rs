//! Finds the files under a path, and reads the small ones.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::checkpoint::partition::PARTITION_METADATA;
use ringlog_storage::producer::ProducerTable;
use ringlog_storage::transaction::{self, AbortedTxn};

/// The largest file that is read whole, in bytes: a snapshot of five million producers.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 20;
/// The suffixes that a file's name gets while the file is being compacted or deleted.
const TRANSITIONS: [&str; 3] = [".cleaned", ".swap", ".deleted"];

/// What a file holds, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFileKind {
    Segment,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
    MetadataSnapshot,
}

/// A file in one of Kafka's binary formats.
#[derive(Clone, Debug)]
pub struct LogFile {
    pub path: PathBuf,
    pub kind: LogFileKind,
    /// The offset in its name, or 0.
    pub offset: i64,
    /// One of [`TRANSITIONS`], or empty.
    transition: &'static str,
}

impl LogFile {
    fn of(path: PathBuf) -> Option<LogFile> {
        let name = name_of(&path);
        let transition = TRANSITIONS.into_iter().find(|it| name.ends_with(it)).unwrap_or("");
        let (stem, suffix) = name.strip_suffix(transition)?.rsplit_once('.')?;
        let kind = match suffix {
            "log" => LogFileKind::Segment,
            "index" => LogFileKind::OffsetIndex,
            "timeindex" => LogFileKind::TimeIndex,
            "txnindex" => LogFileKind::TransactionIndex,
            "snapshot" => LogFileKind::ProducerSnapshot,
            "checkpoint" => LogFileKind::MetadataSnapshot,
            _ => return None,
        };
        let offset = stem.parse().unwrap_or(0).max(0);
        Some(LogFile { path, kind, offset, transition })
    }

    /// The path of the same segment's file with another suffix.
    pub fn sibling(&self, suffix: &str) -> PathBuf {
        let name = name_of(&self.path).trim_end_matches(self.transition);
        self.path.with_file_name(name).with_extension(format!("{suffix}{}", self.transition))
    }

    /// The `.log` file of the same segment.
    pub fn segment(&self) -> LogFile {
        LogFile { path: self.sibling("log"), kind: LogFileKind::Segment, ..*self }
    }
}

/// The file or directory that the user has named. Paths are absolute, so that their parent
/// directories can be found.
pub enum TargetPath {
    File(LogFile),
    Partition(PathBuf),
    /// A data directory and its partitions.
    Data(PathBuf, Vec<PathBuf>),
}

impl TargetPath {
    pub fn of(path: &Path) -> io::Result<TargetPath> {
        let path = path.canonicalize()?;
        if !path.is_dir() {
            let expected =
                "expected a .log, .index, .timeindex, .txnindex, .snapshot or .checkpoint";
            return LogFile::of(path)
                .map(TargetPath::File)
                .ok_or_else(|| io::Error::other(expected));
        }
        let mut partitions = list(&path)?;
        partitions.retain(|dir| dir.is_dir() && partition_of(dir).is_some());
        if path.join(META_PROPERTIES).exists() || !partitions.is_empty() {
            Ok(TargetPath::Data(path, partitions))
        } else if path.join(PARTITION_METADATA).exists() || !files_in(&path)?.is_empty() {
            Ok(TargetPath::Partition(path))
        } else {
            Err(io::Error::other("not a data directory or a partition directory"))
        }
    }
}

/// The last part of a path.
pub fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or("")
}

/// The topic and the number in the name of a partition's directory.
pub fn partition_of(dir: &Path) -> Option<(String, i32)> {
    let (topic, number) = name_of(dir).rsplit_once('-')?;
    Some((topic.into(), number.parse().ok()?))
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(dir)?.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// A directory's files in the order of their offsets, without those in transition.
pub fn files_in(dir: &Path) -> io::Result<Vec<LogFile>> {
    let files = list(dir)?.into_iter().filter_map(LogFile::of);
    Ok(files.filter(|file| file.transition.is_empty()).collect())
}

/// Opens a regular file, and gives its size. A pipe or a device could block for ever.
///
/// # Errors
/// The path cannot be opened, or is not a regular file.
#[allow(clippy::disallowed_methods, reason = "a tool that runs outside of any broker")]
pub fn open(path: &Path) -> io::Result<(File, u64)> {
    match fs::metadata(path)? {
        found if found.is_file() => Ok((File::open(path)?, found.len())),
        _ => Err(io::Error::other("not a regular file")),
    }
}

/// An error that stands for damage.
pub fn invalid(what: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

/// Reads a whole file and parses it.
///
/// # Errors
/// The file cannot be read, is too large, or is rejected by `parse`.
pub fn parse<T, E: Display>(path: &Path, parse: impl Fn(&[u8]) -> Result<T, E>) -> io::Result<T> {
    let (mut file, size) = open(path)?;
    if size > SMALL_FILE_BYTES_MAX {
        return Err(invalid(format!("{size} bytes is too large for this type of file")));
    }
    let mut bytes = vec![0; size as usize];
    file.read_exact(&mut bytes)?;
    parse(&bytes).map_err(invalid)
}

pub fn read_producers(path: &Path) -> io::Result<ProducerTable> {
    parse(path, |bytes| ProducerTable::decode_snapshot(bytes, usize::MAX))
}

pub fn read_aborted(path: &Path, base_offset: i64) -> io::Result<Vec<AbortedTxn>> {
    parse(path, |bytes| transaction::decode_index(base_offset, bytes))
}
