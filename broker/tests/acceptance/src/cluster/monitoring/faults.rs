//! The real fault behind each alert. The alert must be silent before its fault, and fire after it.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::process::Command;

use ringlog_client::{BrokerClient, requests};
use ringlog_testkit::load::Running;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::process::{Plan, Server, Subprocess};
use ringlog_testkit::{Failure, eventually, process};
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::offset_commit::OffsetCommitResponse;

use super::prometheus::{NAMESPACE, Prometheus};
use super::{LEDGER, ORDERS, instance, start_consumer, write};
use crate::cluster::harness::{Cluster, Kind, require, words};
use crate::cluster::secured::Secrets;
use crate::cluster::{sandbox, secured};
use crate::connection::OFFSET_COMMIT;
use crate::prober::bootstrap;
use crate::promises::Promises;
use crate::s3::S3;

/// The topics that the faults need, with their arguments for `kafka-topics`.
pub const TOPICS: [(&str, &str); 4] = [
    ("crowded", "--replica-assignment 2 --config min.insync.replicas=1"),
    ("rot", "--replica-assignment 1:2:3"),
    ("pair", "--replica-assignment 1:3"),
    ("single", "--replica-assignment 3 --config min.insync.replicas=1"),
];
/// The arguments of a topic whose records leave the disk at once.
const TIERED: &str = "--partitions 1 --config remote.storage.enable=true --config segment.ms=1000 \
    --config local.retention.bytes=1";
const FIRST_SEGMENT: &str = "00000000000000000000.log";
/// More records than the rule about lag allows.
const BACKLOG: u64 = 120_000;
/// A third of this many groups takes more than all memory of a shard.
const LEFTOVER_GROUPS_MAX: usize = 5000;
/// The port of the cluster that is mirrored.
const SOURCE_PORT: u16 = 9192;
/// The restarts that the rule about a crash loop needs.
const RESTARTS: usize = 4;

/// The faults, in the order of a whole run. Each is the method of [`Trial`] with the same name.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Fault {
    CrashLoop,
    MissingLogin,
    DamagedSegment,
    LockedSegment,
    StoppedConsumer,
    FullDisk,
    DeadNodes,
    FailedReplacement,
    LeftoverGroups,
    DeadBucket,
    DeadSource,
    BadCertificates,
}

/// A cluster, its Prometheus, and the alerts that have fired for their faults.
pub struct Trial<'a, 'p> {
    pub cluster: &'a mut Cluster<'p>,
    pub prometheus: &'a Prometheus,
    pub promises: &'a mut Promises,
    /// Reads [`ORDERS`] in a group.
    pub consumer: Subprocess,
    pub fired: BTreeSet<String>,
}

impl Trial<'_, '_> {
    /// Causes and repairs each fault. Afterwards all alerts must end.
    pub fn run(&mut self, faults: &[Fault], secrets: &Secrets, s3: &mut S3) -> Result<(), Failure> {
        for fault in faults {
            match fault {
                Fault::CrashLoop => self.crash_loop(),
                Fault::MissingLogin => self.missing_login(),
                Fault::DamagedSegment => self.damaged_segment(),
                Fault::LockedSegment => self.locked_segment(),
                Fault::StoppedConsumer => self.stopped_consumer(),
                Fault::FullDisk => self.full_disk(),
                Fault::DeadNodes => self.dead_nodes(),
                Fault::FailedReplacement => self.failed_replacement(),
                Fault::LeftoverGroups => self.leftover_groups(secrets),
                Fault::DeadBucket => self.dead_bucket(s3),
                Fault::DeadSource => self.dead_source(secrets),
                Fault::BadCertificates => self.bad_certificates(secrets),
            }?;
        }
        let elsewhere = format!("ALERTS{{namespace!=\"{NAMESPACE}\"}}");
        let foreign = self.prometheus.series_with_data(&elsewhere)?;
        let what = "alerts outside the cluster's namespace";
        self.promises.row(what, format!("{foreign:?}"), "none".into(), foreign.is_empty());
        let rules = self.prometheus.rules()?;
        self.await_silence(&Vec::from_iter(rules.keys().map(String::as_str)))
    }

