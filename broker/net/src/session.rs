//! The state machine of one client connection. It assembles received bytes into frames, and puts
//! replies back into request order.
//!
//! Invariants: replies are sent in the order of their requests (rule 11 of `wire/PROTOCOL.md`).
//! Memory grows only with bytes that have arrived, never with a length that a client claims. At
//! most [`INFLIGHT_PER_CONNECTION_MAX`] requests wait for their replies, and further requests stay
//! unread. Replies that wait for an earlier reply count as queued output.

use std::collections::VecDeque;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::EncodedResponse;
use ringlog_config::ListenerId;
use ringlog_metadata::access::Principal;
use ringlog_metrics::activity::{ConnectionIdentity, Traffic};
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::ClientIdentity;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_wire::Uuid;
use ringlog_wire::api::produce;
use ringlog_wire::frame::{FrameError, SIZE_BYTES, frame_size};

use crate::fair::ConnectionShare;
use crate::input::PaceMeter;

/// Requests of one connection that may wait for their replies at once.
pub const INFLIGHT_PER_CONNECTION_MAX: usize = 64;
/// No further request of a connection begins while its unanswered ones have this many bytes. On a
/// slow disk, a longer queue would outlast the producers' timeouts, and they would repeat batches.
const UNANSWERED_BYTES_MAX: usize = 16 << 20;

/// The largest capacity, in bytes, that an empty input buffer may keep. It is small because
/// thousands of idle connections may each keep that much.
const INPUT_KEPT_MAX: usize = 4 << 10;
/// Only the length of the input is counted, so its buffer is at most this many times as large.
const INPUT_SLACK_FACTOR: usize = 4;

/// Ticks without progress after which a reader counts as stuck.
const STUCK_TICKS: u32 = 5;

/// The API and arrival time of a request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InFlightRequest {
    /// The API's key.
    pub key: i16,
    /// When its handling began.
    pub at: Instant,
    /// For how many milliseconds it was held before that.
    held_ms: u32,
    /// The request's size.
    pub bytes: u32,
}

impl InFlightRequest {
    /// The time since the request arrived.
    pub fn latency(self, now: Instant) -> Duration {
        now.saturating_duration_since(self.at) + Duration::from_millis(self.held_ms.into())
    }
}

#[derive(Debug)]
enum ResponseSlot<S> {
    Waiting(InFlightRequest),
    /// The reply, or `None` for a Produce with acks = 0, and the bytes that it counts as queued.
    Ready {
        response: Option<EncodedResponse<S>>,
        bytes: usize,
        started: InFlightRequest,
    },
}

/// Why a connection's next request is not looked at yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StallReason {
    /// The limit on requests in flight or on queued replies is reached, or a request with
    /// a possibly large reply, such as a fetch, is unanswered.
    Responses,
    /// The request needs something that is scarce; see `node::clients::waiting`.
    Resource(ExhaustedResource),
    /// The request has records for this congested topic.
    Topic(Uuid),
    /// The shard's memory for unfinished requests is used up.
    Input,
    /// The request's large response has to wait for its client to read earlier ones.
    Output,
    /// The connection waits for its next share; see [`crate::fair`].
    Turn,
    /// The shard has begun enough costly requests for now; see `node::clients::pacing`.
    TurnBudget,
    /// The client has a very costly request that is not answered yet.
    HeavyRequest,
    /// The client is over a quota; see `node::clients::throttles`.
    Throttle,
    /// A new connection waits for `max.connection.creation.rate`. It receives nothing, and its TLS
    /// handshake has not begun.
    Admission,
    /// The broker has not been unfenced since its start, so it would tell clients of no leaders.
    Start,
}

/// The part of a produce request that is received directly into pool memory.
#[derive(Debug)]
pub struct PooledRequestPart {
    /// Whether the part is the whole body. Otherwise it is the records of the only partition.
    pub is_body: bool,
    /// The part's size.
    pub bytes: usize,
    /// The part, once it has arrived.
    pub receive_chunk: Option<ReceiveChunk>,
}

