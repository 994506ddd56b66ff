//! The frames in a stream of bytes, and frames that are not the awaited response.

use ringlog_wire::api::{api_versions, metadata, produce};
use ringlog_wire::frame::{FrameError, SIZE_BYTES};

use super::client::Client;
use super::cluster::Cluster;
use crate::{ClientConnection, Failure, FrameBuffer, Greeting};

const BYTES_MAX: u32 = 1 << 20;
/// The least room that a buffer offers at first.
const ROOM: usize = 64 << 10;

/// How an owner puts bytes into its buffer.
#[derive(Clone, Copy, Debug)]
enum Filling {
    Room,
    Extend,
    /// Each of the two in turn.
    Both,
}

/// How an owner gets frames out of its buffer.
#[derive(Clone, Copy, Debug)]
enum Taking {
    Borrow,
    Take,
    TakeAndRecycle,
}

struct Owner {
    buffer: FrameBuffer,
    taking: Taking,
    frames: Vec<Vec<u8>>,
}

impl Owner {
    fn read(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.buffer.room().unwrap();
            assert!(!room.is_empty(), "a read of no bytes would look like the end of the stream");
            let count = room.len().min(bytes.len());
            room[..count].copy_from_slice(&bytes[..count]);
            self.buffer.filled(count);
            bytes = &bytes[count..];
            self.take_frames();
        }
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.buffer.extend(bytes);
        self.take_frames();
    }

    fn take_frames(&mut self) {
        while let Some(content) = self.take_frame() {
            self.frames.push(content);
        }
    }

    fn take_frame(&mut self) -> Option<Vec<u8>> {
        if let Taking::Borrow = self.taking {
            return self.buffer.next_frame().unwrap().map(Vec::from);
        }
        let frame = self.buffer.take_frame().unwrap()?;
        let content = frame[SIZE_BYTES..].to_vec();
        assert!(frame == framed(&content), "a taken frame keeps its size");
        if let Taking::TakeAndRecycle = self.taking {
            self.buffer.recycle(frame);
        }
        Some(content)
    }
}

fn framed(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes(), content].concat()
}