    /// Checks that no rule lacks a fault.
    pub fn check_all_fired(self) -> Result<(), Failure> {
        let names: Vec<_> = self.prometheus.rules()?.into_keys().collect();
        let untried: Vec<_> = names.iter().filter(|it| !self.fired.contains(*it)).collect();
        let what = "alerts that no fault has tried";
        self.promises.row(what, format!("{untried:?}"), "none".into(), untried.is_empty());
        Ok(())
    }

    fn await_silence(&mut self, alerts: &[&str]) -> Result<(), Failure> {
        self.cluster.wait_until("the alerts are silent", |_| {
            let rules = self.prometheus.rules()?;
            alerts.iter().try_for_each(|name| {
                let rule = rules.get(*name).ok_or_else(|| format!("there is no rule {name}"))?;
                require(rule.firing.is_none(), format!("{name} fires"))
            })
        })?;
        Ok(())
    }

    /// Checks that `fault` makes these alerts fire, and that their texts have no gaps.
    fn expect(
        &mut self,
        alerts: &[&str],
        fault: impl FnOnce(&mut Cluster<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.await_silence(alerts)?;
        fault(self.cluster)?;
        for name in alerts {
            self.cluster.wait_until(&format!("{name} fires"), |_| {
                let rule = self.prometheus.rules()?.remove(*name);
                let told = rule.and_then(|rule| rule.firing).ok_or("it is silent")?;
                // A label that the alert lacks leaves only the space or the full stop around it.
                let text = format!(" {} {}", told.summary, told.description);
                let is_whole = !["  ", " .", "<"].iter().any(|gap| text.contains(gap));
                self.promises.row(name, told.summary, "fires".into(), is_whole);
                Ok(())
            })?;
            self.fired.insert(name.to_string());
        }
        Ok(())
    }

    /// Node 3 is killed again and again, but answers a scrape each time.
    fn crash_loop(&mut self) -> Result<(), Failure> {
        let prometheus = self.prometheus;
        let node = instance(self.cluster, 3);
        let start_time = format!("process_start_time_seconds{{instance=\"{node}\"}}");
        self.expect(&["RinglogNodeRestarting"], |cluster| {
            for _ in 0..RESTARTS {
                cluster.kill_broker(3)?;
                cluster.spawn_broker(3, Kind::Ringlog)?;
                cluster.wait_until("Prometheus has scraped the new process", |cluster| {
                    let page = Page::scrape(cluster.http_address(3))?;
                    let started = page.sum("process_start_time_seconds", &[]);
                    let found = prometheus.query(&format!("{start_time} == {started}"))?;
                    require(!found.is_empty(), "it lacks the new start time")
                })?;
            }
            Ok(())
        })?;
        self.cluster.await_serving(3)?;
        self.cluster.elect_preferred()
    }

    /// Node 3 demands a login for names, which Prometheus does not have.
    fn missing_login(&mut self) -> Result<(), Failure> {
        let restart = |cluster: &mut Cluster<'_>| {
            cluster.stop_broker(3)?;
            cluster.start_broker(3, Kind::Ringlog).map(drop)
        };
        let open = std::mem::take(&mut self.cluster.options.flags);
        self.expect(&["RinglogMetricsLackLogin"], restart)?;
        self.cluster.options.flags = open;
        restart(self.cluster)?;
        self.cluster.elect_preferred()
    }

    /// A segment has a flipped bit.
    fn damaged_segment(&mut self) -> Result<(), Failure> {
        write(self.cluster, "rot", "--messages 1000")?;
        self.expect(&["RinglogDamagedRecords"], |cluster| {
            // The restart empties the broker's cache.
            cluster.stop_broker(1)?;
            let damaged = cluster.data(1).join("rot-0").join(FIRST_SEGMENT);
            let file = OpenOptions::new().read(true).write(true).open(damaged)?;
            let mut byte = [0];
            file.read_exact_at(&mut byte, 1000)?;
            file.write_all_at(&[byte[0] ^ 1], 1000)?;
            cluster.start_broker(1, Kind::Ringlog)?;
            cluster.elect_preferred()?;
            let read = format!("-C -b {} -t rot -e -q -f %o", cluster.bootstrap());
            process::run("kcat", words(&read)).map(drop)
        })
    }

