//! The broker under test. Killing it also kills the group and transaction coordinators.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use ringlog_testkit::process::Server;
use ringlog_testkit::table::Spread;
use ringlog_testkit::{Failure, process};

use super::harness::Harness;
use crate::broker::{Brokers, Kind, Setup};
use crate::promises::Promises;
use crate::raw;

/// How long a restarted broker may take to respond before the run fails.
const SERVE_WAIT_MAX: Duration = Duration::from_secs(60);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Whether a broker at this address responds to an ApiVersions request.
fn answers(address: SocketAddr) -> bool {
    let ask = || {
        let mut socket = TcpStream::connect_timeout(&address, ANSWER_WAIT_MAX)?;
        socket.set_read_timeout(Some(ANSWER_WAIT_MAX))?;
        socket.write_all(&raw::api_versions(1))?;
        socket.read_exact(&mut [0])
    };
    ask().is_ok()
}

/// A running broker and the times its restarts took.
pub struct Broker<'a> {
    brokers: &'a Brokers<'a>,
    /// The setup for the first start and for every restart.
    pub setup: Setup<'a>,
    server: Option<Server>,
    restarts: Vec<Duration>,
}

impl<'a> Broker<'a> {
    /// Starts a broker in an empty folder.
    pub fn start(harness: &Harness<'a>, kind: Kind, folder: &'a Path) -> Result<Self, Failure> {
        let setup = Setup {
            kind,
            folder,
            port: process::free_ports(20)?,
            cpus: "",
            settings: &[],
            arguments: &[],
        };
        let server = Some(harness.brokers.start(&setup)?);
        Ok(Self { brokers: harness.brokers, setup, server, restarts: Vec::new() })
    }

    /// Returns one of the 10 ports that follow the broker's ports, for use by another server.
    pub fn spare_port(&self, index: u16) -> u16 {
        assert!(index < 10, "only 10 spare ports are reserved");
        self.setup.port + 10 + index
    }

    /// Kills the broker with `kill -9` and restarts it on the same data. Fails if it was dead.
    pub fn kill(&mut self) -> Result<(), Failure> {
        self.check_alive()?;
        if let Some(server) = self.server.take() {
            server.kill()?;
        }
        let started = Instant::now();
        let server = self.server.insert(self.brokers.start(&self.setup)?);
        // Wait for a response: the dead process's io_uring may accept connections for a moment.
        while !answers(self.setup.address()) {
            server.check_alive()?;
            if started.elapsed() > SERVE_WAIT_MAX {
                return Err(format!("the broker does not serve after {SERVE_WAIT_MAX:?}").into());
            }
        }
        self.restarts.push(started.elapsed());
        Ok(())
    }

    /// Fails if the broker has exited.
    pub fn check_alive(&mut self) -> Result<(), Failure> {
        self.server.as_mut().map_or(Ok(()), Server::check_alive)
    }

    /// Stops the broker cleanly and reports how often it was killed.
    pub fn finish(mut self, promises: &mut Promises) -> Result<(), Failure> {
        self.check_alive()?;
        let Some(server) = self.server.take() else { return Ok(()) };
        self.setup.stop(server)?;
        let times = Spread::of(self.restarts.iter().map(Duration::as_secs_f64));
        let times = times.map_or(String::new(), |times| format!(", back after {} s", times.text()));
        promises.note("kills of the broker", format!("{}{times}", self.restarts.len()));
        Ok(())
    }
}
