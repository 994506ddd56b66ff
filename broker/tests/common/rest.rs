//! A client of the schema registry that keeps its connection, and sends any headers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_shard::MaybeTlsStream;
use ringlog_shard::tls::ClientTls;
use serde_json::Value;

use super::TIMEOUT;

pub struct Rest {
    stream: BufReader<MaybeTlsStream<TcpStream>>,
    headers: String,
}

impl Rest {
    pub fn connect(to: SocketAddr) -> Rest {
        Rest::with_headers(to, "Host: registry.test")
    }

    /// `login` is `NAME:PASSWORD`.
    pub fn with_login(to: SocketAddr, login: &str) -> Rest {
        Rest::with_headers(to, &format!("Authorization: Basic {}", STANDARD.encode(login)))
    }

    pub fn with_headers(to: SocketAddr, headers: &str) -> Rest {
        Rest::open(to, None, headers)
    }

    pub fn open(to: SocketAddr, tls: Option<&ClientTls>, headers: &str) -> Rest {
        let socket = TcpStream::connect(to).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let stream = MaybeTlsStream::open(socket, "localhost", tls).unwrap();
        Rest { stream: BufReader::new(stream), headers: headers.into() }
    }

    /// Sends a request without waiting. `line` is a method and a path.
    pub fn send(&mut self, line: &str, body: &str) {
        let head = format!("{line} HTTP/1.1\r\n{}\r\nContent-Length: {}", self.headers, body.len());
        self.stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    }

    /// The body of the next response.
    pub fn receive(&mut self) -> Value {
        let head = self.stream.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
        let length = head.filter_map(|it| it.strip_prefix("Content-Length: ")?.parse().ok()).last();
        let mut body = vec![0; length.expect("a response")];
        self.stream.read_exact(&mut body).unwrap();
        serde_json::from_slice(&body).unwrap()
    }

    pub fn is_closed(&mut self) -> bool {
        self.stream.fill_buf().is_ok_and(<[u8]>::is_empty)
    }

    pub fn call(&mut self, line: &str, body: &str) -> Value {
        self.send(line, body);
        self.receive()
    }

    pub fn get(&mut self, path: &str) -> Value {
        self.call(&format!("GET {path}"), "")
    }

    /// The `error_code` of the response, or 200.
    pub fn code(&mut self, line: &str, body: &str) -> u64 {
        self.call(line, body)["error_code"].as_u64().unwrap_or(200)
    }
}
