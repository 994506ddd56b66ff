//! Compares the `.log` bytes of all replicas of every partition.
//!
//! Each replica rolls and deletes segments independently, so its files are read as one sequence of
//! batches, starting at the batch that holds the log start offset. Replicas also compact
//! independently, so no experiment here rolls a segment of a compacted topic. With tiered storage,
//! the comparison begins at the first offset that all replicas still have on their disks.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_testkit::Failure;

use super::harness::{Cluster, Kind, require};
use crate::promises::Promises;

// | 0 base offset i64 | 8 length of the rest i32 | 12 ... | 23 last offset delta i32 | 27 ...
const LENGTH: Range<usize> = 8..12;
const LAST_OFFSET_DELTA: Range<usize> = 23..27;

/// How far logs are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// Up to the high watermark. Use this while the cluster is under load.
    HighWatermark,
    /// To the last byte.
    LogEnd,
}

/// The end of every experiment: compares the replicas and stops the Ringlogs cleanly.
pub fn finish(mut cluster: Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    compare(&mut cluster, Until::LogEnd, promises)?;
    for id in cluster.ids() {
        if cluster.kind(id) == Kind::Ringlog {
            cluster.stop_broker(id)?;
        }
    }
    Ok(())
}

/// Waits for full ISRs and compares the replicas. Any difference is an error.
pub fn compare(
    cluster: &mut Cluster<'_>,
    until: Until,
    promises: &mut Promises,
) -> Result<(), Failure> {
    if let Some(prober) = cluster.prober.take_if(|_| until == Until::LogEnd) {
        prober.finish(promises)?;
    }
    let partitions = cluster.await_full_isrs()?;
    let starts = cluster.offsets(".*", "earliest")?;
    let ends = cluster.offsets(".*", "latest")?;
    let mut replicas = 0;
    let mut bytes = 0;
    for partition in &partitions {
        let name = format!("{}-{}", partition.topic, partition.index);
        let key = (partition.topic.clone(), partition.index);
        let (start, end) =
            starts.get(&key).zip(ends.get(&key)).ok_or(format!("{name} has no offsets"))?;
        let folders: Vec<_> =
            partition.replicas.iter().map(|id| cluster.data(*id).join(&name)).collect();
        // Retry: even without clients, a coordinator writes when a session or transaction expires.
        cluster.wait_until(&format!("the replicas of {name} are equal"), |cluster| {
            let mut start = *start;
            for id in partition.replicas.iter().filter(|_| cluster.is_tiered()) {
                start = start.max(first_segment(&cluster.data(*id).join(&name))?);
            }
            bytes += compare_folders(&folders, start..*end, until)?;
            Ok(())
        })?;
        replicas += folders.len();
    }
    let found = format!("{replicas} of {} partitions, {bytes} bytes a copy", partitions.len());
    promises.row("replicas with equal bytes", found, "all".into(), bytes > 0);
    Ok(())
}

/// Compares replicas, which must all hold the `committed` offsets. Returns the bytes per replica.
fn compare_folders(
    folders: &[PathBuf],
    committed: Range<i64>,
    until: Until,
) -> Result<u64, Failure> {
    let mut logs = folders.iter().map(|it| Batches::open(it)).collect::<Result<Vec<_>, _>>()?;
    let mut offset = committed.start;
    let mut bytes = 0;
    while until == Until::LogEnd || offset < committed.end {
        let batch = logs[0].next_from(committed.start)?;
        for (log, folder) in logs.iter_mut().zip(folders).skip(1) {
            if log.next_from(committed.start)? != batch {
                let one = folders[0].display();
                let other = folder.display();
                return Err(format!("{one} and {other} differ at offset {offset}").into());
            }
        }
        let Some(batch) = batch else { break };
        offset = last_offset(&batch)? + 1;
        bytes += batch.len() as u64;
    }
    require(offset >= committed.end, format!("all end at {offset}, before {}", committed.end))?;
    Ok(bytes)
}

/// The paths of a replica's segments, oldest first.
fn segments(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut paths = entries.map(|it| it.map(|it| it.path())).collect::<Result<Vec<_>, _>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
    paths.sort();
    Ok(paths)
}

/// The base offset of a replica's first segment. A log that was never written has no segment yet,
/// and begins at 0.
fn first_segment(folder: &Path) -> Result<i64, Failure> {
    let paths = segments(folder)?;
    let stem = paths.first().and_then(|path| path.file_stem()?.to_str());
    Ok(stem.map_or(Ok(0), str::parse)?)
}

fn last_offset(batch: &[u8]) -> Result<i64, Failure> {
    let delta = batch.get(LAST_OFFSET_DELTA).ok_or("a batch is cut off")?;
    let base = i64::from_be_bytes(batch[..LENGTH.start].try_into()?);
    Ok(base.saturating_add(i32::from_be_bytes(delta.try_into()?).into()))
}

/// The unread segments of one replica, the newest first.
struct Batches(Vec<BufReader<File>>);

impl Batches {
    fn open(folder: &Path) -> Result<Self, Failure> {
        Ok(Self(
            segments(folder)?
                .iter()
                .rev()
                .map(|it| File::open(it).map(BufReader::new))
                .collect::<Result<_, _>>()?,
        ))
    }

    /// The next batch whose last offset is at least `start`. An open segment may end in zeros.
    fn next_from(&mut self, start: i64) -> Result<Option<Vec<u8>>, Failure> {
        while let Some(segment) = self.0.last_mut() {
            let mut batch = Vec::new();
            segment.take(LENGTH.end as u64).read_to_end(&mut batch)?;
            if batch.iter().all(|byte| *byte == 0) {
                self.0.pop();
                continue;
            }
            let length =
                u32::from_be_bytes(batch.get(LENGTH).ok_or("a batch is cut off")?.try_into()?);
            segment.take(length.into()).read_to_end(&mut batch)?;
            if last_offset(&batch)? >= start {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use ringlog_testkit::TemporaryFolder;

    use super::*;

    /// Each letter is a batch of one record, and `|` begins a new segment.
    fn are_equal(logs: [&str; 2], committed: Range<i64>, until: Until) -> bool {
        let root = TemporaryFolder::empty();
        let folders = ["one", "other"].map(|name| root.path().join(name));
        for (log, folder) in logs.iter().zip(&folders) {
            fs::create_dir(folder).unwrap();
            let mut offsets = 0i64..;
            for (index, segment) in log.split('|').enumerate() {
                let batches = segment.bytes().zip(&mut offsets).flat_map(|(letter, offset)| {
                    [&offset.to_be_bytes()[..], &16u32.to_be_bytes(), &[0; 15], &[letter]].concat()
                });
                fs::write(folder.join(format!("{index}.log")), batches.collect::<Vec<_>>())
                    .unwrap();
            }
        }
        compare_folders(&folders, committed, until).is_ok()
    }

    #[test]
    fn only_segment_boundaries_and_deleted_records_may_differ() {
        assert!(are_equal(["a|bc", "ab|c"], 0..3, Until::LogEnd), "other boundaries");
        assert!(are_equal(["abc", "xbc"], 1..3, Until::LogEnd), "before the log start");
        assert!(are_equal(["ab", "abc"], 0..2, Until::HighWatermark), "not yet committed");
        assert!(!are_equal(["ab", "abc"], 0..2, Until::LogEnd), "a longer follower");
        assert!(!are_equal(["abc", "axc"], 0..3, Until::HighWatermark), "one byte");
        assert!(!are_equal(["ab", "ab"], 0..3, Until::LogEnd), "missing everywhere");
    }
}
