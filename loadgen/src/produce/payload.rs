//! The values of messages.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use fastrand::Rng;

use crate::error::Error;

/// Only this many bytes at the start of a sample file are read.
const SAMPLE_BYTES_MAX: u64 = 16 << 20;

const EVENTS: [&str; 6] = ["page_view", "click", "search", "add_to_cart", "checkout", "log_in"];
const COUNTRIES: [&str; 8] = ["US", "DE", "IN", "BR", "JP", "GB", "FR", "NG"];
const WORDS: [&str; 16] = [
    "request", "served", "from", "cache", "user", "order", "payment", "retry", "upstream",
    "timeout", "session", "product", "account", "updated", "region", "accepted",
];

/// `--payload`.
#[derive(Clone, Debug, PartialEq)]
pub enum PayloadKind {
    /// Events of a click stream.
    Json,
    /// This fraction of each value is random, and the rest is zeros.
    Random(f64),
    /// The lines of this file, with their own sizes.
    Sample(PathBuf),
}

impl std::str::FromStr for PayloadKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PayloadKind, Self::Err> {
        match (text, text.strip_prefix("random:").map(str::parse)) {
            ("json", _) => Ok(PayloadKind::Json),
            ("random", _) => Ok(PayloadKind::Random(1.0)),
            (_, Some(Ok(fraction @ 0.0..=1.0))) => Ok(PayloadKind::Random(fraction)),
            (_, Some(_)) => Err("expected a fraction from 0 to 1"),
            (path, None) => Ok(PayloadKind::Sample(path.into())),
        }
    }
}

impl PayloadKind {
    /// An endless series of values. Generated values have `bytes` bytes.
    pub fn values(&self, bytes: usize) -> Result<Box<dyn Iterator<Item = Vec<u8>>>, Error> {
        let mut random = Rng::with_seed(1);
        Ok(match *self {
            PayloadKind::Json => {
                Box::new((0..).map(move |number| event(&mut random, number, bytes)))
            }
            PayloadKind::Random(fraction) => Box::new(std::iter::repeat_with(move || {
                let mut value = vec![0; bytes];
                random.fill(&mut value[..(bytes as f64 * fraction) as usize]);
                value
            })),
            PayloadKind::Sample(ref path) => Box::new(read_lines(path)?.into_iter().cycle()),
        })
    }

    /// Checks that a batch of so many `messages` need not repeat the lines of a sample file.
    ///
    /// # Errors
    /// [`Error::Usage`], because such a batch would compress far better than real traffic.
    pub fn check_variety(&self, messages: usize) -> Result<(), Error> {
        let PayloadKind::Sample(path) = self else { return Ok(()) };
        match HashSet::<Vec<u8>>::from_iter(read_lines(path)?).len() {
            lines if lines >= messages => Ok(()),
            lines => Err(Error::Usage(format!(
                "--payload {}: a batch would repeat the file's different lines ({lines}), and so \
                 compress far too well. Give more lines, smaller batches, or --payload json",
                path.display()
            ))),
        }
    }
}

/// The lines of a sample file that are not empty. There is at least one.
fn read_lines(path: &Path) -> Result<Vec<Vec<u8>>, Error> {
    let mut text = Vec::new();
    let name = path.display();
    std::fs::File::open(path)
        .and_then(|file| {
            ringlog_wire::text::reader(file).take(SAMPLE_BYTES_MAX).read_to_end(&mut text)
        })
        .map_err(|error| Error::Usage(format!("--payload {name}: {error}")))?;
    let lines =
        text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let lines: Vec<Vec<u8>> = lines.filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect();
    if lines.is_empty() {
        return Err(Error::Usage(format!("--payload {name}: the file is empty")));
    }
    Ok(lines)
}

/// An event with repeating field names, ids that do not repeat, and text. Below about 200 `bytes`
/// it is cut off, and so is not valid JSON.
fn event(random: &mut Rng, number: u64, bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes);
    let _ = write!(
        text,
        "{{\"time\":{},\"event\":\"{}\",\"user\":{},\"session\":\"{:016x}\",\"path\":\"/products/\
         {}\",\"country\":\"{}\",\"status\":200,\"duration_ms\":{},\"message\":\"",
        1_790_000_000_000 + number * 7 + random.u64(..7),
        EVENTS[random.usize(..EVENTS.len())],
        random.u32(..5_000_000),
        random.u64(..),
        random.u32(..20_000),
        COUNTRIES[random.usize(..COUNTRIES.len())],
        random.u32(..900),
    );
    while text.len() < bytes {
        let _ = write!(text, "{} ", WORDS[random.usize(..WORDS.len())]);
    }
    text.truncate(bytes.saturating_sub(2));
    text.extend(b"\"}".iter().take(bytes));
    text
}
