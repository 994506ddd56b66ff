//! Mutates valid frames into malformed ones.
//!
//! Invariant: if a [`Bad`] frame is `whole`, its size prefix is correct, so the broker parses the
//! next frame independently.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use fastrand::Rng;
use ringlog_testkit::Failure;

/// The keys of the APIs that change the cluster, groups or transactions. In their seeds, every
/// lower-case letter is replaced by `/`, which makes topic names invalid. So no mutated request
/// creates, alters or deletes topics or settings, and few create groups or transactional ids.
const CHANGING: [i16; 21] =
    [8, 11, 13, 14, 19, 20, 21, 24, 25, 26, 27, 28, 33, 37, 42, 44, 45, 46, 47, 57, 68];
const HEADER_BYTES: usize = 8;
const REPEATS_MAX: usize = 64;
const RANDOM_BYTES_MAX: usize = 512;

/// Valid requests by API key, without their size prefix.
pub type Seeds = BTreeMap<i16, Vec<Vec<u8>>>;

/// Real requests of every API and version, from the fuzz targets' corpus.
pub fn seeds(root: &Path) -> Result<Seeds, Failure> {
    let path = root.join("wire/fuzz/corpus/request.txt");
    let text = fs::read_to_string(&path).map_err(|error| format!("{path:?}: {error}"))?;
    let mut seeds = Seeds::new();
    for line in text.lines() {
        let mut content =
            BASE64_STANDARD.decode(line).map_err(|error| format!("{path:?}: {error}"))?;
        let Some((key, rest)) = content.split_first_chunk_mut::<2>() else { continue };
        let key = i16::from_be_bytes(*key);
        if rest.len() < HEADER_BYTES || key < 0 {
            continue;
        }
        if CHANGING.contains(&key) {
            for it in rest.iter_mut().filter(|byte| byte.is_ascii_lowercase()) {
                *it = b'/';
            }
        }
        seeds.entry(key).or_default().push(content);
    }
    Ok(seeds)
}

/// A malformed frame.
#[derive(Clone, Debug)]
pub struct Bad {
    /// The size prefix and the content.
    pub bytes: Vec<u8>,
    /// Whether the size prefix matches the length of the content.
    pub whole: bool,
}

/// Makes a malformed frame from the content of a valid one.
pub fn mutate(seed: &[u8], random: &mut Rng) -> Bad {
    let mut content = seed.to_vec();
    for _ in 0..=random.usize(..3) {
        corrupt(&mut content, random);
    }
    let honest = content.len() as i32;
    let announced = match random.usize(..16) {
        0 => [-1, i32::MIN, i32::MAX, 100 << 20, honest + 1, 0, 7][random.usize(..7)],
        _ => honest,
    };
    let bytes = [&announced.to_be_bytes()[..], &content].concat();
    Bad { bytes, whole: announced == honest }
}

fn corrupt(content: &mut Vec<u8>, random: &mut Rng) {
    let length = content.len();
    if length <= HEADER_BYTES {
        return content.extend((0..RANDOM_BYTES_MAX.min(16)).map(|_| random.u8(..)));
    }
    let at = HEADER_BYTES + random.usize(..length - HEADER_BYTES);
    let mut put = |bytes: &[u8]| {
        let end = (at + bytes.len()).min(length);
        content[at..end].copy_from_slice(&bytes[..end - at]);
    };
    match random.usize(..9) {
        // Huge or negative counts and lengths.
        0 => put(&[0x7f, 0xff, 0xff, 0xff]),
        1 => put(&[0xff, 0xff, 0xff, 0xff]),
        2 => put(&[0x80, 0, 0, 0]),
        3 => put(&[0xff, 0xff, 0xff, 0xff, 0x0f]),
        4 => content.truncate(random.usize(..length + 1)),
        5 => {
            for _ in 0..=random.usize(..8) {
                let bit = random.usize(..8 * (length - 4)) + 32;
                content[bit / 8] ^= 1 << (bit % 8);
            }
        }
        6 => {
            content.truncate(at);
            content.extend((0..random.usize(..RANDOM_BYTES_MAX)).map(|_| random.u8(..)));
        }
        7 => {
            let piece = content[at..(at + 16).min(length)].repeat(random.usize(..REPEATS_MAX));
            content.splice(at..at, piece);
        }
        _ => content[3] = random.u8(..24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_frames_are_as_long_as_they_say() {
        let mut random = Rng::with_seed(7);
        let mut whole = 0;
        let mut same = 0;
        for _ in 0..10_000 {
            let seed = [0, 3, 0, 1, 0, 0, 0, 9, 0, 1, b'c', 0, 0, 0, 1, 0, 2, b't', b'o'];
            let bad = mutate(&seed, &mut random);
            let announced = i32::from_be_bytes(*bad.bytes.first_chunk().unwrap());
            assert_eq!(bad.whole, announced == bad.bytes.len() as i32 - 4);
            whole += u32::from(bad.whole);
            same += u32::from(bad.bytes[4..] == seed);
        }
        assert!((9_000..9_700).contains(&whole), "{whole}");
        assert!(same < 300, "{same}");
    }

    #[test]
    fn the_corpus_has_seeds_that_change_nothing() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap();
        let seeds = seeds(root).unwrap();
        assert!(seeds.len() >= 8);
        let changing = &seeds[&19];
        assert!(changing.iter().all(|seed| !seed[4..].iter().any(u8::is_ascii_lowercase)));
    }
}
