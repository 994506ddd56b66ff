//! Gathers messages for a [`MessageDecoder`], which is much faster with many at once.

use std::collections::VecDeque;

use ringlog_client::Message;

use crate::{JOB_PAYLOADS_MAX, MessageDecoder};

/// The bytes of keys, values and headers with which a queue is full.
const BYTES_MAX: usize = 256 << 10;

/// Messages that wait to be decoded, in their order.
#[derive(Default)]
pub struct DecodingQueue {
    messages: VecDeque<Message>,
    /// Of all messages since the queue was last empty.
    bytes: usize,
}

impl DecodingQueue {
    /// Adds a message at the end.
    pub fn push(&mut self, message: Message) {
        if self.is_empty() {
            self.bytes = 0;
        }
        self.bytes += message.payloads().map(|payload| payload.bytes.len()).sum::<usize>();
        self.messages.push_back(message);
    }

    /// Whether no message waits.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether the owner should empty the queue before it adds more.
    pub fn is_full(&self) -> bool {
        self.messages.len() >= JOB_PAYLOADS_MAX || (self.bytes >= BYTES_MAX && !self.is_empty())
    }

    /// Decodes and removes the first messages: at least one, and as many as have JSON of a bounded
    /// size. This can block for several seconds.
    pub fn take_decoded(&mut self, decoder: &MessageDecoder<'_>, topic: &str) -> Vec<Message> {
        let count = decoder.decode_some(topic, self.messages.make_contiguous());
        self.messages.drain(..count).collect()
    }

    /// Removes all messages, and leaves them as they are.
    pub fn take_undecoded(&mut self) -> Vec<Message> {
        self.messages.drain(..).collect()
    }
}