/// The bytes that were encoded for a connection's replies since it last had nothing to send.
#[derive(Debug, Default)]
pub struct EncodedBytes {
    all: usize,
    largest: usize,
}

impl EncodedBytes {
    /// Counts a reply of `bytes` without its records, which follows `unsent` bytes.
    pub fn add(&mut self, bytes: usize, unsent: usize) {
        let before = self.held(unsent);
        *self = EncodedBytes { all: before + bytes, largest: self.largest.min(before).max(bytes) };
    }

    /// About how many of the bytes are in memory. A reply is freed only when all of it is sent.
    pub fn held(&self, unsent: usize) -> usize {
        if unsent == 0 { 0 } else { self.all.min(unsent + self.largest) }
    }
}

/// The answered requests of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionTraffic {
    /// Their number.
    pub requests: u64,
    /// Their bytes, with those of their responses.
    pub bytes: u64,
    /// Those of the bytes that are not records. A Produce request counts as records only.
    pub field_bytes: u64,
}

/// The bytes of a connection's output that were held, and that had been sent, at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutputProgress {
    held: usize,
    sent: u64,
    /// The shard's clock at the last tick that found new output or progress, milliseconds.
    moved_ms: Option<i64>,
    /// For how many ticks the client has read none of its output.
    pub stuck_ticks: u32,
}

/// A connection's incomplete request at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct InputProgress {
    /// The bytes that had arrived when the client was last fast enough.
    pub bytes: usize,
    /// The number of ticks since then.
    pub slow_ticks: u32,
}

/// The state of one connection.
#[derive(Debug)]
pub struct ClientSession<S> {
    /// The start of an incomplete frame or, while stalled, all input that has arrived since. The
    /// first `handled` bytes are already processed.
    input: Vec<u8>,
    handled: usize,
    /// The bytes that were copied into `input`. The metrics take this number from time to time.
    pub copied: usize,
    slots: VecDeque<ResponseSlot<S>>,
    /// Sequence of the request in `slots[0]`.
    first: u64,
    ready_bytes: usize,
    /// The bytes of the requests that have no reply yet.
    unanswered_bytes: usize,
    /// The memory of the replies; see `node::clients::output`.
    pub encoded: EncodedBytes,
    /// Whether the next request has had its turn after a [`StallReason::Output`].
    pub has_waited_for_output: bool,
    /// What the connection has carried since the shard last measured its work.
    pub traffic: ConnectionTraffic,
    /// What it has carried since the shard last measured its clients.
    pub activity: Traffic,
    /// The client for which `activity` counts; see `node::clients::activity`.
    pub identity: Option<Arc<ConnectionIdentity>>,
    /// The frames and bytes that the connection has used in the current turn.
    pub share: ConnectionShare,
    /// The part of the first buffered request that is not in `input`.
    pub pooled: Option<PooledRequestPart>,
    /// Why the connection's requests are held back, if they are.
    pub stalled: Option<StallReason>,
    /// No request is read any more; the connection closes when its replies are out.
    pub closing: bool,
    /// The sequence number of a pending request whose reply may be large. Later requests wait until
    /// it is answered.
    blocking_request: Option<u64>,

    /// The state of the output at the last tick.
    pub output_seen: OutputProgress,
    /// The state of the input at the last tick.
    pub input_seen: InputProgress,
    /// How fast the requests arrive.
    pub pace: PaceMeter,
    /// When the next request was first paused for lack of memory, if it was.
    pub paused_at: Option<Instant>,
    /// The client that [`crate::input`] has charged for the input, and the bytes. A login may have
    /// changed the connection's client since.
    pub charge: Option<(ClientIdentity, usize)>,
    /// The client's address, for log lines.
    pub peer: std::net::SocketAddr,
    /// Who the client is.
    pub principal: Rc<Principal>,
    /// The listener that accepted the connection.
    pub listener: ListenerId,
    /// The name and the version of the client's software, if it has told them.
    pub software: Option<Box<(String, String)>>,
    /// The shard's clock when bytes last arrived, milliseconds.
    pub active_ms: i64,
    /// The shard's clock when the connection was accepted, milliseconds.
    pub opened_ms: i64,
}

