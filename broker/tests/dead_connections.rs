//! A client recovers from its own connections that have stopped in the middle of a request.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ringlog_wire::api::produce;
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use crate::common::client::produce_request;
use crate::common::process::Launch;
use crate::common::records::batch_of_size;
use crate::common::wait_until;

/// The write needs about 6 seconds. After 60, the node closes the dead connections anyway.
const DEADLINE: Duration = Duration::from_secs(50);

fn is_closed(socket: &TcpStream) -> bool {
    socket.set_nonblocking(true).unwrap();
    !socket.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[test]
#[ignore = "takes seconds"]
fn a_write_is_served_although_dead_connections_of_its_user_fill_the_memory() {
    let node = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    let topic = node.client().create("t", 1);
    let request = produce_request(-1, &topic, 0, batch_of_size(1_000_000));
    let frame = encode_request(&produce::API, 9, 1, None, |out| request.write(9, out));
    let mut dead = Vec::new();
    for _ in 0..200 {
        let mut socket = TcpStream::connect(node.address).unwrap();
        socket.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
        // Once the node has stopped reading, the kernel's buffers may take only a part.
        let _ = socket.write_all(&frame[..900_000]);
        dead.push(socket);
    }

    let mut client = node.client();
    let (sender, offset) = mpsc::channel();
    thread::spawn(move || sender.send(client.append(&topic, 0, batch_of_size(900_000))));
    assert_eq!(offset.recv_timeout(DEADLINE), Ok(0));
    wait_until("the end of a dead connection", || dead.iter().any(is_closed));
}
