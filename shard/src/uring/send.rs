//! The buffers of one send operation.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

use io_uring::types::Fd;
use io_uring::{opcode, squeue};

use crate::buf::Slice;

/// The maximum number of pieces (iovecs) in one send, which is the limit of Linux.
pub const PIECES_MAX: usize = 1024;
/// A send takes no further pieces once it has this many bytes. Until a send completes, the shard
/// neither sees the reader's progress nor frees the memory of the sent bytes.
pub const SEND_BYTES: usize = 2 << 20;

/// The smallest send, in bytes, that uses zero-copy. For smaller sends a copy is cheaper.
const ZERO_COPY_BYTES_MIN: usize = 32 << 10;
/// The smallest average size of its pieces, in bytes. The kernel pins whole pages for each piece.
/// A receiver on the same machine is charged for them, and drops packets of many small pieces.
const ZERO_COPY_PIECE_BYTES_MIN: usize = 8 << 10;

/// The smallest slice, in bytes, that is spliced. Each takes two system calls, with its header.
const SPLICED_BYTES_MIN: usize = 16 << 10;

/// The flags of every send. With `MSG_WAITALL`, the kernel continues a partial send by itself.
const FLAGS: i32 = libc::MSG_NOSIGNAL | libc::MSG_WAITALL;

/// `IORING_SEND_ZC_REPORT_USAGE`: asks the kernel to say in the notification of a zero-copy send
/// whether it has copied the bytes. A kernel that does not know this flag refuses the send.
const REPORT_USAGE: u16 = 1 << 3;
/// `IORING_NOTIF_USAGE_ZC_COPIED`: the bit of the notification's result that says so.
pub(super) const USAGE_COPIED: u32 = 1 << 31;

/// The end of a zero-copy send: the kernel no longer reads the batch's memory.
#[derive(Debug)]
pub struct ZeroCopyNotification {
    /// The batch, as it was given to the ring.
    pub batch: Box<SendBatch>,
    /// Bytes sent.
    pub result: io::Result<usize>,
    /// Whether the kernel has copied some of these bytes after all.
    pub was_copied: bool,
    /// Whether [`RingCompletion::Sent`](super::RingCompletion::Sent) has reported this send before.
    /// If not, the send may be incomplete.
    pub is_reported: bool,
}

/// A piece of a connection's output.
#[derive(Debug)]
pub enum SendBuffer {
    /// Copied bytes.
    Bytes(Vec<u8>),
    /// Referenced bytes.
    Slice(Slice),
}

impl SendBuffer {
    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        match self {
            SendBuffer::Bytes(bytes) => bytes,
            SendBuffer::Slice(slice) => slice,
        }
    }

    /// Whether a socket may get the piece's own pages, and that is cheaper than a copy.
    pub(super) fn is_worth_splicing(&self) -> bool {
        match self {
            SendBuffer::Bytes(_) => false,
            SendBuffer::Slice(slice) => slice.len() >= SPLICED_BYTES_MIN && slice.may_splice(),
        }
    }
}

/// Pieces of one send, with what the kernel needs to find them.
///
/// Invariant: while a ring holds the batch nothing in it changes: `vectors` points into `pieces`,
/// and `header` to `vectors`.
pub struct SendBatch {
    pieces: Vec<SendBuffer>,
    vectors: Vec<libc::iovec>,
    header: libc::msghdr,
    first: usize,
    bytes: usize,
}

impl Default for SendBatch {
    fn default() -> Self {
        SendBatch {
            pieces: Vec::new(),
            vectors: Vec::new(),
            // SAFETY: a msghdr is integers and pointers, for which zero is a value.
            header: unsafe { std::mem::zeroed() },
            first: 0,
            bytes: 0,
        }
    }
}

impl SendBatch {
    /// Fills an empty batch with the first pieces of `from`, as many as one send takes.
    pub fn fill(&mut self, from: &mut Vec<SendBuffer>) {
        assert!(self.pieces.is_empty(), "a batch is filled when empty");
        let mut bytes = 0;
        let has_capacity = |piece: &&SendBuffer| {
            let had = bytes;
            bytes += piece.bytes().len();
            had < SEND_BYTES
        };
        let count = from.iter().take(PIECES_MAX).take_while(has_capacity).count();
        if count == from.len() {
            std::mem::swap(&mut self.pieces, from);
        } else {
            self.pieces.extend(from.drain(..count));
        }
        self.vectors.clear();
        self.first = 0;
        self.bytes = 0;
        for piece in &self.pieces {
            let bytes = piece.bytes();
            self.bytes += bytes.len();
            let iov_base = bytes.as_ptr().cast_mut().cast();
            self.vectors.push(libc::iovec { iov_base, iov_len: bytes.len() });
        }
        self.point();
    }

    /// Bytes not sent yet.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the batch and its pieces are large enough for a zero-copy send.
    pub(crate) fn is_worth_lending(&self) -> bool {
        self.bytes >= ZERO_COPY_BYTES_MIN.max(self.pieces.len() * ZERO_COPY_PIECE_BYTES_MIN)
    }

    /// Whether most of the unsent bytes are worth splicing. The others cost more that way.
    pub(crate) fn is_worth_splicing(&self) -> bool {
        let spliced = self.unsent().filter(|(piece, _)| piece.is_worth_splicing());
        2 * spliced.map(|(_, unsent)| unsent.len()).sum::<usize>() > self.bytes
    }

