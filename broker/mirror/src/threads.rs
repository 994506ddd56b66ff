//! The threads of the agents. The running broker with the lowest id has one for each mirror.
//!
//! A further thread starts and stops them, and finishes the promotions. It never talks to a source,
//! so a failover does not wait for a source that is silent. It sleeps while there is no mirror.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringlog_config::Config;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::mirror::{Mirror, TopicPhase};
use ringlog_metrics::ShardQuery;
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::ShardSender;
use ringlog_shard::blocking::{Thread, now, park, sleep};

use crate::agent::Agent;
use crate::node::{Node, OwnCluster};
use crate::{cluster, plan};

/// How often the supervising thread looks at the metadata while the cluster has a mirror.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Without a mirror, a change of settings wakes the thread.
const IDLE_INTERVAL: Duration = Duration::from_hours(24);
/// The least pause between two rounds of an agent.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// After a long round, the agent pauses this many times as long. So a large source is not kept
/// busy with its requests.
const PAUSE_FACTOR: u32 = 4;
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Tells a thread to end when it is dropped. Nobody waits for the thread, because it may be waiting
/// for a source.
struct Stopper {
    must_stop: Arc<AtomicBool>,
    thread: Thread,
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.must_stop.store(true, Ordering::Relaxed);
        self.thread.unpark();
    }
}

/// A broker's agents. Dropping this ends their threads.
pub struct Agents(Stopper);

impl Agents {
    /// Starts the supervising thread.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        config: Config,
        status: Arc<SharedStatus>,
        shards: ShardSender<ShardQuery>,
    ) -> io::Result<Agents> {
        let own = OwnCluster::new(Arc::new(Node { config, status, shards }));
        let must_stop = Arc::<AtomicBool>::default();
        let mut supervisor =
            Supervisor { own, running: BTreeMap::new(), must_stop: Arc::clone(&must_stop) };
        let thread = Thread::spawn("ringlog-mirrors", move || supervisor.run())?;
        Ok(Agents(Stopper { must_stop, thread }))
    }

    /// The thread to unpark when settings have changed.
    pub fn thread(&self) -> Thread {
        self.0.thread.clone()
    }
}

struct RunningAgent {
    stopper: Stopper,
    /// What the metadata had when the agent was last woken.
    seen: (Mirror, usize),
}

struct Supervisor {
    own: OwnCluster,
    /// By the name of the mirror.
    running: BTreeMap<String, RunningAgent>,
    must_stop: Arc<AtomicBool>,
}

impl Supervisor {
    fn run(&mut self) {
        while !self.must_stop.load(Ordering::Relaxed) {
            let Some(image) = self.own.node.image() else {
                park(CHECK_INTERVAL);
                continue;
            };
            let mut mirrors = image.mirrors();
            let has_mirrors = !mirrors.is_empty();
            self.own
                .node
                .status
                .lock()
                .mirrors
                .fetched_bytes
                .retain(|name, _| mirrors.contains_key(name));
            let host = image.brokers.values().find(|broker| broker.is_active());
            if host.is_none_or(|host| host.id != self.own.node.config.node_id) {
                mirrors.clear();
            }
            self.supervise(&image, mirrors);
            drop(image);
            park(if has_mirrors { CHECK_INTERVAL } else { IDLE_INTERVAL });
        }
    }

    /// Makes exactly these mirrors have an agent here.
    fn supervise(&mut self, image: &MetadataImage, mirrors: BTreeMap<String, Mirror>) {
        self.running.retain(|name, agent| {
            mirrors.contains_key(name) && !agent.stopper.thread.is_finished()
        });
        self.own
            .node
            .status
            .lock()
            .mirrors
            .agents
            .retain(|name, _| self.running.contains_key(name));
        for (name, mirror) in mirrors {
            let count = |phase| image.mirror_topic_count(&name, phase);
            let seen = (mirror, count(TopicPhase::Draining));
            match self.running.get_mut(&name) {
                // The operator waits for the effect of a command.
                Some(agent) if agent.seen != seen => {
                    agent.seen = seen;
                    agent.stopper.thread.unpark();
                }
                Some(_) => {}
                None => self.start_agent(&name, seen),
            }
            if count(TopicPhase::Sealing) > 0 {
                self.finish_sealed(&name);
            }
        }
    }

    fn start_agent(&mut self, name: &str, seen: (Mirror, usize)) {
        let must_stop = Arc::<AtomicBool>::default();
        let work = {
            let node = Arc::clone(&self.own.node);
            let name = name.to_string();
            let must_stop = Arc::clone(&must_stop);
            move || run_agent(&node, &name, &must_stop)
        };
        match Thread::spawn("ringlog-mirror", work) {
            Ok(thread) => {
                let stopper = Stopper { must_stop, thread };
                self.running.insert(name.into(), RunningAgent { stopper, seen });
            }
            Err(error) => {
                tracing::warn!(mirror = name, %error, "a mirror's thread cannot be started")
            }
        }
    }

    /// Makes the sealed topics writable. What fails is tried again at the next check.
    fn finish_sealed(&mut self, name: &str) {
        let Ok(status) = cluster::status(&mut self.own, name) else { return };
        for change in plan::finish_sealed(&status) {
            if let Err(error) = cluster::alter(&mut self.own, name, &change) {
                return tracing::debug!(mirror = name, %error, "a promotion cannot be finished yet");
            }
        }
    }
}

fn run_agent(node: &Arc<Node>, name: &str, must_stop: &AtomicBool) {
    let mut agent = Agent::new(name.into(), OwnCluster::new(Arc::clone(node)));
    while !must_stop.load(Ordering::Relaxed) {
        let Some(mirror) = node.image().and_then(|image| image.mirrors().remove(name)) else {
            return;
        };
        let began = now();
        // The agent's state is thrown away with the thread, and the supervisor starts another.
        let report = match ringlog_shard::panics::contain(|| agent.round(&mirror)) {
            Ok(report) => report,
            Err(panic) => {
                node.status.lock().internal_errors.add_request(now(), "mirror", &panic);
                return sleep(ROUND_PAUSE_MAX);
            }
        };
        // A promotion waits while applications are down, and a failure may have been a timeout.
        let is_urgent = !report.waits_for.is_empty();
        let pause = match report.partitions_to_compare {
            1.. => Duration::ZERO,
            _ if is_urgent => ROUND_PAUSE,
            _ => ((now() - began) * PAUSE_FACTOR).clamp(ROUND_PAUSE, ROUND_PAUSE_MAX),
        };
        let mut status = node.status.lock();
        if !must_stop.load(Ordering::Relaxed) {
            status.mirrors.agents.insert(name.into(), Arc::new(report));
        }
        drop(status);
        park(pause);
    }
}