impl<S: Deref<Target = [u8]>> ClientSession<S> {
    /// A connection that has just been accepted.
    pub fn new(peer: std::net::SocketAddr, listener: ListenerId, now_ms: i64) -> ClientSession<S> {
        ClientSession {
            input: Vec::new(),
            handled: 0,
            copied: 0,
            pooled: None,
            has_waited_for_output: false,
            traffic: ConnectionTraffic::default(),
            activity: Traffic::default(),
            identity: None,
            share: ConnectionShare::default(),
            slots: VecDeque::new(),
            first: 0,
            ready_bytes: 0,
            unanswered_bytes: 0,
            encoded: EncodedBytes::default(),
            stalled: None,
            closing: false,
            blocking_request: None,

            output_seen: OutputProgress::default(),
            input_seen: InputProgress::default(),
            pace: PaceMeter::default(),
            paused_at: None,
            charge: None,
            peer,
            principal: Rc::new(Principal::ANONYMOUS),
            listener,
            software: None,
            active_ms: now_ms,
            opened_ms: now_ms,
        }
    }

    /// Whether the client has stopped reading. Call it once a tick, with the bytes of output that
    /// are `held`, and with a number that changes when some are `sent`.
    pub fn is_stuck(&mut self, now_ms: i64, held: usize, sent: u64) -> bool {
        let seen = self.output_seen;
        // Growing output does not count as progress. Otherwise a client that reads nothing could
        // keep its memory by sending requests.
        let has_read_nothing = seen.held > 0 && held >= seen.held && sent == seen.sent;
        let stuck_ticks = if has_read_nothing { seen.stuck_ticks + 1 } else { 0 };
        let has_moved = sent != seen.sent || (seen.held == 0 && held > 0);
        let moved_ms = if has_moved { Some(now_ms) } else { seen.moved_ms };
        self.output_seen = OutputProgress { held, sent, moved_ms, stuck_ticks };
        stuck_ticks >= STUCK_TICKS
    }

    /// For how long no bytes have arrived or left, in milliseconds. Call it after
    /// [`ClientSession::is_stuck`], which looks at the output.
    pub fn silent_ms(&self, now_ms: i64) -> i64 {
        now_ms - self.output_seen.moved_ms.map_or(self.active_ms, |it| it.max(self.active_ms))
    }

    /// The client that the connection belongs to.
    pub fn client(&self) -> ClientIdentity {
        ClientIdentity { principal: Rc::clone(&self.principal), address: self.peer.ip() }
    }

    /// The input that is held.
    pub fn input(&self) -> &[u8] {
        &self.input[self.handled..]
    }

    /// Bytes of input held.
    pub fn input_bytes(&self) -> usize {
        self.input.len() - self.handled
    }

    /// The bytes of the first buffered request that were received into a separate chunk.
    pub fn pooled_bytes(&self) -> usize {
        self.pooled.as_ref().map_or(0, |part| part.bytes)
    }

    /// The body of the first buffered request, if all of it was received into a separate chunk.
    pub fn pooled_body(&self) -> Option<&[u8]> {
        self.pooled.as_ref().filter(|part| part.is_body)?.receive_chunk.as_deref()
    }

    /// Bytes that the first frame held lacks; 0 if it is whole, or its size is invalid.
    pub fn missing_bytes(&self) -> usize {
        match frame_size(&self.input[self.handled..], u32::MAX) {
            Ok(size) => size.unwrap_or(SIZE_BYTES).saturating_sub(self.input_bytes()),
            Err(_) => 0,
        }
    }

