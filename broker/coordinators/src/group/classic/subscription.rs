//! Parses the subscribed topics from the metadata of a member of protocol type "consumer". The
//! broker needs them only to keep the offsets of subscribed topics.
//!
//! ```text
//! | i16 version | i32 count | count × (i16 length, topic) | i32 length, user data | ... |
//! ```

use ringlog_wire::Reader;
use ringlog_wire::codec::REQUEST_ELEMENTS_MAX;

/// The protocol type of consumers.
pub(crate) const CONSUMER: &str = "consumer";

/// The subscribed topics, or `None` if `metadata` is not a valid subscription.
pub(crate) fn topics(metadata: &[u8]) -> Option<Vec<&str>> {
    let mut input = Reader::limited(metadata, REQUEST_ELEMENTS_MAX);
    if input.i16().ok()? < 0 {
        return None;
    }
    let count = input.count(false).ok()?;
    input.weigh(count).ok()?;
    let mut topics = Vec::new();
    for _ in 0..count {
        topics.push(input.string(false).ok()?);
    }
    input.bytes_or_null(false).ok()?;
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_a_subscription_is_read() {
        let two = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";
        assert_eq!(topics(two), Some(vec!["a", "bc"]));
        assert_eq!(topics(b"\0\0\0\0\0\0\0\0\0\0"), Some(Vec::new()));
        for bad in [&b""[..], b"\xff\xff\0\0\0\0\0\0\0\0", b"\0\0\0\0\0\x02\0\x01a", b"\0\0\x7f"] {
            assert_eq!(topics(bad), None, "{bad:?}");
        }
        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff"), None, "a count beyond the bytes");
    }
}
