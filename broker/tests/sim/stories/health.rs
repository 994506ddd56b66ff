//! How a broker reports cluster problems in `/health`, in `/ready` and in its log.

use std::io;
use std::sync::{Arc, Mutex};

use ringlog_console::health;
use ringlog_console::health::BrokerSnapshot;
use ringlog_shard::sim;
use tracing::Dispatch;
use tracing::subscriber::NoSubscriber;

use super::{POLL, Setup, Story, seconds, tell};

/// The log lines of all brokers of a story.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<String>>>);

impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().push(String::from_utf8_lossy(line).into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Removes and returns the lines so far.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// Like [`tell`], but the story can read what the brokers log.
pub fn tell_with_log(setup: Setup, story: impl AsyncFnOnce(Story, Log) + Clone + 'static) {
    let log = Log::default();
    let filter = ringlog_metrics::loggers::with_targets("ringlog_broker=info");
    let writer = log.clone();
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
    // With only one dispatcher, `tracing` would let other tests' threads disable the lines.
    let _second = Dispatch::new(NoSubscriber::new());
    let _guard =
        tracing::subscriber::set_default(lines.with_writer(move || writer.clone()).finish());
    tell(setup, async move |handle| {
        story(handle, log.clone()).await;
        // The run with the next controller must not find these lines.
        log.take();
    });
}

#[track_caller]
pub fn assert_logged(lines: &[String], words: &[&str]) {
    let is_match = |line: &String| words.iter().all(|word| line.contains(word));
    assert!(lines.iter().any(is_match), "no line has {words:?}:\n{}", lines.concat());
}

pub async fn broker_snapshot(story: &Story, id: i32) -> BrokerSnapshot {
    let finish = story.broker(id).with_server(|server| server.request_snapshots());
    sim::sleep(POLL).await;
    finish()
}

/// Asserts that a broker is ready, and that `/health` has one reason with each of these texts.
pub async fn assert_problems(story: &Story, id: i32, texts: &[&str]) {
    let broker_snapshot = broker_snapshot(story, id).await;
    let health = health::health(&broker_snapshot);
    let ready = health::ready(&broker_snapshot);
    assert!(ready.is_good, "{ready:?}");
    assert_eq!(health.is_good, texts.is_empty(), "{health:?}");
    let reasons = health.body["reasons"].as_array().cloned().unwrap_or_default();
    assert_eq!(reasons.len(), texts.len(), "{health:?}");
    for (reason, text) in reasons.iter().zip(texts) {
        assert!(reason.to_string().contains(text), "{reason} lacks {text:?}");
    }
}

#[test]
fn the_survivor_of_three_brokers_says_what_is_wrong_and_stays_ready() {
    tell_with_log(Setup::DEFAULT, async |story, log| {
        story.create_topic("orders", 2, &[2, 1, 3], &[]).await;
        story.create_topic("elsewhere", 1, &[3], &[]).await;
        story.produce("orders", "first").await;
        story.kill(2);
        story.wait_for_isr("orders", &[1, 3]).await;
        sim::sleep(seconds(1)).await;
        assert_problems(&story, 1, &[]).await;
        let lines = log.take();
        assert_logged(&lines, &["a broker has left the cluster", "broker=2"]);
        assert_logged(&lines, &["new leader", "from=2 to=1 count=2", "orders-0, orders-1"]);
        assert_logged(&lines, &["left the ISR", "brokers=[2] count=2"]);

        story.kill(3);
        story.wait_for_isr("orders", &[1]).await;
        sim::sleep(seconds(1)).await;
        let leaderless = "read or written (1 in all: elsewhere-0). They wait for broker 3.";
        let under = "acks=all (2 in all: orders-0, orders-1). They wait for brokers 2, 3.";
        assert_problems(&story, 1, &[leaderless, under]).await;
        assert_logged(&log.take(), &["WARN", "below min.insync.replicas", "count=2"]);

        story.start(3).await;
        story.wait_for_isr("orders", &[1, 3]).await;
        sim::sleep(seconds(1)).await;
        assert_problems(&story, 1, &[]).await;
        let lines = log.take();
        assert_logged(&lines, &["recovering the logs", "logs=3"]);
        assert_logged(&lines, &["have a leader again", "leader=3", "elsewhere-0"]);
        assert_logged(&lines, &["joined the ISR", "brokers=[3]"]);
        assert_logged(&lines, &["reached min.insync.replicas again"]);
    });
}

#[test]
fn a_raised_minimum_is_reported_like_a_lost_replica() {
    tell_with_log(Setup::DEFAULT, async |story, log| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.stop(3).await;
        story.configure_topic("orders", &[("min.insync.replicas", "3")]).await;
        sim::sleep(seconds(1)).await;
        assert_problems(&story, 1, &["below min.insync.replicas"]).await;
        let lines = log.take();
        assert!(!lines.concat().contains("this broker is fenced"), "a stop is no failure");
        assert_logged(&lines, &["below min.insync.replicas", "orders-0"]);
    });
}

