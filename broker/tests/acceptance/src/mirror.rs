//! `cargo acceptance mirror`: Ringlog mirrors Apache Kafka, with real processes and real clients.
//!
//! The mirror always logs in over TLS, as a user who may only read and describe. So any write to
//! the source would be refused, and fail the suite.

mod faults;
mod installation;
mod link;
mod releases;
mod source;
mod speed;

use std::process::Command;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::{self, Subprocess};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually};
use serde_json::Value;

use self::source::Source;
use crate::clients::install;
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use crate::cluster::sandbox;
use crate::promises::Promises;

/// Only the source has an authorizer.
const PROMOTE: &str = "mirror promote old --yes --leave-out acls";

/// The options of `cargo acceptance mirror`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_value = "releases,installation,faults,speed,link")]
    parts: Vec<Part>,
    /// The releases of Apache Kafka in the part releases. Those before 3.0 run on ZooKeeper
    #[arg(long, value_delimiter = ',', default_value = "2.8.2,3.9.2,4.4.0")]
    releases: Vec<String>,
    /// How often each speed is measured
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Part {
    /// Compare the records, and move a running application, for each release of Kafka
    Releases,
    /// Move users, rights, schemas, a share group and Kafka Streams, and go back with MirrorMaker
    Installation,
    /// The source elects, is truncated and disappears, and our nodes are killed during promotions
    Faults,
    /// CPU time and rate beside MirrorMaker 2, the lag, and the cluster's own clients
    Speed,
    /// The rate over a long and narrow link (needs root)
    Link,
}

/// Runs the parts.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let has = |part| arguments.parts.contains(&part);
    let shop = install::mirror(workspace, &Kafka::fetch_streams(workspace)?)?;
    Kafka::fetch(workspace)?;
    for release in arguments.releases.iter().filter(|_| has(Part::Releases)) {
        Kafka::fetch_version(workspace, release)?;
    }
    if has(Part::Speed) || has(Part::Installation) {
        Kafka::fetch_mirror_maker(workspace)?;
    }
    if has(Part::Link) {
        sandbox::enter(Vec::new())?;
    }
    let tools = &Tools { workspace, shop };
    let mut promises = Promises::default();
    for part in &arguments.parts {
        match part {
            Part::Releases => {
                for release in &arguments.releases {
                    releases::run(tools, release, &mut promises)?;
                }
            }
            Part::Installation => {
                installation::run(tools, &mut promises)?;
                installation::move_user_from_zookeeper(tools, &mut promises)?;
            }
            Part::Faults => faults::run(tools, &mut promises)?,
            Part::Speed => speed::run(tools, arguments.rounds, &mut promises)?,
            Part::Link => link::run(tools, &mut promises)?,
        }
    }
    promises.report(workspace, &Machine::read(workspace)?, "mirror")
}

/// The programs that the parts run against both clusters.
struct Tools<'a> {
    workspace: &'a Workspace,
    /// The command of `broker/tests/clients/mirror/Shop.java`.
    shop: Vec<String>,
}

