//! A TCP relay that delays every byte, as a distant network does. It needs no root and no `netem`.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Mutex, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// The most bytes in one read, and how many reads may be on their way in one direction.
const READ_BYTES: usize = 256 << 10;
const READS_MAX: usize = 1024;

/// Passes the connections that arrive at `from` on to `to`, with `delay` in each direction. The
/// relay runs until this process ends, so it also serves a later cluster that asks for the same.
pub fn start(from: SocketAddr, to: SocketAddr, delay: Duration) -> io::Result<()> {
    static RUNNING: Mutex<BTreeSet<(SocketAddr, SocketAddr, Duration)>> =
        Mutex::new(BTreeSet::new());
    if !RUNNING.lock().expect("no holder panics").insert((from, to, delay)) {
        return Ok(());
    }
    let listener = TcpListener::bind(from)?;
    let pass_on = move |client: TcpStream| -> io::Result<()> {
        let server = TcpStream::connect(to)?;
        copy_late(client.try_clone()?, server.try_clone()?, delay)?;
        copy_late(server, client, delay)
    };
    // A client whose connection cannot be passed on sees it closed.
    spawn(move || listener.incoming().for_each(|client| _ = client.and_then(pass_on)));
    Ok(())
}

fn copy_late(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_ok()
        {}
    });
    spawn(move || {
        let _ = receiver.iter().try_for_each(|(due, bytes)| {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
