//! A server for the bare protocol that discards each frame and acknowledges it at once.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use ringlog_client::read_frame;
use ringlog_wire::frame::{FRAME_BYTES_MAX, SIZE_BYTES};

/// A running sink, with one thread for each connection.
pub struct Sink {
    address: SocketAddr,
    state: Arc<State>,
    acceptor: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    is_stopped: AtomicBool,
    received_bytes: AtomicU64,
}

impl Sink {
    /// Listens on a free port of the loopback interface.
    pub fn start() -> Sink {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, state) = (listener.local_addr().unwrap(), Arc::<State>::default());
        let shared = Arc::clone(&state);
        let acceptor = thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| shared.is_running()) {
                let state = Arc::clone(&shared);
                thread::spawn(move || state.serve(stream?));
            }
        });
        Sink { address, state, acceptor }
    }

    /// The address that the sink listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the sink and returns the number of bytes that it received.
    pub fn stop(self) -> u64 {
        self.state.is_stopped.store(true, Ordering::SeqCst);
        // A connection wakes the acceptor, unless another one has done that already.
        let _ = TcpStream::connect(self.address);
        self.acceptor.join().unwrap();
        self.state.received_bytes.load(Ordering::SeqCst)
    }
}

impl State {
    fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::SeqCst)
    }

    /// Answers each frame with its first 4 bytes, which are its correlation id.
    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        while self.is_running() {
            let content = read_frame(&mut stream, FRAME_BYTES_MAX)?;
            self.received_bytes.fetch_add((SIZE_BYTES + content.len()) as u64, Ordering::SeqCst);
            stream.write_all(&[&4_i32.to_be_bytes()[..], &content[..4]].concat())?;
        }
        Ok(())
    }
}