    /// The pieces that are not wholly sent, each with its unsent bytes.
    pub(super) fn unsent(&self) -> impl Iterator<Item = (&SendBuffer, &[u8])> {
        let pieces = self.pieces.iter().zip(&self.vectors).skip(self.first);
        pieces
            .map(|(piece, vector)| (piece, &piece.bytes()[piece.bytes().len() - vector.iov_len..]))
    }

    /// A copy of the first `bytes` that are not sent yet.
    #[cfg(feature = "sim")]
    pub(crate) fn copy_front(&self, bytes: usize) -> Vec<u8> {
        let mut copy = Vec::with_capacity(bytes);
        for (_, unsent) in self.unsent() {
            copy.extend_from_slice(&unsent[..unsent.len().min(bytes - copy.len())]);
        }
        copy
    }

    /// Skips the first `sent` bytes, after a partial send.
    pub fn advance(&mut self, mut sent: usize) {
        assert!(sent <= self.bytes, "no more is sent than there is");
        self.bytes -= sent;
        while sent > 0 {
            let vector = &mut self.vectors[self.first];
            let step = sent.min(vector.iov_len);
            // SAFETY: `step` stays within (or one past) the piece this vector points into.
            vector.iov_base = unsafe { vector.iov_base.cast::<u8>().add(step) }.cast();
            vector.iov_len -= step;
            sent -= step;
            if vector.iov_len == 0 {
                self.first += 1;
            }
        }
        self.point();
    }

    /// Empties the batch; `keep` is given the pieces, to use their memory again.
    pub fn clear(&mut self, mut keep: impl FnMut(SendBuffer)) {
        self.vectors.clear();
        self.first = 0;
        self.bytes = 0;
        self.pieces.drain(..).for_each(&mut keep);
    }

    fn point(&mut self) {
        self.header.msg_iovlen = self.vectors.len() - self.first;
        self.header.msg_iov = self.vectors[self.first..].as_mut_ptr();
    }

    /// Sends as much as a non-blocking socket takes, without io_uring. Returns the bytes sent.
    pub(crate) fn send_to(&self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        // SAFETY: `header` points to `vectors`, and those into `pieces`. The kernel only reads
        // them, and only during the call.
        let sent = unsafe { libc::sendmsg(socket.as_raw_fd(), &self.header, libc::MSG_NOSIGNAL) };
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }

    pub(super) fn entry(&self, fd: RawFd, zero_copy: bool) -> squeue::Entry {
        if zero_copy {
            let send = opcode::SendMsgZc::new(Fd(fd), &self.header).ioprio(REPORT_USAGE);
            return send.flags(FLAGS as u32).build();
        }
        if let [only] = &self.vectors[self.first..] {
            let address = only.iov_base.cast_const().cast();
            return opcode::Send::new(Fd(fd), address, only.iov_len as u32).flags(FLAGS).build();
        }
        opcode::SendMsg::new(Fd(fd), &self.header).flags(FLAGS as u32).build()
    }
}

impl std::fmt::Debug for SendBatch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "SendBatch({} bytes in {} pieces)", self.bytes, self.pieces.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(batch: &SendBatch) -> Vec<u8> {
        let mut bytes = Vec::new();
        for vector in &batch.vectors[batch.first..] {
            // SAFETY: the vector points into a piece of the batch, which is not changed.
            bytes.extend(unsafe {
                std::slice::from_raw_parts(vector.iov_base.cast::<u8>(), vector.iov_len)
            });
        }
        bytes
    }

    #[test]
    fn a_partial_send_goes_on_where_it_stopped() {
        let pieces = [&b"one"[..], b"", b"three"];
        for sent in 0..=8 {
            let mut from = pieces.map(|bytes| SendBuffer::Bytes(bytes.to_vec())).into();
            let mut batch = SendBatch::default();
            batch.fill(&mut from);
            batch.advance(sent);
            assert_eq!(left(&batch), b"onethree"[sent..]);
            assert_eq!(batch.bytes(), 8 - sent);
        }
    }

    #[test]
    fn only_large_sends_of_large_pieces_are_lent() {
        for (pieces, bytes, is_lent) in [(1, 20_000, false), (100, 2000, false), (2, 20_000, true)]
        {
            let mut batch = SendBatch::default();
            batch.fill(&mut (0..pieces).map(|_| SendBuffer::Bytes(vec![0; bytes])).collect());
            assert_eq!(batch.is_worth_lending(), is_lent, "{pieces} pieces of {bytes} bytes");
        }
    }

    #[test]
    fn more_pieces_than_fit_stay_behind() {
        let mut from: Vec<_> =
            (0..1100_usize).map(|n| SendBuffer::Bytes(n.to_be_bytes().into())).collect();
        let mut batch = SendBatch::default();
        batch.fill(&mut from);
        assert_eq!((batch.bytes(), from.len()), (8 * PIECES_MAX, 1100 - PIECES_MAX));
        assert_eq!(from[0].bytes(), PIECES_MAX.to_be_bytes());
    }

    #[test]
    fn a_large_answer_leaves_in_several_sends() {
        let half = SEND_BYTES / 2 + 1;
        let mut from: Vec<_> = (0..5).map(|_| SendBuffer::Bytes(vec![0; half])).collect();
        let mut batch = SendBatch::default();
        batch.fill(&mut from);
        assert_eq!((batch.bytes(), from.len()), (2 * half, 3));
        let mut one = vec![SendBuffer::Bytes(vec![0; 3 * SEND_BYTES])];
        batch.clear(drop);
        batch.fill(&mut one);
        assert_eq!((batch.bytes(), one.len()), (3 * SEND_BYTES, 0), "a piece leaves whole");
    }
}
