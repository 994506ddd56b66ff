//! Random ids of topics, directories and clusters, drawn from a source that the caller provides.

use ringlog_wire::Uuid;

/// Kafka reserves the ids below this value, when an id is read as a 128-bit number.
const RESERVED_IDS: u128 = 100;
/// The most ids to draw before the random source counts as broken. A working source is rejected
/// about 1 time in 64, when the id begins with a dash.
const DRAWS_MAX: usize = 64;

/// Whether Kafka gives this id a special meaning.
pub fn is_reserved(id: &Uuid) -> bool {
    u128::from_be_bytes(id.0) < RESERVED_IDS
}

/// The id that follows `id` in the order of ids.
pub fn successor(id: Uuid) -> Uuid {
    Uuid(u128::from_be_bytes(id.0).wrapping_add(1).to_be_bytes())
}

/// The incarnation ids of one process differ only in their last 4 bytes.
const PROCESS_BYTES: usize = 12;

/// The incarnation id with which a process registers next, after it has registered with `last`.
pub fn next_incarnation(last: Uuid) -> Uuid {
    let mut next = successor(last);
    next.0[..PROCESS_BYTES].copy_from_slice(&last.0[..PROCESS_BYTES]);
    next
}

/// Whether two incarnation ids belong to the same process; see [`next_incarnation`].
pub fn is_same_process(one: Uuid, other: Uuid) -> bool {
    one.0[..PROCESS_BYTES] == other.0[..PROCESS_BYTES]
}

/// A random id that Kafka does not reserve, that does not begin with a dash like a command-line
/// flag, and that is not `taken`.
///
/// # Panics
/// If `source` yields no usable id in `DRAWS_MAX` attempts.
pub fn draw(source: &mut dyn FnMut() -> Uuid, taken: impl Fn(&Uuid) -> bool) -> Uuid {
    for _ in 0..DRAWS_MAX {
        let id = source();
        if !is_reserved(&id) && !id.to_string().starts_with('-') && !taken(&id) {
            return id;
        }
    }
    panic!("the source of random ids repeats itself");
}
