//! Threads, clocks and sockets for code that is a blocking client, such as a mirror's agent or a
//! command. Code that waits only through this module also runs in the simulation.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::seam::{self, simulated};
#[cfg(feature = "sim")]
use crate::sim;
use crate::{Pipe, net};

/// The steady clock.
pub fn now() -> Instant {
    seam::now()
}

/// The time in milliseconds since 1970.
pub fn wall_ms() -> i64 {
    seam::wall_ms()
}

/// Blocks this thread for `span`.
pub fn sleep(span: Duration) {
    simulated!(sim::block_on(sim::sleep(span)));
    std::thread::sleep(span);
}

/// Like [`sleep`], but [`Thread::unpark`] ends the wait, also if it has come earlier.
pub fn park(timeout: Duration) {
    simulated!(sim::park(timeout));
    std::thread::park_timeout(timeout);
}

/// Writes a line to standard output or to standard error. In a simulation, the test gets it.
///
/// # Errors
/// The write has failed.
pub fn print_line(mut out: impl Write, line: &str) -> io::Result<()> {
    simulated!({
        println!("{line}");
        Ok(())
    });
    writeln!(out, "{line}")
}

/// A thread that nobody waits for. It ends with its work or with the process.
#[derive(Clone, Debug)]
pub struct Thread {
    waker: ThreadWaker,
    /// The work owns the only strong reference.
    work: Weak<()>,
}

#[derive(Clone, Debug)]
enum ThreadWaker {
    Kernel(std::thread::Thread),
    #[cfg(feature = "sim")]
    Simulated(sim::Unparker),
}

impl Thread {
    /// Starts a thread with this `name`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
        let running = Arc::new(());
        let weak = Arc::downgrade(&running);
        let work = move || {
            work();
            drop(running);
        };
        simulated!(Ok(Thread {
            waker: ThreadWaker::Simulated(sim::spawn_thread(work)),
            work: weak
        }));
        let handle = std::thread::Builder::new().name(name.into()).spawn(work)?;
        Ok(Thread { waker: ThreadWaker::Kernel(handle.thread().clone()), work: weak })
    }

    /// Ends the thread's present or next [`park`].
    pub fn unpark(&self) {
        match &self.waker {
            ThreadWaker::Kernel(thread) => thread.unpark(),
            #[cfg(feature = "sim")]
            ThreadWaker::Simulated(unparker) => unparker.unpark(),
        }
    }

    /// Whether the work has ended.
    pub fn is_finished(&self) -> bool {
        self.work.strong_count() == 0
    }
}

/// The socket addresses of `HOST:PORT`.
///
/// # Errors
/// The text is malformed, or the name is unknown.
pub fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    simulated!(sim::resolve(address));
    address.to_socket_addrs().map(Iterator::collect)
}

/// A connection whose reads and writes block, each for a limited time.
#[derive(Debug)]
pub struct Socket {
    stream: SocketStream,
    timeout: Duration,
}

#[derive(Debug)]
enum SocketStream {
    Kernel(TcpStream),
    #[cfg(feature = "sim")]
    Simulated(sim::Stream),
}

impl Socket {
    /// Connects to `to`. `timeout` also bounds each later read and write.
    ///
    /// # Errors
    /// As for [`net::connect`].
    pub fn connect(to: SocketAddr, timeout: Duration) -> io::Result<Socket> {
        simulated!(Ok(Socket {
            stream: SocketStream::Simulated(sim::Stream::connect(to)),
            timeout
        }));
        Ok(Socket { stream: SocketStream::Kernel(net::connect(to, timeout)?), timeout })
    }

    /// A connection to a shard of this process, which has to adopt the pipe.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn pair(timeout: Duration) -> io::Result<(Socket, Pipe)> {
        simulated!({
            let [near, far] = sim::Socket::pair()?;
            let stream = SocketStream::Simulated(sim::Stream(near));
            Ok((Socket { stream, timeout }, Pipe(seam::Socket::Simulated(far))))
        });
        let (near, far) = UnixStream::pair()?;
        near.set_read_timeout(Some(timeout))?;
        near.set_write_timeout(Some(timeout))?;
        // Reads and writes are the same for both kinds of socket.
        let stream = SocketStream::Kernel(OwnedFd::from(near).into());
        Ok((Socket { stream, timeout }, Pipe(OwnedFd::from(far).into())))
    }

    /// How long a read or a write may block.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match &mut self.stream {
            SocketStream::Kernel(stream) => stream.read(bytes),
            #[cfg(feature = "sim")]
            SocketStream::Simulated(stream) => {
                sim::block_on(stream.read(bytes.len(), self.timeout))?.as_slice().read(bytes)
            }
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[io::IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.stream {
            SocketStream::Kernel(stream) => stream.write_vectored(slices),
            #[cfg(feature = "sim")]
            SocketStream::Simulated(stream) => {
                let mut bytes = Vec::new();
                let count = bytes.write_vectored(slices)?;
                stream.send(bytes);
                Ok(count)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
