//! Downloads Apache Kafka from Maven Central and runs it. It is the baseline of the benchmarks and
//! the reference for the client checks.
//!
//! Each node is both broker and controller. It gets the JVM flags of `kafka-run-class.sh` and those
//! that its operations guide recommends: G1 with large regions, and a heap of up to 6 GB. Its
//! settings are the defaults, except for what a single node needs: addresses, a data directory and
//! replication factors of 1.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{self, Plan, Server};
use crate::workspace::Workspace;
use crate::{Failure, TemporaryFolder};

/// The version that Ringlog is compared with.
pub const VERSION: &str = "4.4.0";
/// The version of MirrorMaker 2 that the example `mirror-maker` has too.
const MIRROR_MAKER_VERSION: &str = "4.3.2";
const SCALA_VERSION: &str = "2.13";
const SLF4J_VERSION: &str = "1.7.36";
/// Any valid id will do; a fixed one keeps runs alike.
pub const CLUSTER_ID: &str = "cmluZ2xvZy1wZXJmLTAwMQ";
const JVM_FLAGS: [&str; 7] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];
/// Recommended JVM flags, used only for brokers.
const BROKER_FLAGS: [&str; 4] = [
    "-XX:G1HeapRegionSize=16M",
    "-XX:MetaspaceSize=96m",
    "-XX:MinMetaspaceFreeRatio=50",
    "-XX:MaxMetaspaceFreeRatio=80",
];
/// JVM flags for programs that end before the optimising compiler would pay off.
const SHORT_RUN_FLAGS: [&str; 3] = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];
/// The 6 GB heap from Kafka's guide. Small machines use 1/4 of their memory, to leave page cache.
const HEAP_MIB_MAX: u64 = 6144;

/// Where Kafka's jars are.
pub struct Kafka {
    libraries: PathBuf,
    /// Whether a broker's speed matters, so that it needs the recommended JVM flags.
    is_measured: bool,
}

impl Kafka {
    /// A placeholder for experiments that do not run Kafka.
    pub fn absent() -> Self {
        Self { libraries: PathBuf::new(), is_measured: true }
    }

    /// Finds the jars of [`VERSION`] in `perf/cache`, and downloads them if they are missing.
    pub fn fetch(workspace: &Workspace) -> Result<Self, Failure> {
        Self::fetch_version(workspace, VERSION)
    }

    /// Like [`Kafka::fetch`], for any version in Maven Central.
    pub fn fetch_version(workspace: &Workspace, version: &str) -> Result<Self, Failure> {
        let broker = format!("kafka_{SCALA_VERSION}");
        Self::fetch_jars(workspace, "kafka", version, &[&broker, "kafka-tools"])
    }

    /// Like [`Kafka::fetch`], but for the jars of MirrorMaker 2 in place of the broker's.
    pub fn fetch_mirror_maker(workspace: &Workspace) -> Result<Self, Failure> {
        Self::fetch_jars(workspace, "mirror-maker", MIRROR_MAKER_VERSION, &["connect-mirror"])
    }

    /// Like [`Kafka::fetch`], but for the jars of the clients and of Kafka Streams.
    pub fn fetch_streams(workspace: &Workspace) -> Result<Self, Failure> {
        Self::fetch_jars(workspace, "streams", VERSION, &["kafka-streams"])
    }

    fn fetch_jars(
        workspace: &Workspace,
        name: &str,
        version: &str,
        artifacts: &[&str],
    ) -> Result<Self, Failure> {
        let libraries = workspace.cache().join(format!("{name}-{version}"));
        // Another run may be fetching them.
        fs::create_dir_all(workspace.cache())?;
        let lock = fs::File::create(workspace.cache().join("kafka.lock"))?;
        lock.lock()?;
        if !libraries.is_dir() {
            eprintln!("fetching {name} {version} with Maven ...");
            let unfinished = workspace.cache().join(format!("{name}-{version}.unfinished"));
            fs::create_dir_all(&unfinished)?;
            let folder = TemporaryFolder::empty();
            folder.write("pom.xml", pom_text(version, artifacts));
            let mut command = Command::new("mvn");
            command.env("MAVEN_OPTS", maven_options()).current_dir(folder.path()).args([
                "--batch-mode",
                "--quiet",
                "dependency:copy-dependencies",
                &format!("-DoutputDirectory={}", unfinished.display()),
            ]);
            process::output_of(&mut command)?;
            fs::rename(&unfinished, &libraries)?;
        }
        Ok(Self { libraries, is_measured: true })
    }

    /// Returns the jar with `LocalTieredStorage`, the plugin with which Kafka tests its tiered
    /// storage. Maven downloads it if it is missing.
    pub fn fetch_test_plugin(workspace: &Workspace) -> Result<PathBuf, Failure> {
        let jar = workspace.cache().join(format!("kafka-storage-{VERSION}-test-fixtures.jar"));
        if !jar.exists() {
            let mut command = Command::new("mvn");
            command.env("MAVEN_OPTS", maven_options()).current_dir(workspace.cache()).args([
                "--batch-mode",
                "--quiet",
                "dependency:copy",
                &format!("-Dartifact=org.apache.kafka:kafka-storage:{VERSION}:jar:test-fixtures"),
                "-DoutputDirectory=.",
            ]);
            process::output_of(&mut command)?;
        }
        Ok(jar)
    }

    /// For short runs that only compare answers: brokers get a JVM that starts with less CPU.
    pub fn unmeasured(self) -> Self {
        Self { is_measured: false, ..self }
    }

