//! Follows the leaders and the free disk space during a run.
//!
//! Each broker has a thread of its own here. So a broker that hangs delays neither the workers nor
//! the news from the other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_wire::api::describe_log_dirs::{API, DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::Cluster;
use crate::error::Error;
use crate::net::control::ControlConnection;

/// The shortest time between two requests of a watcher.
const REFRESH_INTERVAL: Duration = Duration::from_millis(20);
/// How often a watcher asks for the free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// A log directory of a broker.
#[derive(Clone, Debug)]
pub struct LogDirectory {
    /// The broker's address.
    pub broker: String,
    /// The path on the broker's machine.
    pub path: String,
    /// The free bytes of its volume. Brokers tell them from Kafka 3.3 on (KIP-827).
    pub free: Option<u64>,
}

fn directories(control: &mut ControlConnection) -> Result<Vec<LogDirectory>, Error> {
    let response: DescribeLogDirsResponse =
        control.call(&API, &DescribeLogDirsRequest::default())?;
    let directories = response.results.into_iter().map(|result| LogDirectory {
        broker: control.peer().into(),
        path: result.log_dir,
        free: result.usable_bytes.try_into().ok(),
    });
    Ok(directories.collect())
}

impl Cluster {
    /// The log directories of those brokers that answer and that let this user see them.
    pub fn directories(&self) -> Vec<LogDirectory> {
        let ask = |broker| directories(&mut self.connect(broker).ok()?).ok();
        self.brokers().into_iter().filter_map(ask).flatten().collect()
    }

    /// Starts the watchers. They fail the run before a disk has less than `keep_free` bytes.
    pub fn watch(self: &Arc<Cluster>, keep_free: u64) {
        for broker in self.brokers() {
            let cluster = Arc::clone(self);
            let mut watcher = BrokerWatcher { cluster, broker, keep_free, refreshes_done: 0 };
            std::thread::spawn(move || {
                // The workers report a broker that is away, so these errors need no message.
                while watcher.run().is_err() && !watcher.cluster.view().is_over {
                    std::thread::sleep(5 * REFRESH_INTERVAL);
                }
            });
        }
    }

    /// Tells the watchers to end.
    pub fn stop_watching(&self) {
        self.view().is_over = true;
        self.wanted.notify_all();
    }
}

struct BrokerWatcher {
    cluster: Arc<Cluster>,
    broker: i32,
    keep_free: u64,
    refreshes_done: u64,
}

impl BrokerWatcher {
    /// Watches over one connection, until that fails or the run is over.
    fn run(&mut self) -> Result<(), Error> {
        let cluster = &self.cluster;
        let mut control = cluster.connect(self.broker).or_else(|error| {
            // The broker may have come back at another address.
            cluster.refresh(&mut cluster.connect_to_any()?).and(Err(error))
        })?;
        let mut space_at = Instant::now();
        let mut before = BTreeMap::new();
        loop {
            let wait = space_at.saturating_duration_since(Instant::now());
            let woken = cluster.wanted.wait_timeout_while(cluster.view(), wait, |view| {
                view.refreshes_wanted == self.refreshes_done && !view.is_over
            });
            let wanted = match woken.expect("a panic ends the process").0 {
                view if view.is_over => return Ok(()),
                view => view.refreshes_wanted,
            };
            if wanted != self.refreshes_done {
                cluster.refresh(&mut control)?;
                self.refreshes_done = wanted;
                std::thread::sleep(REFRESH_INTERVAL);
            }
            if Instant::now() >= space_at {
                space_at = Instant::now() + SPACE_INTERVAL;
                if self.keep_free > 0 {
                    self.check_space(directories(&mut control)?, &mut before);
                }
            }
        }
    }

    /// Fails the run if two more intervals like the last would use up the allowed space.
    fn check_space(&self, directories: Vec<LogDirectory>, before: &mut BTreeMap<String, u64>) {
        for LogDirectory { broker, path, free } in directories {
            let Some(free) = free else { continue };
            let used = before.insert(path.clone(), free).map_or(0, |it| it.saturating_sub(free));
            if free.saturating_sub(used.saturating_mul(2)) < self.keep_free {
                self.cluster.view().failure.get_or_insert(format!(
                    "stopped before the disk fills: {path} on {broker} has {:.1} GB left. Shorten \
                     the run, or lower --keep-free",
                    free as f64 / 1e9
                ));
            }
        }
    }
}