    /// A segment cannot be written.
    fn locked_segment(&mut self) -> Result<(), Failure> {
        write(self.cluster, ORDERS, "--messages 3000")?;
        let locked = self.cluster.data(1).join(format!("{ORDERS}-0")).join(FIRST_SEGMENT);
        let chattr = |flag| process::output_of(Command::new("chattr").arg(flag).arg(&locked));
        self.expect(&["RinglogReplicasOffline"], |cluster| {
            cluster.stop_broker(1)?;
            chattr("+i")?;
            cluster.start_broker(1, Kind::Ringlog)?;
            // The broker notices the fault only when it has something to write.
            write(cluster, ORDERS, "--messages 3000 --timeout 120")
        })?;
        chattr("-i")?;
        self.cluster.elect_preferred()
    }

    /// The group's only consumer stops.
    fn stopped_consumer(&mut self) -> Result<(), Failure> {
        self.consumer.terminate()?;
        self.expect(&["RinglogConsumerLag"], |cluster| {
            write(cluster, ORDERS, &format!("--messages {BACKLOG}"))
        })?;
        self.consumer = start_consumer(self.cluster)?;
        Ok(())
    }

    /// Another program fills the volume of broker 2.
    fn full_disk(&mut self) -> Result<(), Failure> {
        let host = self.cluster.address(2).ip();
        let series = format!("ringlog_disk_available_bytes{{instance=~\"{host}:.*\"}}");
        let available = self.prometheus.query(&series)?.first().ok_or("no disk space")?.1 as u64;
        let filler = self.cluster.data(2).with_file_name("filler");
        let fill = |bytes: u64| {
            let mut command = Command::new("fallocate");
            process::output_of(command.args(["-l", &bytes.to_string()]).arg(&filler)).map(drop)
        };
        self.expect(&["RinglogDiskFillingUp", "RinglogNodeWarning"], |_| fill(available / 10 * 9))?;
        self.expect(&["RinglogDiskFull"], |_| fill(available + (100 << 20)))?;
        self.expect(&["RinglogClientsRefused"], |cluster| {
            let written = write(cluster, "crowded", "--messages 50 --timeout 5");
            require(written.is_err(), "a full disk takes records")
        })?;
        Ok(fs::remove_file(filler)?)
    }

    /// Groups with large offsets fill the coordinators' memory of broker 2. It refuses the groups
    /// that other brokers coordinate.
    fn leftover_groups(&mut self, secrets: &Secrets) -> Result<(), Failure> {
        let broker = bootstrap(self.cluster.address(2), Some(&secrets.client("admin")))?;
        let metadata = "m".repeat(32_000);
        let mut groups = Vec::new();
        self.expect(&["RinglogCoordinatorMemoryLow"], |cluster| {
            while groups.len() < LEFTOVER_GROUPS_MAX {
                let mut client = BrokerClient::connect(&broker)?;
                for _ in 0..30 {
                    let group = format!("leftover-{}", groups.len());
                    let request = requests::offset_commit(&group, LEDGER, 0..6, 0, &metadata);
                    groups.push(group);
                    let _: OffsetCommitResponse = client.call(&OFFSET_COMMIT, &request)?;
                }
                let page = eventually(|| Page::scrape(cluster.http_address(2)))?;
                let is_low = |shard| {
                    let bytes = |name| page.sum(name, &[("shard", shard), ("use", "coordinators")]);
                    bytes("ringlog_memory_used_bytes") > 0.8 * bytes("ringlog_memory_budget_bytes")
                };
                if is_low("0") || is_low("1") {
                    return Ok(());
                }
            }
            Err("the coordinators do not fill up".into())
        })?;
        let mut client = BrokerClient::connect(&broker)?;
        for names in groups.chunks(1000) {
            let request = DeleteGroupsRequest { groups_names: names.to_vec() };
            let _: DeleteGroupsResponse = client.call(&delete_groups::API, &request)?;
        }
        Ok(())
    }

    /// Node 3 dies, and then node 2, which leaves no majority.
    fn dead_nodes(&mut self) -> Result<(), Failure> {
        let alerts = [
            "RinglogNodeDown",
            "RinglogPartitionsOffline",
            "RinglogBelowMinInSyncReplicas",
            "RinglogUnderReplicated",
            "RinglogConsumerLagUnknown",
        ];
        self.expect(&alerts, |cluster| cluster.kill_broker(3))?;
        self.expect(&["RinglogNoActiveController"], |cluster| cluster.kill_broker(2))?;
        for id in [2, 3] {
            self.cluster.start_broker(id, Kind::Ringlog)?;
        }
        self.cluster.elect_preferred()
    }

