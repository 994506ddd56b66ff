//! Tests of shards without clients: messages, wake-ups, blocking jobs, timers and idling.

use std::net::SocketAddr;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use ringlog_shard::buf::ReadBuf;
use ringlog_shard::{
    CloseReason, ConnId, EventLoopHost, JobQueue, Reactor, ReactorBackend, Service, ShardConfig,
    ShardId, run,
};
use rustix::time::{ClockId, clock_gettime};

enum Message {
    /// Exchange this many round trips with the other shard and report the time.
    Play {
        rounds: u32,
        pause: Duration,
    },
    Ping,
    Pong,
    Flood(u32),
    Job,
    JobsTogether,
    /// Give the only disk a job that waits for the barrier, and then a job that needs no disk.
    JobBehindHungDisk(Arc<Barrier>),
    JobDone(u32),
    /// Report the CPU time that the shard's thread has used.
    CpuTime,
}

#[derive(Debug, PartialEq)]
enum Report {
    Rounds(Vec<Duration>),
    Flooded { sent: u32, taken: u32 },
    JobDone(u32),
    Timer(Duration),
    CpuTime(Duration),
}

struct Player {
    wants_glommio: bool,
    report: Sender<Report>,
    left: u32,
    pause: Duration,
    sent_at: Option<Instant>,
    times: Vec<Duration>,
    flooded: u32,
    timer_from: Option<Instant>,
}

impl Player {
    fn ping(&mut self, reactor: &mut Reactor<Message>) {
        let other = ShardId(1 - reactor.shard().0);
        self.sent_at = Some(Instant::now());
        assert!(reactor.post(other, Message::Ping).is_ok());
    }
}

impl Service for Player {
    type Message = Message;

    fn start(&mut self, reactor: &mut Reactor<Message>) {
        if reactor.shards() == 1 {
            self.timer_from = Some(reactor.now());
            reactor.wake_at(Some(reactor.now() + Duration::from_millis(20)));
        }
    }

    fn accepted(&mut self, _: &mut Reactor<Message>, _: ConnId, _: usize, _: SocketAddr) -> bool {
        false
    }

    fn received(&mut self, _: &mut Reactor<Message>, _: ConnId, _: &[u8]) {}

    fn drained(&mut self, _: &mut Reactor<Message>, _: ConnId) {}

    fn closed(&mut self, _: &mut Reactor<Message>, _: ConnId, _: CloseReason) {}

    fn disk_done(
        &mut self,
        _: &mut Reactor<Message>,
        _: u64,
        _: std::io::Result<u32>,
        _: Option<ReadBuf>,
    ) {
    }

    fn message(&mut self, reactor: &mut Reactor<Message>, from: ShardId, message: Message) {
        match message {
            Message::Play { rounds, pause } => {
                assert_eq!(from, reactor.shard());
                self.left = rounds;
                self.pause = pause;
                self.ping(reactor);
            }
            Message::Ping => assert!(reactor.post(from, Message::Pong).is_ok()),
            Message::Pong => {
                self.times.push(self.sent_at.unwrap().elapsed());
                self.left -= 1;
                if self.left == 0 {
                    self.report.send(Report::Rounds(std::mem::take(&mut self.times))).unwrap();
                } else if self.pause.is_zero() {
                    self.ping(reactor);
                } else {
                    reactor.wake_at(Some(reactor.now() + self.pause));
                }
            }
            Message::Flood(0) => {
                let other = ShardId(1 - reactor.shard().0);
                let mut sent = 0;
                while reactor.post(other, Message::Flood(sent + 1)).is_ok() {
                    sent += 1;
                }
                self.report.send(Report::Flooded { sent, taken: 0 }).unwrap();
            }
            Message::Flood(number) => {
                assert_eq!(number, self.flooded + 1, "messages keep their order");
                self.flooded = number;
                self.report.send(Report::Flooded { sent: 0, taken: number }).unwrap();
            }
            Message::Job => {
                for number in 0..3 {
                    reactor.blocking(Box::new(move || {
                        std::thread::sleep(Duration::from_millis(5 - number));
                        Message::JobDone(number as u32)
                    }));
                }
            }
            Message::JobsTogether => {
                let together = Arc::new(Barrier::new(3));
                for _ in 0..3 {
                    let together = together.clone();
                    reactor.blocking_unordered(Box::new(move || {
                        together.wait();
                        Message::JobDone(0)
                    }));
                }
            }
            Message::JobBehindHungDisk(release) => {
                let hang = move || {
                    release.wait();
                    Message::JobDone(0)
                };
                reactor.blocking_on_disk(0, JobQueue::Unordered, Box::new(hang));
                reactor.blocking_unordered(Box::new(|| Message::JobDone(1)));
            }
            Message::CpuTime => {
                let used = clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap();
                self.report.send(Report::CpuTime(used)).unwrap();
            }
            Message::JobDone(number) => {
                assert_eq!(from, reactor.shard());
                self.report.send(Report::JobDone(number)).unwrap();
            }
        }
    }

