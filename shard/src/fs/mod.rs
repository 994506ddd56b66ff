//! Files and directories, blocking. The data path gives a [`File`] to its ring
//! ([`crate::Reactor::write`]); everything else (opening, listing, small files, locks) happens
//! here, at start and stop or on a shard's helper thread.
//!
//! Invariant: after a crash, a file written by [`DataDir::replace`] has either all of its old
//! content or all of its new content.

mod dir;
mod file;

pub use dir::{DataDir, DirEntry, FileLock, REPLACEMENT_SUFFIX, Volume, VolumeSpace};
pub use file::{DirectAlignment, File, FileOpenMode};

use std::io::{self, Read};
use std::sync::OnceLock;

/// Fills `bytes` from the system's random source. Only the first call needs a free file descriptor.
///
/// # Errors
/// `/dev/urandom` cannot be opened or read.
pub fn random(bytes: &mut [u8]) -> io::Result<()> {
    crate::seam::simulated!({
        sim::random().fill(bytes);
        Ok(())
    });
    static SOURCE: OnceLock<std::fs::File> = OnceLock::new();
    let mut source = match SOURCE.get() {
        Some(source) => source,
        None => {
            let opened = std::fs::File::open("/dev/urandom")?;
            SOURCE.get_or_init(|| opened)
        }
    };
    source.read_exact(bytes)
}

/// Whether the process or the system has run out of file descriptors (EMFILE, ENFILE).
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

#[cfg(test)]
mod tests;