#[test]
fn a_broker_without_a_controller_is_unhealthy_but_ready() {
    tell_with_log(Setup::DEFAULT, async |story, log| {
        story.cut_off_controllers(seconds(30));
        sim::sleep(seconds(8)).await;
        assert_problems(&story, 1, &["No active controller can be reached"]).await;
        sim::sleep(seconds(30)).await;
        assert_problems(&story, 1, &[]).await;
        assert_logged(&log.take(), &["WARN", "no active controller can be reached"]);
    });
}

#[test]
fn a_fenced_broker_says_so() {
    let setup = Setup { settings: &["broker.heartbeat.interval.ms=20000"], ..Setup::DEFAULT };
    tell_with_log(setup, async |story, log| {
        sim::sleep(seconds(12)).await;
        let health = health::health(&broker_snapshot(&story, 1).await);
        assert!(!health.is_good && health.line().contains("This broker is fenced"), "{health:?}");
        assert_logged(&log.take(), &["WARN", "this broker is fenced"]);
    });
}

#[test]
#[ignore = "slow"]
fn many_changes_make_few_lines() {
    tell_with_log(Setup { brokers: 2, ..Setup::DEFAULT }, async |story, log| {
        story.create_topic("wide", 200, &[1, 2], &[]).await;
        story.create_topic("restless", 1, &[1, 2], &[]).await;
        story.produce("wide", "first").await;
        log.take();
        story.elect("wide", 2).await;
        sim::sleep(seconds(2)).await;
        let moved = |lines: &[String]| lines.iter().filter(|it| it.contains("from=")).count();
        let lines = log.take();
        assert_eq!(moved(&lines), 2, "one line of each broker");
        assert_logged(&lines, &["count=200", "wide-9 and 190 more"]);

        for round in 0..100 {
            story.elect("restless", 2 - round % 2).await;
            sim::sleep(seconds(1) / 100).await;
        }
        sim::sleep(seconds(2)).await;
        let lines = log.take();
        assert!(moved(&lines) <= 2 * 2 * 20, "{} lines", moved(&lines));
        assert_logged(&lines, &["more partitions have changed", "new leader: "]);
    });
}

#[test]
fn a_broker_with_the_id_of_any_controller_exits_and_says_why() {
    tell(Setup::DEFAULT, async |story| {
        story.stop(3).await;
        for (id, _) in story.voters() {
            let broker = story.broker(3);
            let mut flags = broker.flags.take();
            flags.node_id = Some(id);
            flags.data_dir = Some(format!("/{id}").into());
            broker.flags.replace(flags);
            broker.exit_error.take();
            story.launch(3);
            story.wait_until("it exits", || broker.exit_error.borrow().is_some()).await;
            let why = broker.exit_error.take().unwrap();
            assert!(why.contains(&format!("node id {id} belongs to a controller")), "{why}");
            assert!(!story.image().brokers.contains_key(&id));
            sim::sleep(seconds(1)).await;
        }
    });
}