    /// Takes the input buffer, which [`ClientSession::restore`] gives back. Also returns the
    /// position of the first unprocessed byte.
    pub fn take_input(&mut self) -> (Vec<u8>, usize) {
        (std::mem::take(&mut self.input), std::mem::take(&mut self.handled))
    }

    /// Holds `bytes` back until more arrive or the stall ends.
    pub fn keep(&mut self, bytes: &[u8]) {
        self.copied += bytes.len();
        self.input.extend_from_slice(bytes);
    }

    /// Gives back the input buffer, whose first `handled` bytes are now processed.
    pub fn restore(&mut self, mut buffer: Vec<u8>, mut handled: usize) {
        assert!(self.input.is_empty(), "input is taken and restored within one call");
        if handled == buffer.len() {
            buffer.clear();
            handled = 0;
            if buffer.capacity() > INPUT_KEPT_MAX {
                return;
            }
        } else if handled > buffer.len() / 2 {
            // Compact only occasionally, or each of thousands of small frames would move all the
            // others.
            buffer.drain(..handled);
            buffer.shrink_to(INPUT_KEPT_MAX.max(INPUT_SLACK_FACTOR * buffer.len()));
            handled = 0;
        }
        self.input = buffer;
        self.handled = handled;
    }

    /// Copies as much of `bytes` as the incomplete frame still needs. Returns the number of bytes
    /// copied and whether the frame is now complete.
    ///
    /// # Errors
    /// The frame's size is negative, too small or above `frame_max`.
    pub fn complete(&mut self, bytes: &[u8], frame_max: u32) -> Result<(usize, bool), FrameError> {
        let mut moved = 0;
        loop {
            let size = frame_size(&self.input[self.handled..], frame_max)?;
            if size.is_some_and(|size| self.input_bytes() >= size) {
                return Ok((moved, true));
            }
            let want = size.unwrap_or(SIZE_BYTES);
            let take = (want - self.input_bytes()).min(bytes.len() - moved);
            if take == 0 {
                return Ok((moved, false));
            }
            if want <= INPUT_SLACK_FACTOR * (self.input_bytes() + take) {
                // A buffer that grows by doubling would copy a large frame once more.
                self.input.reserve(want - self.input_bytes());
            }
            self.keep(&bytes[moved..moved + take]);
            moved += take;
        }
    }

    /// Requests that wait for their replies.
    pub fn inflight(&self) -> usize {
        self.slots.len()
    }

    /// Blocks later requests until request `sequence` is answered.
    pub fn hold_behind(&mut self, sequence: u64) {
        let index = sequence.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        if matches!(index.and_then(|index| self.slots.get(index)), Some(ResponseSlot::Waiting(_))) {
            self.blocking_request = Some(sequence);
        }
    }

    /// Whether the next request has to wait for the answer to one before it.
    pub fn is_held(&self) -> bool {
        self.blocking_request.is_some()
    }

    /// Whether the requests in flight are so many or so large that the next one has to wait.
    pub fn is_saturated(&self) -> bool {
        self.inflight() >= INFLIGHT_PER_CONNECTION_MAX
            || self.unanswered_bytes >= UNANSWERED_BYTES_MAX
    }

    /// Whether the next request cannot begin before some of those in flight have ended.
    pub fn waits_for_earlier_requests(&self) -> bool {
        self.is_saturated() || self.is_held()
    }

    /// Bytes of replies that wait for an earlier one.
    pub fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Describes a request of the API `key` whose handling begins now. It has been complete at
    /// least since bytes last arrived.
    pub fn started(&self, key: i16, frame: &[u8], now: Instant, now_ms: i64) -> InFlightRequest {
        // Two readings that differ by 1 ms may be only microseconds apart.
        let held_ms = u32::try_from(now_ms - self.active_ms - 1).unwrap_or(0);
        InFlightRequest { key, at: now, held_ms, bytes: (frame.len() + self.pooled_bytes()) as u32 }
    }