/// Asserts that every kind of owner gets these frames, if their stream is cut at `cuts`.
fn assert_frames(contents: &[Vec<u8>], cuts: &[usize]) {
    let stream = Vec::from_iter(contents.iter().map(|content| framed(content))).concat();
    let bounds = [&[0], cuts, &[stream.len()]].concat();
    for filling in [Filling::Room, Filling::Extend, Filling::Both] {
        for taking in [Taking::Borrow, Taking::Take, Taking::TakeAndRecycle] {
            let mut owner = Owner { buffer: FrameBuffer::new(BYTES_MAX), taking, frames: vec![] };
            for (number, ends) in bounds.windows(2).enumerate() {
                let piece = &stream[ends[0]..ends[1]];
                match filling {
                    Filling::Room => owner.read(piece),
                    Filling::Both if number % 2 == 0 => owner.read(piece),
                    Filling::Extend | Filling::Both => owner.extend(piece),
                }
            }
            assert!(owner.frames == contents, "{filling:?}, {taking:?}, cut at {cuts:?}");
            assert!(owner.buffer.is_empty(), "{filling:?}, {taking:?}, cut at {cuts:?}");
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn every_way_of_cutting_a_stream_gives_the_same_frames() {
    for contents in [[vec![1, 2], vec![]], [vec![], vec![1, 2]], [vec![1], vec![2]]] {
        // The stream has ten bytes, so it can be cut in nine places.
        for chosen in 0..1 << 9 {
            let cuts = Vec::from_iter((1..10).filter(|place| chosen >> (place - 1) & 1 == 1));
            assert_frames(&contents, &cuts);
        }
    }
}

#[test]
fn any_two_cuts_give_the_same_frames() {
    // The stream has 16 bytes.
    let contents = [vec![1, 2, 3], vec![], vec![4]];
    for first in 0..=16 {
        for second in first..=16 {
            assert_frames(&contents, &[first, second]);
        }
    }
}

#[test]
fn frames_come_out_whole_across_the_end_of_the_room() {
    let mut random = fastrand::Rng::with_seed(1);
    // The second frame's size lies before, across and behind the end of the first room.
    for first in ROOM - 10..=ROOM - 2 {
        let contents = [first, 3, 2 * ROOM + 1, 0, 100].map(|size| {
            let mut content = vec![0; size];
            random.fill(&mut content);
            content
        });
        let total: usize = contents.iter().map(|content| SIZE_BYTES + content.len()).sum();
        for step in [1460, ROOM - 1, ROOM, ROOM + 1, total] {
            assert_frames(&contents, &Vec::from_iter((step..total).step_by(step)));
        }
    }
}

#[test]
fn a_bad_size_is_refused_before_memory_is_taken() {
    for (size, error) in [
        (-1, FrameError::Negative(-1)),
        (i32::MIN, FrameError::Negative(i32::MIN)),
        (BYTES_MAX as i32 + 1, FrameError::TooLarge { size: BYTES_MAX + 1, max: BYTES_MAX }),
        (i32::MAX, FrameError::TooLarge { size: i32::MAX as u32, max: BYTES_MAX }),
    ] {
        let mut buffer = FrameBuffer::new(BYTES_MAX);
        buffer.extend(&[framed(b"good"), size.to_be_bytes().into()].concat());
        let capacity = buffer.capacity();
        assert_eq!(buffer.next_frame(), Ok(Some(&b"good"[..])));
        assert_eq!(buffer.room().err(), Some(error));
        assert_eq!(buffer.next_frame(), Err(error));
        assert_eq!(buffer.take_frame(), Err(error));
        assert_eq!(buffer.capacity(), capacity);
    }
}

#[test]
fn the_largest_size_takes_memory_only_when_the_owner_asks_for_room() {
    let mut buffer = FrameBuffer::new(BYTES_MAX);
    buffer.extend(&BYTES_MAX.to_be_bytes());
    assert_eq!(buffer.next_frame(), Ok(None));
    assert!(buffer.capacity() < 100);
    assert!(buffer.room().unwrap().len() >= BYTES_MAX as usize);
    buffer.filled(BYTES_MAX as usize);
    assert_eq!(buffer.next_frame().unwrap().map(<[u8]>::len), Some(BYTES_MAX as usize));
}

#[test]
fn recycled_memory_serves_the_next_frame() {
    let mut buffer = FrameBuffer::new(BYTES_MAX);
    buffer.extend(&framed(&[7; 1000]));
    let frame = buffer.take_frame().unwrap().unwrap();
    let capacity = frame.capacity();
    assert_eq!(buffer.capacity(), 0);
    buffer.recycle(frame);
    assert!(buffer.is_empty());
    buffer.extend(&framed(b"next"));
    assert_eq!(buffer.capacity(), capacity);
    assert_eq!(*buffer.arrived(), framed(b"next"));
}

fn connected() -> Client {
    let mut client = Client::of_one_broker();
    client.connect();
    client
}

#[test]
fn responses_belong_to_their_requests_in_order_and_a_posted_request_has_none() {
    let mut client = connected();
    client.send(&produce::API);
    client.post();
    client.send(&metadata::API);
    for api in [produce::API, metadata::API] {
        assert_eq!(client.protocol().awaited().map(|sent| sent.api), Some(api));
        assert_eq!(client.receive().unwrap().unwrap().0.api, api);
    }
    assert!(client.protocol().awaited().is_none());
}

#[test]
fn a_response_with_the_correlation_id_of_a_later_request_is_refused() {
    let mut client = connected();
    client.send(&produce::API);
    client.send(&metadata::API);
    client.intercept();
    assert!(matches!(client.receive(), Err(Failure::Mismatch("Produce"))));
}

#[test]
fn a_frame_that_is_too_short_for_a_header_is_refused() {
    let mut client = connected();
    client.send(&metadata::API);
    assert!(matches!(client.deliver(&framed(&[0; 3])), Err(Failure::Mismatch("Metadata"))));
}

#[test]
fn a_repeated_response_is_refused() {
    let mut client = connected();
    client.send(&metadata::API);
    let response = client.intercept();
    client.deliver(&response).unwrap();
    assert!(matches!(client.deliver(&response), Err(Failure::Unasked)));
    client.send(&metadata::API);
    assert!(matches!(client.deliver(&response), Err(Failure::Mismatch("Metadata"))));
}

#[test]
fn a_greeting_that_is_cut_short_is_malformed() {
    let now = Cluster::of(0).now;
    let mut connection = ClientConnection::open(Greeting::default(), now, &mut Vec::new());
    let id_and_error_code = [0, 0, 0, 1, 0, 0];
    let failure = connection.receive(now, &id_and_error_code, &mut Vec::new()).unwrap_err();
    assert!(matches!(failure, Failure::Malformed(name, _) if name == api_versions::API.name));
}
