//! Keeps BBR away from connections within this host. It paces a socket with a timer, which costs a
//! local sender time, and protects no link.
//!
//! A socket stays paced once it has had BBR. So a listener gives its connections Reno, which every
//! process may choose, and those from other hosts get the host's choice back. Any other default is
//! left alone: it does not pace, and DCTCP has to be there for the handshake.

use crate::seam::Socket;

const UNPACED: &[u8] = b"reno";

/// The congestion control that a listener has given up.
#[derive(Debug, Default)]
pub(crate) struct HostCongestionControl(Option<Vec<u8>>);

impl HostCongestionControl {
    /// Makes the connections of `listener` begin without pacing. A refusal only costs speed.
    pub(crate) fn take_from(listener: &socket2::Socket) -> HostCongestionControl {
        let pacing = name_of(listener).filter(|name| name.starts_with(b"bbr"));
        HostCongestionControl(pacing.filter(|_| listener.set_tcp_congestion(UNPACED).is_ok()))
    }

    /// Gives it back to an accepted connection that does not run over loopback.
    pub(crate) fn restore_if_remote(&self, connection: &Socket) {
        if let (Some(name), Some(socket)) = (&self.0, connection.in_kernel())
            && !connection.is_loopback()
            // Otherwise the connection's route has made a choice of its own.
            && name_of(socket).as_deref() == Some(UNPACED)
        {
            let _ = socket.set_tcp_congestion(name);
        }
    }
}

fn name_of(socket: &socket2::Socket) -> Option<Vec<u8>> {
    let mut name = socket.tcp_congestion().ok()?;
    name.retain(|byte| *byte != 0);
    Some(name)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use socket2::{Domain, Type};

    use super::*;

    fn socket() -> socket2::Socket {
        socket2::Socket::new(Domain::IPV4, Type::STREAM, None).unwrap()
    }

    /// The congestion control of a connection to a listener that has begun with `default`. A client
    /// with Ethernet's segment size looks like one on another host.
    fn accepted_with(default: &str, segment_bytes: Option<u32>) -> String {
        let listener = socket();
        listener.set_tcp_congestion(default.as_bytes()).unwrap();
        let host = HostCongestionControl::take_from(&listener);
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        listener.listen(1).unwrap();
        let client = socket();
        if let Some(bytes) = segment_bytes {
            client.set_tcp_mss(bytes).unwrap();
        }
        client.connect(&listener.local_addr().unwrap()).unwrap();
        let connection = Socket::Kernel(listener.accept().unwrap().0.into());
        host.restore_if_remote(&connection);
        String::from_utf8(name_of(connection.in_kernel().unwrap()).unwrap()).unwrap()
    }

    #[test]
    fn only_a_local_connection_loses_bbr() {
        // Not every kernel has BBR, and not every user may choose it.
        let may_choose = |name: &&str| socket().set_tcp_congestion(name.as_bytes()).is_ok();
        for default in ["reno", "cubic", "bbr"].into_iter().filter(may_choose) {
            let local = if default == "bbr" { "reno" } else { default };
            assert_eq!(accepted_with(default, None), local);
            assert_eq!(accepted_with(default, Some(1460)), default);
        }
    }
}