    /// Registers a new request. Returns the sequence number with which it must be answered.
    pub fn begin(&mut self, started: InFlightRequest) -> u64 {
        assert!(self.slots.len() < INFLIGHT_PER_CONNECTION_MAX, "the caller stalls before");
        self.unanswered_bytes += started.bytes as usize;
        self.slots.push_back(ResponseSlot::Waiting(started));
        self.end_arrival();
        self.first + self.slots.len() as u64 - 1
    }

    /// A request has been taken from the input. What is known of its arrival ends with it.
    pub fn end_arrival(&mut self) {
        self.input_seen = InputProgress::default();
        self.pace.end_request();
        self.paused_at = None;
    }

    /// Takes back the latest [`ClientSession::begin`], whose request has had no effect.
    pub fn withdraw(&mut self) {
        let Some(ResponseSlot::Waiting(started)) = self.slots.pop_back() else {
            panic!("only an unanswered request is withdrawn")
        };
        self.unanswered_bytes -= started.bytes as usize;
        self.blocking_request = None;
    }

    /// Stores the reply to request `sequence`; `None` means that nothing is sent. Returns the value
    /// that was passed to [`ClientSession::begin`].
    pub fn respond(
        &mut self,
        sequence: u64,
        response: Option<EncodedResponse<S>>,
    ) -> InFlightRequest {
        if self.blocking_request.take_if(|it| *it == sequence).is_some() {
            self.has_waited_for_output = false;
        }
        let index = sequence.checked_sub(self.first).expect("a request is answered once");
        // The oldest request's reply is sent at once, so it does not count as queued.
        let size = response.as_ref().map_or(0, EncodedResponse::size);
        let bytes = if index == 0 { 0 } else { size };
        self.ready_bytes += bytes;
        let slot = &mut self.slots[usize::try_from(index).expect("a small index")];
        let ResponseSlot::Waiting(started) = *slot else { panic!("a request is answered once") };
        self.unanswered_bytes -= started.bytes as usize;
        self.activity.requests += 1;
        self.activity.bytes_in += u64::from(started.bytes);
        self.activity.bytes_out += size as u64;
        self.traffic.requests += 1;
        self.traffic.bytes += u64::from(started.bytes) + size as u64;
        self.traffic.field_bytes += response.as_ref().map_or(0, |sent| sent.bytes.len() as u64);
        if started.key != produce::API.key {
            self.traffic.field_bytes += u64::from(started.bytes);
        }
        *slot = ResponseSlot::Ready { response, bytes, started };
        started
    }

    /// The requests that have no reply yet.
    pub fn unanswered(&self) -> impl Iterator<Item = InFlightRequest> {
        self.slots.iter().filter_map(|slot| match slot {
            ResponseSlot::Waiting(started) => Some(*started),
            ResponseSlot::Ready { .. } => None,
        })
    }

    /// The requests whose replies [`ClientSession::next_response`] can take now.
    pub fn leaving(&self) -> impl Iterator<Item = InFlightRequest> {
        self.slots.iter().map_while(|slot| match slot {
            ResponseSlot::Waiting(_) => None,
            ResponseSlot::Ready { started, .. } => Some(*started),
        })
    }