    fn timer(&mut self, reactor: &mut Reactor<Message>) {
        if let Some(from) = self.timer_from.take() {
            self.report.send(Report::Timer(reactor.now() - from)).unwrap();
        } else {
            self.ping(reactor);
        }
    }

    fn turn_end(&mut self, _: &mut Reactor<Message>) {
        if self.wants_glommio {
            crate::assert_in_glommio();
        }
    }
}

type Running = (ringlog_shard::ShardsHandle<Message>, std::sync::mpsc::Receiver<Report>);

fn start(backend: ReactorBackend, change: impl FnOnce(&mut ShardConfig)) -> Running {
    let mut config = ShardConfig {
        shards: 2,
        memory: 1 << 20,
        host: EventLoopHost::Bare,
        ..ShardConfig::default()
    };
    config.backend = Some(backend);
    change(&mut config);
    let wants_glommio = crate::wants_glommio(&config);
    let (report, reports) = channel();
    let make = move |_| Player {
        wants_glommio,
        report: report.clone(),
        left: 0,
        pause: Duration::ZERO,
        sent_at: None,
        times: Vec::new(),
        flooded: 0,
        timer_from: None,
    };
    (run(config, make).unwrap(), reports)
}

fn play(
    backend: ReactorBackend,
    change: impl FnOnce(&mut ShardConfig),
    rounds: u32,
    pause: Duration,
) -> Vec<Duration> {
    let (handle, reports) = start(backend, change);
    handle.post(ShardId(0), Message::Play { rounds, pause });
    let report = reports.recv_timeout(Duration::from_secs(30)).unwrap();
    handle.stop();
    handle.join().unwrap();
    let Report::Rounds(mut times) = report else { panic!("not a game: {report:?}") };
    assert_eq!(times.len(), rounds as usize);
    times.sort();
    times
}

fn ping_pong(backend: ReactorBackend) {
    play(backend, |_| {}, 20_000, Duration::ZERO);
}

fn ping_pong_between_sleepers(backend: ReactorBackend) {
    play(backend, |config| config.spin = Duration::ZERO, 2000, Duration::ZERO);
    play(backend, |config| config.spin = Duration::ZERO, 50, Duration::from_millis(2));
}

fn ping_pong_on_the_glommio_host(backend: ReactorBackend) {
    play(backend, |config| config.host = EventLoopHost::Glommio, 5000, Duration::ZERO);
    let sleepy = |config: &mut ShardConfig| {
        config.host = EventLoopHost::Glommio;
        config.spin = Duration::ZERO;
    };
    play(backend, sleepy, 2000, Duration::ZERO);
    play(backend, sleepy, 50, Duration::from_millis(2));
}

fn a_full_lane_answers_and_loses_nothing(backend: ReactorBackend) {
    let (handle, reports) = start(backend, |config| config.lane_messages = 64);
    handle.post(ShardId(0), Message::Flood(0));
    let mut sent = None;
    let mut taken = 0;
    while sent != Some(taken) {
        match reports.recv_timeout(Duration::from_secs(10)).unwrap() {
            Report::Flooded { sent: 0, taken: number } => taken = number,
            Report::Flooded { sent: count, .. } => sent = Some(count),
            other => panic!("not a flood: {other:?}"),
        }
    }
    assert!(taken >= 64);
    handle.stop();
    handle.join().unwrap();
}

