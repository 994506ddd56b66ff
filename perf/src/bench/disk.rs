//! Keeps the disk busy beside a workload, as another program on the same machine would.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use rustix::fs::{FallocateFlags, OFlags};

use super::spec::DiskWork;

/// The space that is allocated for the file. Writing starts over when it is full.
const FILE_BYTES: u64 = 4 << 30;
/// The alignment in bytes that direct I/O needs for buffers, positions and lengths.
const ALIGN: usize = 4096;

/// A file whose space is allocated but not yet written, like a new segment of a log.
pub struct DiskLoad {
    path: PathBuf,
    file: File,
    write_bytes: usize,
}

impl DiskLoad {
    /// Creates the file in `folder`.
    ///
    /// # Errors
    /// When the sizes do not suit direct I/O, or the file cannot be created.
    pub fn prepare(folder: &Path, work: DiskWork) -> Result<Self, Failure> {
        let write_bytes = work.block_bytes.saturating_mul(work.depth);
        let fits = (1..=FILE_BYTES).contains(&(write_bytes as u64));
        if !fits || !work.block_bytes.is_multiple_of(ALIGN) {
            return Err(format!(
                "beside-disk: block-bytes must be a multiple of {ALIGN}, and block-bytes times \
                 depth must be between {ALIGN} and {FILE_BYTES}"
            )
            .into());
        }
        let path = folder.join("beside.dat");
        let file = allocate(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path, file, write_bytes })
    }

    /// Writes and flushes for `duration`, removes the file, and returns the megabytes per second.
    pub fn run(self, duration: Duration) -> io::Result<f64> {
        let memory = vec![0x5a_u8; self.write_bytes + ALIGN];
        let block = &memory[memory.as_ptr().align_offset(ALIGN)..][..self.write_bytes];
        let bytes = self.write_bytes as u64;
        let end = Instant::now() + duration;
        let mut writes = 0;
        while Instant::now() < end {
            self.file.write_all_at(block, writes % (FILE_BYTES / bytes) * bytes)?;
            self.file.sync_data()?;
            writes += 1;
        }
        fs::remove_file(&self.path)?;
        Ok((writes * bytes) as f64 / 1e6 / duration.as_secs_f64())
    }
}

fn allocate(path: &Path) -> io::Result<File> {
    let direct = OFlags::DIRECT.bits() as i32;
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(direct)
        .open(path)?;
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES)?;
    file.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_that_do_not_suit_direct_io_are_refused() {
        for (block_bytes, depth) in [(0, 1), (100, 1), (4096, 0), (4096, usize::MAX), (1 << 40, 1)]
        {
            let outcome = DiskLoad::prepare(Path::new("/nowhere"), DiskWork { block_bytes, depth });
            assert!(outcome.err().unwrap().to_string().starts_with("beside-disk: "));
        }
    }
}