    /// The next reply in request order, if it is ready.
    pub fn next_response(&mut self) -> Option<EncodedResponse<S>> {
        while let Some(&ResponseSlot::Ready { bytes, .. }) = self.slots.front() {
            self.first += 1;
            self.ready_bytes -= bytes;
            if let Some(ResponseSlot::Ready { response: Some(response), .. }) =
                self.slots.pop_front()
            {
                return Some(response);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> ClientSession<&'static [u8]> {
        ClientSession::new("127.0.0.1:1".parse().unwrap(), ListenerId(0), 0)
    }

    #[allow(clippy::disallowed_methods, reason = "any time will do")]
    fn started() -> InFlightRequest {
        InFlightRequest { key: 0, at: Instant::now(), held_ms: 0, bytes: 0 }
    }

    fn response_of(n: u8) -> Option<EncodedResponse<&'static [u8]>> {
        Some(EncodedResponse { splices: vec![(1, &[0; 9])], ..EncodedResponse::from(vec![n]) })
    }

    #[test]
    fn a_client_is_stuck_until_it_reads_even_if_it_keeps_asking() {
        let mut s = session();
        assert!(!(0..10).any(|_| s.is_stuck(0, 0, 0)), "it has nothing to read");
        let first_stuck = (0..10).position(|tick| s.is_stuck(0, 1000 + 50 * tick, 0));
        assert_eq!(first_stuck, Some(STUCK_TICKS as usize));
        assert!(!s.is_stuck(0, 2000, 1));
    }

    #[test]
    fn large_requests_saturate_a_connection_until_one_is_answered() {
        let mut s = session();
        let half = InFlightRequest { bytes: UNANSWERED_BYTES_MAX as u32 / 2, ..started() };
        s.begin(half);
        let second = s.begin(half);
        assert!(s.is_saturated());
        s.respond(second, None);
        assert!(!s.is_saturated());
    }

    #[test]
    fn replies_leave_in_request_order() {
        let mut s = session();
        let a = s.begin(started());
        let b = s.begin(started());
        let c = s.begin(started());
        s.respond(c, response_of(3));
        assert!(s.next_response().is_none());
        assert_eq!(s.ready_bytes(), 10, "it waits for an earlier one");
        s.respond(a, response_of(1));
        assert_eq!(s.next_response().unwrap().bytes, [1]);
        assert!(s.next_response().is_none());
        assert_eq!(s.ready_bytes(), 10);
        s.respond(b, None);
        assert_eq!(s.next_response().unwrap().bytes, [3], "silence takes a turn but no bytes");
        assert_eq!((s.inflight(), s.ready_bytes()), (0, 0));
    }

    #[test]
    fn frames_are_completed_from_any_pieces() {
        let frame = [0, 0, 0, 9, 1, 2, 3, 4, 5, 6, 7, 8, 9];
        for cut in 0..frame.len() {
            let mut s = session();
            assert_eq!(s.complete(&frame[..cut], 1000).unwrap(), (cut, false));
            let rest = [&frame[cut..], &[0, 0]].concat();
            assert_eq!(s.complete(&rest, 1000).unwrap(), (frame.len() - cut, true));
            assert_eq!(s.take_input(), (frame.to_vec(), 0));
        }
    }

    #[test]
    fn what_the_first_frame_lacks_is_known() {
        let frame = [0, 0, 0, 9, 1, 2, 3, 4, 5, 6, 7, 8, 9];
        let mut s = session();
        s.keep(&frame[..3]);
        assert_eq!(s.missing_bytes(), 1, "the rest of its size");
        s.keep(&frame[3..10]);
        assert_eq!(s.missing_bytes(), 3);
        s.keep(&frame[10..]);
        s.keep(&frame[..5]);
        assert_eq!(s.missing_bytes(), 0, "it is whole");
        let (input, from) = s.take_input();
        s.restore(input, from + frame.len());
        assert_eq!(s.missing_bytes(), 8, "the one behind it is the first now");
    }

    #[test]
    fn what_is_handled_is_not_held() {
        let frames = [[0, 0, 0, 4, 1, 2, 3, 4]; 4].concat();
        for used in 0..=frames.len() {
            let mut s = session();
            s.keep(&frames);
            let (input, from) = s.take_input();
            s.restore(input, from + used);
            assert_eq!(s.input_bytes(), frames.len() - used, "{used}");
            s.keep(&[9]);
            let (input, from) = s.take_input();
            assert_eq!(input[from..], [&frames[used..], &[9]].concat(), "{used}");
        }
    }

    #[test]
    fn absurd_sizes_are_errors_before_memory_is_taken() {
        for size in [-1i32, i32::MIN, i32::MAX, 1001] {
            let mut s = session();
            assert!(s.complete(&size.to_be_bytes(), 1000).is_err(), "{size}");
            assert!(s.input_bytes() <= 4);
        }
    }
}
