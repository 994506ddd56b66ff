//! Cuts a *long* request into *pieces*, and joins their responses.
//!
//! Tools name all topics or all groups of a cluster in one request. In the APIs of `LISTS`, the
//! entries of such a list are independent of each other. So a piece is an ordinary request with a
//! part of the list, and the API's rights, limits and handler apply to it as to any other. An entry
//! that a long request repeats is answered only once.

use std::collections::{HashSet, VecDeque};
use std::hash::BuildHasher;

use ringlog_shard::buf::Slice;
use ringlog_wire::api::{self as wire, Api};
use ringlog_wire::codec::{ELEMENT_WEIGHT, REQUEST_ELEMENTS_MAX};
use ringlog_wire::message::{FieldEncoding, Wire};
use ringlog_wire::{DecodeError, ErrorCode, Reader, Writer, frame, header};

use crate::request::{EncodedResponse, Request, ResponseTarget};

/// The sequence number of every piece. No connection has that many requests.
pub const PIECE: u64 = u64::MAX;

/// The most bytes in the body of a long request, and the most elements in all its arrays.
const LONG_BYTES_MAX: usize = 16 << 20;
const LONG_ELEMENTS_MAX: usize = 1_000_000;
/// A piece ends with the entry with which it reaches this many bytes.
pub const PIECE_BYTES: usize = 64 << 10;
/// The most bytes after the list that each piece repeats. Real requests have fewer than 10.
const TAIL_BYTES_MAX: usize = 1 << 10;

/// Where the requests and the responses of an API have their list.
#[derive(Clone, Copy, Debug)]
pub struct ListLayout {
    key: i16,
    /// The first version that has this layout.
    version_min: i16,
    /// The bytes before the list in a request.
    head_bytes: usize,
    /// The most entries in a piece, which should take a few milliseconds.
    piece_entries: usize,
    /// Whether a response has an error code and a message between its throttle time and its list.
    has_error: bool,
    skip_entry: fn(FieldEncoding, &mut Reader<'_>) -> Result<(), DecodeError>,
}

/// The usual layout, for requests that begin with a list of `E`.
const fn list<E: Wire>(api: Api, version_min: i16) -> ListLayout {
    ListLayout {
        key: api.key,
        version_min,
        head_bytes: 0,
        piece_entries: 1000,
        has_error: false,
        skip_entry: E::skip,
    }
}

/// The APIs whose requests can be long. Their responses must end with the list.
const LISTS: &[ListLayout] = {
    use wire::{
        alter_configs, describe_configs, describe_producers,
        describe_share_group_offsets as share_offsets, incremental_alter_configs as incremental,
        list_offsets, list_partition_reassignments as moves, offset_fetch,
    };
    &[
        list::<String>(wire::consumer_group_describe::API, 0),
        list::<String>(wire::delete_groups::API, 0),
        list::<String>(wire::describe_groups::API, 1),
        list::<String>(wire::describe_transactions::API, 0),
        list::<String>(wire::share_group_describe::API, 0),
        list::<String>(wire::streams_group_describe::API, 0),
        list::<alter_configs::AlterConfigsResource>(alter_configs::API, 0),
        list::<describe_producers::TopicRequest>(describe_producers::API, 0),
        list::<incremental::AlterConfigsResource>(incremental::API, 0),
        list::<offset_fetch::OffsetFetchRequestGroup>(offset_fetch::API, 8),
        list::<share_offsets::DescribeShareGroupOffsetsRequestGroup>(share_offsets::API, 0),
        ListLayout { head_bytes: 1, ..list::<String>(wire::find_coordinator::API, 4) },
        ListLayout {
            head_bytes: 5,
            ..list::<list_offsets::ListOffsetsTopic>(list_offsets::API, 2)
        },
        ListLayout {
            piece_entries: DESCRIBED_RESOURCES_MAX,
            ..list::<describe_configs::DescribeConfigsResource>(describe_configs::API, 0)
        },
        ListLayout {
            head_bytes: 4,
            has_error: true,
            ..list::<moves::ListPartitionReassignmentsTopics>(moves::API, 0)
        },
    ]
};

/// The most resources whose settings one turn describes.
pub const DESCRIBED_RESOURCES_MAX: usize = 128;

impl ListLayout {
    /// The list of an API, if its requests can be long.
    pub const fn of(api: &Api) -> Option<&'static ListLayout> {
        let mut rest = LISTS;
        while let [list, others @ ..] = rest {
            if list.key == api.key {
                return Some(list);
            }
            rest = others;
        }
        None
    }

    /// Whether a request has to be cut into pieces.
    pub fn is_long(&self, request: &Request<'_>) -> bool {
        let is_large = request.body.len() > PIECE_BYTES;
        let count_max = if is_large { 1 } else { self.piece_entries };
        request.sequence != PIECE
            && request.version >= self.version_min
            && request.body.len() <= LONG_BYTES_MAX
            && self.open(request).is_some_and(|(count, _)| count > count_max)
    }

    /// The number of entries in a request, and the position of the first.
    fn open(&self, request: &Request<'_>) -> Option<(usize, usize)> {
        let mut input = Reader::new(request.body.get(self.head_bytes..)?);
        let count = input.count(request.api.is_flexible(request.version)).ok()?;
        Some((count, request.body.len() - input.remaining()))
    }
}

/// Consecutive entries of a list.
#[derive(Default)]
struct ListEntries {
    count: usize,
    encoded: Vec<u8>,
}

