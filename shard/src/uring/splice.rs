//! Sends to a receiver on this host without a copy, as `sendfile` does. The kernel copies the
//! ring's zero-copy sends for such a receiver. But `vmsplice` puts references to the pool's pages
//! into a pipe, and `splice` moves them into the socket. The pool [replaces](crate::buf) them.
//!
//! The shard makes these calls itself, because io_uring would give each to a worker thread.
//!
//! Invariant: all connections of a shard share one pipe, which is empty between two sends.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::sync::OnceLock;

use rustix::io::Errno;
use rustix::pipe::{PipeFlags, SpliceFlags};

use super::{SendBatch, SendBuffer};

/// The size of the pipe. Filling it is in vain when the socket turns out to be full, and the pipes
/// of a user share 64 MiB (`fs.pipe-user-pages-soft`).
const PIPE_BYTES: usize = 256 << 10;

/// Splices batches into sockets.
#[derive(Debug, Default)]
pub(super) struct Splicer {
    /// Made for the first send, and again after an error.
    pipe: Option<EmptyPipe>,
    /// Whether the kernel or a seccomp filter has refused one of the calls for good.
    is_refused: bool,
}

impl Splicer {
    /// Sends as much of the batch as the socket takes now, and returns that many bytes. `None`
    /// means that nothing was sent, and that an ordinary send has to do it or report the error.
    pub(super) fn send(&mut self, batch: &SendBatch, socket: BorrowedFd<'_>) -> Option<usize> {
        if self.is_refused {
            return None;
        }
        let mut sent = 0;
        let Err(error) = self.try_send(batch, socket, &mut sent) else { return Some(sent) };
        if matches!(error, Errno::NOSYS | Errno::PERM | Errno::INVAL) {
            tracing::info!(%error, "splicing is refused, so local consumers get copies");
            self.is_refused = true;
        }
        (sent > 0).then_some(sent)
    }

    fn try_send(
        &mut self,
        batch: &SendBatch,
        socket: BorrowedFd<'_>,
        sent: &mut usize,
    ) -> Result<(), Errno> {
        let pipe = self.pipe.take().map_or_else(EmptyPipe::new, Ok)?;
        // `splice` has no flag for this. The ring's operations expect a blocking socket.
        rustix::io::ioctl_fionbio(socket, true)?;
        let emptied = pipe.transfer(batch, socket, sent);
        rustix::io::ioctl_fionbio(socket, false)?;
        self.pipe = Some(emptied?);
        Ok(())
    }
}

#[derive(Debug)]
struct EmptyPipe {
    reader: OwnedFd,
    writer: OwnedFd,
    /// `/dev/null`, which takes what a full socket has left in the pipe.
    sink: &'static File,
}

impl EmptyPipe {
    fn new() -> Result<EmptyPipe, Errno> {
        static SINK: OnceLock<File> = OnceLock::new();
        let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        rustix::pipe::fcntl_setpipe_size(&writer, PIPE_BYTES)?;
        let sink = match SINK.get() {
            Some(sink) => sink,
            None => {
                let opened = File::options().write(true).open("/dev/null").map_err(errno)?;
                SINK.get_or_init(|| opened)
            }
        };
        Ok(EmptyPipe { reader, writer, sink })
    }

    /// Passes the batch through the pipe until the socket is full. After an error the pipe is
    /// closed, because what is left in it must not reach another connection.
    fn transfer(
        self,
        batch: &SendBatch,
        socket: BorrowedFd<'_>,
        sent: &mut usize,
    ) -> Result<EmptyPipe, Errno> {
        let mut parts = Parts::of(batch);
        while *sent < batch.bytes() {
            let queued = self.fill(&mut parts)?;
            let mut flags = SpliceFlags::NONBLOCK;
            flags.set(SpliceFlags::MORE, *sent + queued < batch.bytes());
            let taken = match rustix::pipe::splice(&self.reader, None, socket, None, queued, flags)
            {
                Err(Errno::AGAIN) => 0,
                other => other?,
            };
            *sent += taken;
            if taken < queued {
                self.discard(queued - taken)?;
                break;
            }
        }
        Ok(self)
    }

    /// Fills the pipe from the front of `parts`, and returns how many bytes it has taken.
    fn fill(&self, parts: &mut Parts<'_>) -> Result<usize, Errno> {
        let mut queued = 0;
        while let Some((vectors, by_reference)) = parts.next_run() {
            let wanted: usize = vectors.iter().map(|vector| vector.len()).sum();
            let written = if by_reference {
                self.vmsplice(vectors)
            } else {
                rustix::io::writev(&self.writer, vectors)
            };
            let written = match written {
                Err(Errno::AGAIN) if queued > 0 => break,
                other => other?,
            };
            queued += written;
            parts.advance(written);
            if written < wanted {
                break;
            }
        }
        Ok(queued)
    }

    fn vmsplice(&self, vectors: &[IoSlice<'_>]) -> Result<usize, Errno> {
        let pipe = self.writer.as_raw_fd();
        let count = vectors.len();
        // SAFETY: an `IoSlice` has the layout of an `iovec`, and a pipe's writing end only reads
        // the bytes. `Parts::of` has marked them, so the pool never changes them.
        let written = unsafe {
            libc::vmsplice(pipe, vectors.as_ptr().cast(), count, libc::SPLICE_F_NONBLOCK)
        };
        usize::try_from(written).map_err(|_| errno(io::Error::last_os_error()))
    }

    fn discard(&self, mut bytes: usize) -> Result<(), Errno> {
        while bytes > 0 {
            bytes -= rustix::pipe::splice(
                &self.reader,
                None,
                self.sink,
                None,
                bytes,
                SpliceFlags::NONBLOCK,
            )?;
        }
        Ok(())
    }
}

fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// The unsent bytes of a batch. Large slices go into the pipe by reference, and the headers between
/// them as copies.
struct Parts<'a> {
    vectors: Vec<IoSlice<'a>>,
    by_reference: Vec<bool>,
    /// The index of the first vector that is not wholly in the pipe.
    first: usize,
}

impl<'a> Parts<'a> {
    /// Also marks the slices that go by reference.
    fn of(batch: &'a SendBatch) -> Parts<'a> {
        let mut parts = Parts { vectors: Vec::new(), by_reference: Vec::new(), first: 0 };
        for (piece, unsent) in batch.unsent().filter(|(_, unsent)| !unsent.is_empty()) {
            parts.vectors.push(IoSlice::new(unsent));
            parts.by_reference.push(match piece {
                SendBuffer::Slice(slice) if piece.is_worth_splicing() => {
                    slice.mark_spliced();
                    true
                }
                SendBuffer::Slice(_) | SendBuffer::Bytes(_) => false,
            });
        }
        parts
    }

    /// The next vectors that one call can take, and whether they go by reference.
    fn next_run(&self) -> Option<(&[IoSlice<'a>], bool)> {
        let run = self.by_reference[self.first..].chunk_by(PartialEq::eq).next()?;
        Some((&self.vectors[self.first..][..run.len()], run[0]))
    }

    fn advance(&mut self, bytes: usize) {
        let count = self.vectors.len();
        let mut left = &mut self.vectors[self.first..];
        IoSlice::advance_slices(&mut left, bytes);
        self.first = count - left.len();
    }
}
