//! The broker under test. Killing it also kills the group and transaction coordinators.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::process::Server;
use ringlog_testkit::table::Spread;

use super::harness::Harness;
use crate::broker::{Kind, Setup};
use crate::prober::Prober;
use crate::promises::Promises;
use crate::raw;

const ASK_INTERVAL: Duration = Duration::from_millis(2);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Fails unless a broker at this address responds to an ApiVersions request.
fn greet(address: SocketAddr) -> Result<(), Failure> {
    let mut socket = TcpStream::connect_timeout(&address, ANSWER_WAIT_MAX)?;
    socket.set_read_timeout(Some(ANSWER_WAIT_MAX))?;
    socket.write_all(&raw::api_versions(1))?;
    Ok(socket.read_exact(&mut [0])?)
}

/// A running broker and the times its restarts took.
pub struct Broker<'a> {
    /// The setup for the first start and for every restart.
    pub setup: Setup<'a>,
    server: Option<Server>,
    prober: Option<Prober>,
    restarts: Vec<Duration>,
}

impl<'a> Broker<'a> {
    /// Starts a broker in an empty folder.
    pub fn start(harness: &Harness<'a>, kind: Kind, folder: &'a Path) -> Result<Self, Failure> {
        let setup = Setup::new(harness.workspace, kind, folder);
        let server = Some(setup.start()?);
        let prober = (kind != Kind::Kafka).then(|| setup.probe(None)).transpose()?;
        Ok(Self { server, prober, setup, restarts: Vec::new() })
    }

    /// Kills the broker with `kill -9` and restarts it on the same data. Fails if it was dead.
    pub fn kill(&mut self) -> Result<(), Failure> {
        self.check_alive()?;
        if let Some(server) = self.server.take() {
            server.kill()?;
        }
        let started = Instant::now();
        let server = self.server.insert(self.setup.start()?);
        // Wait for a response: the dead process's io_uring may accept connections for a moment.
        server.wait_for(ASK_INTERVAL, || greet(self.setup.address()))?;
        self.restarts.push(started.elapsed());
        Ok(())
    }

    /// Fails if the broker has exited.
    pub fn check_alive(&mut self) -> Result<(), Failure> {
        self.server.as_mut().map_or(Ok(()), |server| server.check_alive())
    }

    /// Stops the broker cleanly and reports how often it was killed.
    pub fn finish(self, promises: &mut Promises) -> Result<(), Failure> {
        self.prober.map_or(Ok(()), |it| it.finish(promises))?;
        self.server.map_or(Ok(()), Server::stop)?;
        let times = Spread::of(self.restarts.iter().map(Duration::as_secs_f64));
        let times = times.map_or(String::new(), |times| format!(", back after {} s", times.text()));
        promises.note("kills of the broker", format!("{}{times}", self.restarts.len()));
        Ok(())
    }
}