/// A long request. All of it is read before its first piece runs, so a malformed one does nothing.
pub struct RequestSplitter {
    list: &'static ListLayout,
    form: FieldEncoding,
    body: Vec<u8>,
    /// How many bytes of `body` have been read, and how many entries follow them.
    position: usize,
    unread: usize,
    elements: usize,
    /// The hashes of the entries so far, under this set's own secret key.
    seen: HashSet<u64>,
    pieces: VecDeque<ListEntries>,
}

impl RequestSplitter {
    /// Copies a request for which [`ListLayout::is_long`] holds.
    pub fn new(list: &'static ListLayout, request: &Request<'_>) -> RequestSplitter {
        let (unread, position) = list.open(request).expect("a long request has a list");
        let flexible = request.api.is_flexible(request.version);
        RequestSplitter {
            list,
            form: FieldEncoding { version: request.version, flexible, nullable: false },
            body: request.body.to_vec(),
            position,
            unread,
            elements: unread,
            seen: HashSet::new(),
            pieces: VecDeque::new(),
        }
    }

    /// Does one turn's work. Returns the body of the next piece, or `None` while it still reads.
    ///
    /// # Errors
    /// The request is malformed, or has too many elements.
    pub fn step(&mut self) -> Result<Option<Vec<u8>>, DecodeError> {
        if self.unread > 0 {
            return self.read_piece().map(|()| None);
        }
        Ok(self.pieces.pop_front().map(|piece| {
            let mut body = self.body[..self.list.head_bytes].to_vec();
            body.put_count(self.form.flexible, Some(piece.count));
            body.put(&piece.encoded);
            body.extend(self.body[self.position..].iter().take(TAIL_BYTES_MAX));
            body
        }))
    }

    fn read_piece(&mut self) -> Result<(), DecodeError> {
        let mut input = Reader::limited(&self.body[self.position..], REQUEST_ELEMENTS_MAX);
        let mut piece = ListEntries::default();
        let end = self.position + PIECE_BYTES;
        let unread_after = self.unread.saturating_sub(self.list.piece_entries);
        while self.unread > unread_after && self.position < end {
            (self.list.skip_entry)(self.form, &mut input)?;
            let entry = &self.body[self.position..self.body.len() - input.remaining()];
            self.position += entry.len();
            self.unread -= 1;
            if self.seen.insert(self.seen.hasher().hash_one(entry)) {
                piece.count += 1;
                piece.encoded.put(entry);
            }
        }
        if piece.count > 0 {
            self.pieces.push_back(piece);
        }
        self.elements += REQUEST_ELEMENTS_MAX - input.weight_left() / ELEMENT_WEIGHT;
        if self.elements > LONG_ELEMENTS_MAX { Err(DecodeError::TooHeavy) } else { Ok(()) }
    }

    /// About the bytes of memory that the request and its pieces take.
    pub fn bytes(&self) -> usize {
        2 * self.body.len() + self.seen.capacity() * size_of::<u64>()
    }
}

/// The response to a long request, as far as it is known.
#[derive(Default)]
pub struct ResponseJoiner {
    frame: Vec<u8>,
    /// The bytes of `frame` that hold the number of results.
    count_at: std::ops::Range<usize>,
    count: usize,
    errors: Vec<ErrorCode>,
}

impl ResponseJoiner {
    /// Adds the reply to the latest piece of `request`. Returns the client's reply if that piece
    /// was the last, or has failed as a whole.
    pub fn add(
        &mut self,
        to: ResponseTarget,
        request: &RequestSplitter,
        mut response: EncodedResponse<Slice>,
    ) -> Option<EncodedResponse<Slice>> {
        let flexible = request.form.flexible;
        let Some(mut input) = results_in(to, request.list, &response.bytes) else {
            return Some(response);
        };
        if self.frame.is_empty() {
            self.frame.put(&response.bytes[..response.bytes.len() - input.remaining()]);
            self.count_at.start = self.frame.len();
            // With the likely number in place, the results need not move at the end.
            self.frame.put_count(flexible, Some(request.seen.len()));
            self.count_at.end = self.frame.len();
        }
        let Ok(count) = input.count(flexible) else { return Some(response) };
        let results_bytes = input.remaining().saturating_sub(usize::from(flexible));
        let (results, no_tags) = input.rest().split_at(results_bytes);
        self.count += count;
        self.frame.put(results);
        self.errors.append(&mut response.errors);
        if !request.pieces.is_empty() {
            return None;
        }
        let ResponseJoiner { frame: mut bytes, count_at, count, errors } = std::mem::take(self);
        let mut encoded_count = Vec::new();
        encoded_count.put_count(flexible, Some(count));
        bytes.splice(count_at, encoded_count);
        bytes.put(no_tags);
        frame::end(&mut bytes, 0, 0);
        Some(EncodedResponse { errors, ..EncodedResponse::from(bytes) })
    }

    /// The size of the response so far, in bytes.
    pub fn bytes(&self) -> usize {
        self.frame.len()
    }
}

/// A reader at the list in the frame of a response. `None` if the request has failed as a whole.
fn results_in<'a>(to: ResponseTarget, list: &ListLayout, response: &'a [u8]) -> Option<Reader<'a>> {
    let response = response.get(frame::SIZE_BYTES..)?;
    let (_, body) = header::parse_response(to.api, to.version, response).ok()?;
    let mut input = Reader::new(body);
    let _throttle_time_ms = input.i32().ok()?;
    if list.has_error {
        input.i16().ok().filter(|code| *code == ErrorCode::None.code())?;
        input.any_string_or_null(to.api.is_flexible(to.version)).ok()?;
    }
    Some(input)
}