impl<'a> Tools<'a> {
    /// Starts three nodes of Ringlog, which are their own controllers.
    fn start_cluster(&self) -> Result<Cluster<'a>, Failure> {
        let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
        Cluster::start(self.workspace, &topology, self.target_options()?)
    }

    /// The options of Ringlog nodes that may log in at a [`source::Source`].
    fn target_options(&self) -> Result<Options, Failure> {
        let file = source::login_file(self.workspace)?;
        Ok(Options { flags: vec![format!("--mirror-configs={file}")], ..Options::default() })
    }

    fn ringlog_command(&self, at: &str, line: &str) -> Command {
        let mut command = process::tethered("");
        command.arg(self.workspace.binaries().join("ringlog"));
        command.args(words(line)).args(["--bootstrap-server", at]);
        command
    }

    /// Runs a command of `ringlog` against the cluster `at`.
    fn ringlog(&self, at: &str, line: &str) -> Result<String, Failure> {
        process::output_of(&mut self.ringlog_command(at, line))
    }

    /// What `ringlog mirror status` says about the mirror `old`, also if that has stopped.
    fn status(&self, at: &str) -> Result<Value, Failure> {
        let output = self.ringlog_command(at, "mirror status old --json").output()?;
        let reported = String::from_utf8_lossy(&output.stderr);
        serde_json::from_slice(&output.stdout).map_err(|_| format!("no status: {reported}").into())
    }

    /// Waits until a problem of the mirror has this `text`.
    fn await_problem(&self, at: &str, text: &str) -> Result<(), Failure> {
        eventually(|| {
            let status = self.status(at)?;
            require(status["problems"].to_string().contains(text), format!("no {text}: {status}"))
        })
    }

    /// Waits until the `topics`, which commas separate, end at the same offsets in both clusters.
    fn await_copy(&self, source: &str, target: &str, topics: &str) -> Result<(), Failure> {
        let names = Vec::from_iter(topics.split(',').map(String::from));
        eventually(|| {
            let ends = source::admin(source)?.end_offsets(&names)?;
            let copied = source::admin(target)?.end_offsets(&names)?;
            require(copied == ends, format!("the copy ends at {copied:?}, and not at {ends:?}"))
        })
    }

    /// Starts MirrorMaker 2 with the settings of a `guide`, the addresses of Kafka and of Ringlog,
    /// and `more` settings.
    fn start_mirror_maker(
        &self,
        guide: &str,
        [kafka, ringlog]: [&str; 2],
        more: &str,
        folder: &TemporaryFolder,
    ) -> Result<Subprocess, Failure> {
        let guide = std::fs::read_to_string(self.workspace.root().join(guide))?;
        let settings = format!(
            "{guide}\nkafka.bootstrap.servers={kafka}\nringlog.bootstrap.servers={ringlog}\n{more}"
        );
        let line = format!(
            "java -Xms1g -Xmx2g -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp {} \
             org.apache.kafka.connect.mirror.MirrorMaker {}",
            Kafka::fetch_mirror_maker(self.workspace)?.class_path(),
            folder.write("mirror-maker.properties", settings).display()
        );
        Subprocess::start("mirror-maker", &words(&line), folder.path())
    }

    fn shop_words(&self, action: &str, at: &str, more: &str) -> Vec<String> {
        let arguments = [action, at].into_iter().chain(more.split_whitespace()).map(String::from);
        self.shop.iter().cloned().chain(arguments).collect()
    }

    /// Runs an action of the Java program to its end.
    fn shop(&self, action: &str, at: &str, more: &str) -> Result<String, Failure> {
        let words = self.shop_words(action, at, more);
        process::run(&words[0], &words[1..])
    }

    /// What Java's consumer reads from the `topics`, one line for each record.
    fn dump(&self, at: &str, isolation: &str, topics: &str) -> Result<String, Failure> {
        self.shop("dump", at, &format!("{isolation} {topics}"))
    }
}

/// A source, and three nodes of Ringlog that mirror it.
struct Trial<'a> {
    tools: &'a Tools<'a>,
    source: Source<'a>,
    cluster: Cluster<'a>,
    promises: &'a mut Promises,
}

impl Trial<'_> {
    fn at_source(&self, line: &str) -> Result<String, Failure> {
        self.tools.ringlog(&self.source.bootstrap(), line)
    }

    fn at_target(&self, line: &str) -> Result<String, Failure> {
        self.tools.ringlog(&self.cluster.bootstrap(), line)
    }

    fn await_copy(&self, topics: &str) -> Result<(), Failure> {
        self.tools.await_copy(&self.source.bootstrap(), &self.cluster.bootstrap(), topics)
    }
}

/// Adds the promise that two dumps have the same lines.
fn compare(promises: &mut Promises, what: &str, original: &str, copy: &str) {
    let difference = original.lines().zip(copy.lines()).find(|(one, other)| one != other);
    let found = match difference {
        Some((one, other)) => format!("{other:.80} in place of {one:.80}"),
        None => format!("{} of {} records", copy.lines().count(), original.lines().count()),
    };
    promises.row(what, found, "equal".into(), original == copy && !copy.trim().is_empty());
}

/// The numbers that a producer or a consumer has printed so far.
fn numbers(client: &Subprocess) -> Result<Vec<u64>, Failure> {
    let text = std::fs::read_to_string(client.output())?;
    let whole_lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    Ok(whole_lines.map(str::parse).collect::<Result<_, _>>()?)
}

/// Waits until a client has printed this many further numbers.
fn await_more(client: &mut Subprocess, count: usize) -> Result<(), Failure> {
    let goal = numbers(client)?.len() + count;
    eventually(|| require(numbers(client)?.len() >= goal, client.failure("stands still")))
}