fn blocking_jobs_run_in_order_and_answer(backend: ReactorBackend) {
    for host in [EventLoopHost::Bare, EventLoopHost::Glommio] {
        let (handle, reports) = start(backend, |config| config.host = host);
        handle.post(ShardId(1), Message::Job);
        for number in 0..3 {
            let report = reports.recv_timeout(Duration::from_secs(10)).unwrap();
            assert_eq!(report, Report::JobDone(number));
        }
        handle.stop();
        handle.join().unwrap();
    }
}

fn unordered_jobs_run_beside_each_other(backend: ReactorBackend) {
    let (handle, reports) = start(backend, |_| {});
    handle.post(ShardId(1), Message::JobsTogether);
    for _ in 0..3 {
        let report = reports.recv_timeout(Duration::from_secs(10)).unwrap();
        assert_eq!(report, Report::JobDone(0));
    }
    handle.stop();
    handle.join().unwrap();
}

fn a_hung_disk_holds_up_no_job_that_needs_no_disk(backend: ReactorBackend) {
    let (handle, reports) = start(backend, |config| config.unordered_helpers = 1);
    let release = Arc::new(Barrier::new(2));
    handle.post(ShardId(0), Message::JobBehindHungDisk(release.clone()));
    let first = reports.recv_timeout(Duration::from_secs(60));
    release.wait();
    assert_eq!(first, Ok(Report::JobDone(1)));
    assert_eq!(reports.recv(), Ok(Report::JobDone(0)));
    handle.stop();
    handle.join().unwrap();
}

fn timers_fire_and_not_early(backend: ReactorBackend) {
    for host in [EventLoopHost::Bare, EventLoopHost::Glommio] {
        let (handle, reports) = start(backend, |config| {
            config.shards = 1;
            config.host = host;
        });
        let report = reports.recv_timeout(Duration::from_secs(10)).unwrap();
        let Report::Timer(after) = report else { panic!("not a timer: {report:?}") };
        assert!(after >= Duration::from_millis(20), "{after:?}");
        assert!(after < Duration::from_millis(500), "{after:?}");
        handle.stop();
        handle.join().unwrap();
    }
}

fn coalescing_delays_messages(backend: ReactorBackend) {
    let coalesce = Duration::from_millis(200);
    let times = play(backend, |config| config.coalesce = coalesce, 5, Duration::from_millis(10));
    assert!(times[4] >= coalesce / 2, "{times:?}");
}

fn coalescing_does_not_delay_timers(backend: ReactorBackend) {
    let coalesce = Duration::from_secs(3);
    let (handle, reports) = start(backend, |it| {
        it.shards = 1;
        it.coalesce = coalesce;
    });
    let report = reports.recv_timeout(Duration::from_secs(10)).unwrap();
    assert!(matches!(report, Report::Timer(after) if after < coalesce), "{report:?}");
    handle.stop();
    handle.join().unwrap();
}

fn idle_shards_cost_nothing(backend: ReactorBackend) {
    for host in [EventLoopHost::Bare, EventLoopHost::Glommio] {
        let (handle, reports) = start(backend, |config| config.host = host);
        let cpu_time = |shard| {
            handle.post(ShardId(shard), Message::CpuTime);
            match reports.recv_timeout(Duration::from_secs(30)).unwrap() {
                Report::CpuTime(used) => used,
                other => panic!("{other:?}"),
            }
        };
        let before = cpu_time(0) + cpu_time(1);
        std::thread::sleep(Duration::from_secs(2));
        let used = cpu_time(0) + cpu_time(1) - before;
        assert!(used < Duration::from_millis(30), "{host:?} used {used:?} in 2 s of idleness");
        handle.stop();
        handle.join().unwrap();
    }
}

on_each_backend!(
    idle_shards_cost_nothing,
    ping_pong,
    ping_pong_between_sleepers,
    a_full_lane_answers_and_loses_nothing,
    blocking_jobs_run_in_order_and_answer,
    unordered_jobs_run_beside_each_other,
    a_hung_disk_holds_up_no_job_that_needs_no_disk,
    timers_fire_and_not_early,
    coalescing_delays_messages,
    coalescing_does_not_delay_timers,
);
on_glommio!(ping_pong_on_the_glommio_host);
