//! Measures what disks and cores give to a program that does nothing else.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;

use crate::error::Error;
use crate::interrupt;
use crate::machine::on_cpus;

/// The size of one write or copy.
const PIECE_BYTES: usize = 1 << 20;
/// How many writes each disk has in flight.
const WRITERS: usize = 8;
/// A writer flushes its file and begins a new one after this many pieces, as a broker does.
const PIECES_PER_FILE: u64 = 64;
/// A core copies within this many pieces, which is more than its caches hold.
const PIECES_IN_MEMORY: usize = 64;
/// Direct I/O needs memory that is aligned to this many bytes.
const ALIGNMENT: usize = 4096;

/// Runs one thread for each item, and adds up the bytes per second that they return.
fn in_parallel<T: Send>(
    items: impl Iterator<Item = T>,
    work: impl Fn(T) -> Result<f64, Error> + Sync,
) -> Result<f64, Error> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|it| it.join().expect("a panic aborts the process")).sum()
    })
}

/// The bytes per second that the disks of these directories store together.
///
/// # Errors
/// A test file cannot be written in one of the directories.
pub fn write_rate(dirs: &[PathBuf], span: Duration) -> Result<f64, Error> {
    let files = dirs.iter().flat_map(|dir| {
        (0..WRITERS).map(|it| dir.join(format!("ringlog-self-test-{}-{it}", std::process::id())))
    });
    in_parallel(files, |path| {
        let rate = write_files(&path, span);
        let _ = fs::remove_file(&path);
        rate.map_err(|error| Error::io(format!("write {}", path.display()), error))
    })
}

fn write_files(path: &Path, span: Duration) -> io::Result<f64> {
    let mut memory = vec![0; PIECE_BYTES + ALIGNMENT];
    fastrand::fill(&mut memory);
    let piece = &memory[memory.as_ptr().align_offset(ALIGNMENT)..][..PIECE_BYTES];
    let began = Instant::now();
    let mut pieces = 0;
    let goes_on = || began.elapsed() < span && !interrupt::was_asked();
    while goes_on() {
        let file = create(path)?;
        for number in (0..PIECES_PER_FILE).take_while(|_| goes_on()) {
            file.write_all_at(piece, number * PIECE_BYTES as u64)?;
            pieces += 1;
        }
        file.sync_data()?;
    }
    Ok((pieces * PIECE_BYTES) as f64 / began.elapsed().as_secs_f64())
}

/// Creates an empty file for direct I/O, or for buffered I/O if its file system lacks that.
fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    let direct = options.clone().custom_flags(OFlags::DIRECT.bits() as i32).open(path);
    direct.or_else(|_| options.open(path))
}

/// The bytes per second that these CPUs together copy and checksum. A broker does both with each
/// batch.
///
/// # Errors
/// A thread cannot be restricted to its CPU.
pub fn copy_rate(cpus: &[usize], span: Duration) -> Result<f64, Error> {
    let copy = || {
        let mut memory = vec![1u8; PIECES_IN_MEMORY * PIECE_BYTES];
        let began = Instant::now();
        let mut pieces = 0;
        while began.elapsed() < span {
            let [from, to] =
                [0, PIECES_IN_MEMORY / 2].map(|it| (pieces + it) % PIECES_IN_MEMORY * PIECE_BYTES);
            memory.copy_within(from..from + PIECE_BYTES, to);
            std::hint::black_box(crc_fast::crc32_iscsi(&memory[to..to + PIECE_BYTES]));
            pieces += 1;
        }
        Ok((pieces * PIECE_BYTES) as f64 / began.elapsed().as_secs_f64())
    };
    in_parallel(cpus.iter(), |cpu| on_cpus(&[*cpu], copy))
}
