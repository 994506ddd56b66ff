//! `cargo acceptance record`: a proxy between clients and a broker that saves their frames
//! as seeds for the fuzz targets (`wire/fuzz/corpus`).
//!
//! Make the broker listen on one loopback address and advertise the proxy's address:
//!
//! ```text
//! ringlog --listen 127.0.0.2:9092 --advertised-host 127.0.0.1 --shards 1
//! cargo acceptance record --listen 127.0.0.1:9092 --broker 127.0.0.2:9092 --into wire/fuzz/corpus
//! ```
//!
//! A request is saved as its frame's content. A response is saved as the API key and version of its
//! request (2 bytes each), followed by its frame's content. Correlation ids are set to 0, so that
//! equal frames are saved only once.

use std::collections::HashMap;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use ringlog_testkit::Failure;

/// Larger frames are forwarded but not saved.
const KEPT_BYTES_MAX: usize = 2048;
/// The largest frame that the proxy accepts.
const FRAME_BYTES_MAX: u32 = 100 << 20;
/// The length of a request's API key, version and correlation id.
const PREFIX_BYTES: usize = 8;

/// The options of `cargo acceptance record`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Where clients connect
    #[arg(long)]
    listen: SocketAddr,
    /// Where the broker listens
    #[arg(long)]
    broker: SocketAddr,
    /// The corpus: frames go to its files `request.txt` and `response.txt`
    #[arg(long)]
    into: PathBuf,
}

/// A connection's unanswered requests: a map from correlation id to API key and version.
type InFlight = Arc<Mutex<HashMap<[u8; 4], [u8; 4]>>>;

struct Recorder {
    /// The folder of the corpus. The lock lets one connection at a time change its files.
    into: Mutex<PathBuf>,
}

/// Runs until it is killed.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    fs::create_dir_all(&arguments.into)?;
    let recorder = Arc::new(Recorder { into: Mutex::new(arguments.into.clone()) });
    for client in TcpListener::bind(arguments.listen)?.incoming() {
        let client = client?;
        let broker = TcpStream::connect(arguments.broker)?;
        client.set_nodelay(true)?;
        broker.set_nodelay(true)?;
        let asked = InFlight::default();
        let pairs = [(client.try_clone()?, broker.try_clone()?), (broker, client)];
        for (is_answer, (from, to)) in pairs.into_iter().enumerate() {
            let recorder = recorder.clone();
            let asked = asked.clone();
            thread::spawn(move || {
                // An error is normal here: either side may close the connection at any time.
                let _ = recorder.pass_on(from, &to, &asked, is_answer == 1);
                let _ = to.shutdown(std::net::Shutdown::Both);
            });
        }
    }
    Ok(())
}

impl Recorder {
    fn pass_on(
        &self,
        mut from: TcpStream,
        mut to: &TcpStream,
        asked: &InFlight,
        is_answer: bool,
    ) -> io::Result<()> {
        loop {
            let content = ringlog_client::read_frame(&mut from, FRAME_BYTES_MAX)?;
            let size = (content.len() as u32).to_be_bytes();
            self.keep(&content, asked, is_answer)?;
            to.write_all(&[&size[..], &content].concat())?;
        }
    }

    fn keep(&self, content: &[u8], asked: &InFlight, is_answer: bool) -> io::Result<()> {
        let mut asked = asked.lock().expect("no thread panics while it holds this");
        if is_answer {
            let Some((id, rest)) = content.split_first_chunk::<4>() else { return Ok(()) };
            let Some(head) = asked.remove(id) else { return Ok(()) };
            self.write("response", &[&head[..], &[0; 4], rest].concat())
        } else {
            let Some((prefix, rest)) = content.split_first_chunk::<PREFIX_BYTES>() else {
                return Ok(());
            };
            let [head @ .., a, b, c, d] = *prefix;
            asked.insert([a, b, c, d], head);
            self.write("request", &[&head[..], &[0; 4], rest].concat())
        }
    }

    /// Appends an input to a target's file as a line of base64, unless the file has that line.
    fn write(&self, target: &str, input: &[u8]) -> io::Result<()> {
        if input.len() > KEPT_BYTES_MAX {
            return Ok(());
        }
        let folder = self.into.lock().expect("no thread panics while it holds this");
        let path = folder.join(format!("{target}.txt"));
        let mut file = fs::File::options().read(true).append(true).create(true).open(path)?;
        let line = BASE64_STANDARD.encode(input);
        if io::read_to_string(&file)?.lines().any(|known| known == line) {
            return Ok(());
        }
        file.write_all(format!("{line}\n").as_bytes())
    }
}