    /// The pod of node 3 is replaced by one that never answers. Only the new pod may be reported.
    fn failed_replacement(&mut self) -> Result<(), Failure> {
        let prometheus = self.prometheus;
        let address = self.cluster.http_address(3);
        let labels = [("instance", "new-pod"), ("app_kubernetes_io_name", "ringlog")];
        self.expect(&["RinglogNodeDown"], |cluster| {
            cluster.stop_broker(3)?;
            prometheus.discover(address, &labels)?;
            cluster.wait_until("only the new pod counts as down", |_| {
                let alerts = prometheus.query("ALERTS{alertname=\"RinglogNodeDown\"}")?;
                let down = Vec::from_iter(alerts.iter().map(|(labels, _)| &labels["instance"]));
                require(down == ["new-pod"], format!("these do: {down:?}"))
            })?;
            Ok(())
        })?;
        self.cluster.start_broker(3, Kind::Ringlog)?;
        prometheus.discover(address, &[])?;
        self.cluster.elect_preferred()
    }

    /// The S3 server dies while one client writes a tiered topic and another wants its old records.
    fn dead_bucket(&mut self, s3: &mut S3) -> Result<(), Failure> {
        self.cluster.create_topic("tiered", TIERED)?;
        let address = self.cluster.any_address();
        let log = self.cluster.folder().join("old.log");
        let load = words("--topic tiered --verify --batch-messages 50 --rate 500 --duration 600");
        let _producer =
            Running::start(&mut self.cluster.loadgen.command("produce", address, &load))?;
        self.cluster.wait_until("records have left the disk", |cluster| {
            require(cluster.offsets("tiered", "earliest-local")?.values().all(|it| *it > 0), "none")
        })?;
        let mut consumer = None;
        let alerts = ["RinglogTieringStalled", "RinglogUploadsBehind", "RinglogBucketReadsFailing"];
        self.expect(&alerts, |_| {
            s3.kill()?;
            let line = format!("kcat -C -b {address} -t tiered -o beginning -q -E -f %p");
            let command = words(&line).into_iter().map(String::from).collect();
            consumer = Some(Server::spawn(Plan { name: "kcat", command, cpus: "", address, log })?);
            Ok(())
        })?;
        drop(consumer);
        s3.restart()
    }

    /// The source of a mirror dies.
    fn dead_source(&mut self, secrets: &Secrets) -> Result<(), Failure> {
        let program = self.cluster.program();
        let address = (sandbox::host(sandbox::CLIENTS), SOURCE_PORT).into();
        let folder = self.cluster.folder().to_path_buf();
        let line = format!(
            "{program} --listen {address} --http-listen none --shards 1 --cpus none --memory 128M \
             --data-dir {}/source",
            folder.display()
        );
        let command = words(&line).into_iter().map(String::from).collect();
        let log = folder.join("source.log");
        let source = Server::start(Plan { name: "the source", command, cpus: "", address, log })?;
        let run = |line: String| process::run(&program, words(&line)).map(drop);
        // The source has no logins, so the suite's own settings must not reach it.
        run(format!("topic create far --bootstrap-server {address} --command-config /dev/null"))?;
        let admin = format!(
            "--bootstrap-server {} --command-config {}",
            self.cluster.bootstrap(),
            secrets.client("admin")
        );
        run(format!("mirror create old --source {address} --topics far {admin}"))?;
        run(format!("mirror status old --wait {admin}"))?;
        self.expect(&["RinglogMirrorBehind"], |_| source.kill())?;
        run(format!("mirror failover old --yes {admin}"))
    }

    fn bad_certificates(&mut self, secrets: &Secrets) -> Result<(), Failure> {
        self.expect(&["RinglogCertificateExpiring"], |_| secrets.issue(7).map(drop))?;
        let damage = |_: &mut Cluster<'_>| Ok(fs::write(secrets.file("node.pem"), "no key")?);
        self.expect(&["RinglogNodeUnhealthy"], damage)?;
        secrets.issue(secured::VALID_DAYS).map(drop)
    }
}
