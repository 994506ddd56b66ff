//! Runs a [`Contest`] against a real broker, with one thread for each party.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use ringlog_testkit::contest::{Contest, Transport, least_share};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use crate::broker::{Kind, Setup};
use crate::cluster::sandbox::{Disk, throttle_writes};
use crate::promises::Promises;

/// The size of a slow disk, and its bytes per second.
const DISK_BYTES: u64 = 16 << 30;
const SLOW_DISK_RATE: u64 = 50_000_000;
/// A client that has waited this long is starving, however slow the machine is.
const STARVING: Duration = Duration::from_secs(10);

/// A transport that blocks its thread, so that its futures never have to wait.
struct BlockingTransport {
    stream: TcpStream,
    began: Instant,
}

impl BlockingTransport {
    fn connect(address: SocketAddr) -> io::Result<BlockingTransport> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(BlockingTransport { stream, began: Instant::now() })
    }
}

impl Transport for BlockingTransport {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = [0; 64 << 10];
        match self.stream.read(&mut bytes)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(bytes[..count].to_vec()),
        }
    }

    async fn sleep(span: Duration) {
        thread::sleep(span);
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("the transport blocks"),
    }
}

pub fn run(
    workspace: &Workspace,
    contest: &Contest,
    is_kafka: bool,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), contest.name)?;
    let mount_point = folder.path().join("disk");
    let disk = contest.has_slow_disk.then(|| Disk::mount(&mount_point, DISK_BYTES)).transpose()?;
    let kind = if is_kafka { Kind::Kafka } else { Kind::Ringlog { shards: 1 } };
    let setup = Setup {
        settings: &contest.settings(),
        arguments: &["--memory", contest.memory],
        ..Setup::new(workspace, kind, if disk.is_some() { &mount_point } else { folder.path() })
    };
    let mut server = setup.start()?;
    let address = setup.address();
    let connect = || BlockingTransport::connect(address);
    finish(contest.prepare(connect()?))?;
    // Kafka has no limit for what the parties fill.
    for restart in (0..contest.restarts).filter(|_| !is_kafka) {
        finish(contest.fill(connect()?, restart))?;
        server.stop()?;
        server = setup.start()?;
        finish(contest.await_restart(connect()?))?;
    }
    let throttle = |_| throttle_writes(server.id(), disk.as_slice(), SLOW_DISK_RATE);
    let _throttled = disk.as_ref().map(throttle).transpose()?;
    let ordinary = connect()?;
    ordinary.stream.set_read_timeout(Some(3 * STARVING))?;
    let served = Vec::from_iter((0..contest.parties).map(|_| AtomicUsize::new(0)));
    let (longest, served) = thread::scope(|scope| {
        let parties = Vec::from_iter((0..).zip(&served).map(|(party, count)| {
            let answered = |bytes| _ = count.fetch_add(bytes, Relaxed);
            scope.spawn(move || {
                drop(finish(contest.run_party(connect, party, Duration::ZERO, answered)))
            })
        }));
        let longest = finish(contest.run_ordinary(ordinary));
        let closed = parties.iter().filter(|it| it.is_finished()).count();
        promises.exactly("closed connections", closed as u64, 0);
        let served = Vec::from_iter(served.iter().map(|it| it.load(Relaxed)));
        // This ends the parties.
        server.kill()?;
        Ok::<_, Failure>((longest?.as_secs_f64(), served))
    })?;
    promises.note("served to the parties", format!("{} kB", served.iter().sum::<usize>() / 1000));
    promises.at_least("worst-served party", least_share(&served), 0.5, "of the mean");
    promises.at_most("longest wait of the ordinary client", longest, STARVING.as_secs_f64(), "s");
    promises.of_speed(|it| it.at_most("the same on a fast machine", longest, 1.0, "s"));
    Ok(())
}
