//! One HTTP connection: reads a request head, sends one response, and closes.

use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use mio::net::TcpStream;

use super::request::{self, HEAD_BYTES_MAX, HttpError, Page, Response};

/// The longest time that a request may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time that sending a response may take. The metrics page can have several megabytes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes that are read and discarded after the response. Closing a socket with unread
/// input could make the client lose the response.
const DRAIN_BYTES_MAX: usize = 64 << 10;

/// What a connection needs next.
pub(super) enum Next {
    /// Wait until the socket is ready again.
    Wait,
    /// A request has arrived and needs a response.
    Answer(Result<Page, HttpError>),
    /// A response is ready to be written.
    Write,
    /// Close the connection.
    Close,
}

enum State {
    /// Reading the request head. Holds the bytes received so far.
    Reading(Vec<u8>),
    /// Writing the response. Holds the number of bytes already written.
    Writing(Response, usize),
    /// Discarding input after the response. Holds the number of bytes discarded.
    Draining(usize),
}

pub(super) struct Connection {
    stream: TcpStream,
    state: State,
    begun: Instant,
    deadline: Instant,
}

impl Connection {
    pub(super) fn new(stream: TcpStream, now: Instant) -> Connection {
        let state = State::Reading(Vec::new());
        Connection { stream, state, begun: now, deadline: now + READ_TIMEOUT }
    }

    pub(super) fn begun(&self) -> Instant {
        self.begun
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Reads the bytes that have arrived.
    pub(super) fn read(&mut self) -> Next {
        let mut buffer = [0; 1024];
        loop {
            let most = match &self.state {
                State::Reading(head) => buffer.len().min(HEAD_BYTES_MAX - head.len()),
                State::Writing(..) => return Next::Write,
                State::Draining(_) => buffer.len(),
            };
            let count = match self.stream.read(&mut buffer[..most]) {
                Ok(0) => return Next::Close,
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Next::Wait,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(_) => return Next::Close,
            };
            match &mut self.state {
                State::Reading(head) => {
                    head.extend_from_slice(&buffer[..count]);
                    if let Some(asked) = request::parse(head) {
                        return Next::Answer(asked);
                    }
                }
                State::Draining(drained) => {
                    *drained += count;
                    if *drained > DRAIN_BYTES_MAX {
                        return Next::Close;
                    }
                }
                State::Writing(..) => unreachable!("nothing is read while an answer goes out"),
            }
        }
    }

    /// Sets the response to send.
    pub(super) fn answer(&mut self, response: Response, now: Instant) {
        self.state = State::Writing(response, 0);
        self.deadline = now + WRITE_TIMEOUT;
    }

    /// Writes as much of the response as the socket accepts.
    pub(super) fn write(&mut self) -> Next {
        let State::Writing(response, written) = &mut self.state else { return Next::Wait };
        let head = response.head.len();
        loop {
            let rest = match written.checked_sub(head) {
                None => &response.head[*written..],
                Some(at) => &response.body.as_bytes()[at..],
            };
            if rest.is_empty() {
                break;
            }
            match self.stream.write(rest) {
                Ok(0) => return Next::Close,
                Ok(count) => *written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Next::Wait,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return Next::Close,
            }
        }
        if self.stream.shutdown(Shutdown::Write).is_err() {
            return Next::Close;
        }
        self.state = State::Draining(0);
        self.read()
    }
}
