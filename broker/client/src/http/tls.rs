//! Lets ureq use a Kafka client's TLS settings, which its own configuration cannot express.

use std::fmt;
use std::io::{self, Read, Write};
use std::time::Duration;

use ringlog_shard::MaybeTlsStream;
use ringlog_shard::tls::ClientTls;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

/// The settings that trust the system's authorities, if it has any and the scheme needs them.
pub fn system_tls(scheme: &str) -> Option<ClientTls> {
    if scheme == "http" { None } else { ClientTls::from_settings(&|_| None).ok() }
}

/// A client that accepts a server if one of `trusted` does. It uses no proxy, and follows no
/// redirect. `timeout` limits each whole request.
pub fn agent(trusted: Vec<ClientTls>, timeout: Duration) -> Agent {
    let config = Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_global(Some(timeout))
        .build();
    Agent::with_parts(config, TlsConnector { trusted }, DefaultResolver::default())
}

#[derive(Debug)]
struct TlsConnector {
    trusted: Vec<ClientTls>,
}

impl Connector for TlsConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Self::Out>, Error> {
        let open_socket = || {
            let socket = TcpConnector::default().connect(details, None::<()>)?;
            socket.map(Transport::boxed).ok_or(Error::ConnectionFailed)
        };
        if !details.needs_tls() {
            return open_socket().map(Some);
        }
        let uri = details.uri;
        let address = format!("{}:{}", uri.host().unwrap_or(""), uri.port_u16().unwrap_or(443));
        let mut first_failure = None;
        for tls in &self.trusted {
            let mut socket = TransportAdapter::new(open_socket()?, details.current_time.clone());
            socket.set_timeout(details.timeout);
            match MaybeTlsStream::open(socket, &address, Some(tls)) {
                Ok(stream) => {
                    let config = details.config;
                    let buffers =
                        LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
                    return Ok(Some(Box::new(TlsTransport { stream, buffers })));
                }
                Err(error) => first_failure = first_failure.or(Some(error)),
            }
        }
        Err(first_failure.unwrap_or_else(|| io::Error::other("no authority is trusted")).into())
    }
}

struct TlsTransport {
    stream: MaybeTlsStream<TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.socket.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.socket.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.socket.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Encrypted")
    }
}