    /// Starts a broker on 127.0.0.1:`port`, after formatting its data directory if that is new. Its
    /// controller listens on the next port. `extra` holds further `key=value` settings.
    pub fn start(
        &self,
        folder: &Path,
        port: u16,
        cpus: &str,
        extra: &[&str],
    ) -> Result<Server, Failure> {
        Server::start(self.plan(folder, 1, &[port], cpus, extra)?)
    }

    /// Starts a cluster of nodes that are both broker and controller, one for each port. They share
    /// the heap of one broker. The other arguments are those of [`Kafka::start`].
    pub fn start_cluster(
        &self,
        folder: &Path,
        ports: &[u16],
        cpus: &str,
        extra: &[&str],
    ) -> Result<Vec<Server>, Failure> {
        let spawn = |id: usize| {
            let folder = folder.join(format!("kafka-{id}"));
            fs::create_dir_all(&folder)?;
            Server::spawn(self.plan(&folder, id, ports, cpus, extra)?)
        };
        let mut nodes = (1..=ports.len()).map(spawn).collect::<Result<Vec<_>, Failure>>()?;
        nodes.iter_mut().try_for_each(Server::await_port)?;
        Ok(nodes)
    }

    /// Prepares the node `id` of the cluster with these ports. The first node has the id 1.
    fn plan<'a>(
        &self,
        folder: &Path,
        id: usize,
        ports: &[u16],
        cpus: &'a str,
        extra: &[&str],
    ) -> Result<Plan<'a>, Failure> {
        let settings = folder.join("server.properties");
        let data = folder.join("data");
        process::write_file(&settings, settings_text(&data, id, ports, extra).as_bytes())?;
        let settings = settings.display().to_string();
        if !data.join("meta.properties").exists() {
            let mut format = self.tool("kafka.tools.StorageTool");
            format.args(["format", "-t", CLUSTER_ID, "-c", &settings]);
            process::output_of(format.args((ports.len() == 1).then_some("--standalone")))?;
        }
        let mut command = if self.is_measured {
            broker_words(ports.len() as u64)?
        } else {
            ["java"].into_iter().chain(SHORT_RUN_FLAGS).map(String::from).collect()
        };
        command.push("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn".into());
        // Kafka reads signing keys only from the addresses that this property lists.
        let keys =
            extra.iter().find_map(|it| it.strip_prefix("sasl.oauthbearer.jwks.endpoint.url="));
        command.extend(
            keys.map(|url| format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")),
        );
        command.extend(["-cp".into(), self.class_path(), "kafka.Kafka".into(), settings]);
        Ok(Plan {
            name: "Apache Kafka",
            command,
            cpus,
            address: ([127, 0, 0, 1], ports[id - 1]).into(),
            log: folder.join("kafka.log"),
        })
    }

    /// A command that runs one of Kafka's classes. The caller adds the arguments.
    pub fn tool(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        command.args(SHORT_RUN_FLAGS);
        // The JVM's warnings about Kafka's libraries would count as complaints of the tool.
        command.arg("--enable-native-access=ALL-UNNAMED");
        command.arg("--sun-misc-unsafe-memory-access=allow");
        command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]);
        command.args([&self.class_path(), class]);
        command
    }

    /// All of Kafka's jars, as `java -cp` takes them.
    pub fn class_path(&self) -> String {
        format!("{}/*", self.libraries.display())
    }
}

/// `java` with the flags for one of `brokers` brokers that share this machine.
pub fn broker_words(brokers: u64) -> Result<Vec<String>, Failure> {
    let heap = heap_mib()? / brokers;
    let mut words = vec!["java".to_string(), format!("-Xms{heap}m"), format!("-Xmx{heap}m")];
    words.extend(JVM_FLAGS.into_iter().chain(BROKER_FLAGS).map(String::from));
    Ok(words)
}

fn heap_mib() -> Result<u64, Failure> {
    let total = crate::machine::memory_bytes()? / (1024 * 1024);
    Ok(HEAP_MIB_MAX.min(total / 4))
}

fn settings_text(data: &Path, id: usize, ports: &[u16], extra: &[&str]) -> String {
    let port = ports[id - 1];
    let controller = ports[id - 1] + 1;
    let voters = ports.iter().zip(1..).map(|(port, id)| format!("{id}@127.0.0.1:{}", port + 1));
    let quorum = match ports {
        [_] => format!("bootstrap.servers=127.0.0.1:{controller}"),
        _ => format!("voters={}", voters.collect::<Vec<_>>().join(",")),
    };
    let mut text = format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         controller.quorum.{quorum}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         log.dirs={}\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n",
        data.display()
    );
    for setting in extra {
        text.push_str(setting);
        text.push('\n');
    }
    text
}

/// The JVM options for Maven: the user's `MAVEN_OPTS`, and only the C1 compiler. That halves
/// Maven's CPU use, which matters because it runs in parallel with the Rust build.
fn maven_options() -> String {
    let own = std::env::var("MAVEN_OPTS").unwrap_or_default();
    format!("-XX:TieredStopAtLevel=1 -XX:+UseSerialGC {own}")
}

fn pom_text(version: &str, artifacts: &[&str]) -> String {
    let dependency = |group: &str, artifact: &str, version: &str| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>\n"
        )
    };
    let mut dependencies = Vec::new();
    for artifact in artifacts {
        dependencies.push(dependency("org.apache.kafka", artifact, version));
    }
    dependencies.push(dependency("org.slf4j", "slf4j-simple", SLF4J_VERSION));
    format!(
        "<project><modelVersion>4.0.0</modelVersion>\n\
         <groupId>ringlog</groupId><artifactId>peers</artifactId><version>1</version>\n\
         <dependencies>\n{}</dependencies></project>\n",
        dependencies.concat()
    )
}
