//! Installs the client programs' dependencies in pinned versions, and builds the programs.
//!
//! Everything is cached in `perf/cache/clients`. Each folder's name contains a hash of its input
//! files. A folder without the file `complete` is rebuilt.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use anyhow::anyhow;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::program::Program;

/// Installs the wanted clients and returns their programs in report order. The installations run in
/// parallel, because they mostly wait for package registries.
pub fn programs(
    workspace: &Workspace,
    kafka: &Kafka,
    wanted: &[String],
) -> Result<Vec<Program>, Failure> {
    if let Some(name) = wanted.iter().find(|name| !MAKERS.iter().any(|(known, _)| known == name)) {
        return Err(format!("no such client: {name}").into());
    }
    let installer = &Installer::new(workspace, kafka);
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name);
    let made: Vec<anyhow::Result<Program>> = thread::scope(|scope| {
        let begin = |(name, make): (&'static str, Make)| {
            scope.spawn(move || {
                let made = make(installer).map_err(|failure| anyhow!("client {name}: {failure}"));
                let (version, command) = made?;
                let has_scenario = name != KAFKA_CLI;
                let is_alone = ALONE.contains(&name);
                Ok(Program { name, version, command, has_scenario, is_alone })
            })
        };
        let makers = MAKERS.into_iter().filter(|(name, _)| is_wanted(name));
        let begun: Vec<_> = makers.map(begin).collect();
        begun.into_iter().map(|thread| thread.join().expect("no thread panicked")).collect()
    });
    Ok(made.into_iter().collect::<Result<_, _>>()?)
}

/// The command to which `--attempts FILE` is added. Scripts have a separate file for that.
pub fn attempts_command(workspace: &Workspace, program: &Program) -> Vec<String> {
    let Some((last, before)) = program.command.split_last() else {
        let script = workspace.root().join("broker/tests/clients/kcat/attempts.sh");
        return vec!["bash".into(), script.display().to_string()];
    };
    let beside = |name: &str| Path::new(last).with_file_name(name).display().to_string();
    match Path::new(last).extension().and_then(|it| it.to_str()) {
        Some("py") => [before, &[beside("attempts.py"), program.name.into()]].concat(),
        Some("js") => [before, &[beside("attempts.js")]].concat(),
        _ => program.command.clone(),
    }
}

/// The programs that the experiment `exactly-once` runs.
pub struct ExactlyOnce {
    /// The class path of its Java programs, of Kafka Streams and of Kafka Connect.
    pub class_path: String,
    /// The command that starts its Python program.
    pub python: Vec<String>,
}

/// A Python environment: its folder in the cache, its requirements in `clients/python`, and the
/// interpreter that makes it.
#[derive(Clone, Copy)]
pub struct Python(&'static str, &'static str, &'static str);

impl Python {
    /// Current versions of all clients.
    pub const CURRENT: Python = Python("python", "requirements.txt", "python3");
    /// A librdkafka whose transactions survive the loss of a group coordinator. Its wheels end at
    /// Python 3.13, so it runs on the distribution's Python.
    pub const CLUSTER: Python =
        Python("python-cluster", "requirements-cluster.txt", "/usr/bin/python3");
    /// The serializers of confluent-kafka.
    const REGISTRY: Python = Python("python-registry", "requirements-registry.txt", "python3");
}

/// Brings the programs of `exactly-once` up to date.
pub fn exactly_once(workspace: &Workspace, python: Python) -> Result<ExactlyOnce, Failure> {
    let kafka = Kafka::absent();
    let installer = Installer::new(workspace, &kafka);
    let class_path = installer.compiled("exactly-once")?;
    let (_, python) = installer.python_in(python, "confluent-kafka", "exactly_once.py")?;
    Ok(ExactlyOnce { class_path, python })
}

/// Brings the Python program of `power-cuts` up to date, and returns its command.
pub fn power_cuts(workspace: &Workspace) -> Result<Vec<String>, Failure> {
    Ok(Installer::new(workspace, &Kafka::absent()).python("confluent-kafka", "power_cuts.py")?.1)
}

/// The commands that print the transcripts of `cargo acceptance queues`.
pub struct ShareScripts {
    pub java: Vec<String>,
    pub python: Vec<String>,
}

/// Brings the Java and Python programs of `queues` up to date.
pub fn share_scripts(workspace: &Workspace, kafka: &Kafka) -> Result<ShareScripts, Failure> {
    let installer = Installer::new(workspace, kafka);
    let (_, python) = installer.python("confluent-kafka", "share.py")?;
    Ok(ShareScripts { java: installer.with_kafka_jars("queues", "Queues")?, python })
}

/// Brings the programs of `year` up to date. Returns the command of the Java program, whose
/// arguments are the command of the Python program.
pub fn year(workspace: &Workspace, kafka: &Kafka) -> Result<Vec<String>, Failure> {
    let installer = Installer::new(workspace, kafka);
    let (_, python) = installer.python("confluent-kafka", "year.py")?;
    Ok([installer.with_kafka_jars("year", "Year")?, python].concat())
}

/// Brings the Java program of `mirror` up to date, and returns its command.
pub fn mirror(workspace: &Workspace, kafka: &Kafka) -> Result<Vec<String>, Failure> {
    Installer::new(workspace, kafka).with_kafka_jars("mirror", "Shop")
}

/// Brings the Java program of `schema-formats` up to date, and returns its command.
pub fn schema_formats(workspace: &Workspace) -> Result<Vec<String>, Failure> {
    let class_path = Installer::new(workspace, &Kafka::absent()).compiled("schema-formats")?;
    Ok(JVM.into_iter().chain([class_path.as_str(), "ringlog.Main"]).map(String::from).collect())
}

/// A program of `registry`, with the version of Confluent's library in it.
pub struct RegistryClient {
    pub name: &'static str,
    pub version: String,
    pub command: Vec<String>,
}

/// Brings the programs of `registry` up to date.
pub fn registry(workspace: &Workspace) -> Result<Vec<RegistryClient>, Failure> {
    let kafka = Kafka::absent();
    let installer = Installer::new(workspace, &kafka);
    let client = |name, made: Made| -> Result<_, Failure> {
        let (version, command) = made?;
        Ok(RegistryClient { name, version, command })
    };
    Ok(vec![
        client("Python", installer.python_in(Python::REGISTRY, "confluent-kafka", "registry.py"))?,
        client(
            "Go",
            installer.go_in("registry", "go-registry", &["."], "confluent-kafka-go/v2 v"),
        )?,
        client("Node.js", installer.node("registry", "@confluentinc/schemaregistry"))?,
        client("Java", installer.java_in("registry-java", "kafka-schema-registry-client:"))?,
    ])
}

/// Builds the franz-go program of `queues`, and returns its path.
pub fn queue_program(workspace: &Workspace) -> Result<String, Failure> {
    let (_, mut command) = Installer::new(workspace, &Kafka::absent()).go("queue", FRANZ_GO)?;
    Ok(command.remove(0))
}

/// What precedes franz-go's version in `go.mod`.
const FRANZ_GO: &str = "github.com/twmb/franz-go v";

/// A client library's version, and the command that starts its program.
type Made = Result<(String, Vec<String>), Failure>;

/// A function that installs or builds a client's program.
type Make = fn(&Installer<'_>) -> Made;

/// The clients in the order of reports.
const MAKERS: [(&str, Make); 9] = [
    ("kcat", |_| Ok((kcat_version()?, Vec::new()))),
    ("confluent-kafka", |installer| installer.python("confluent-kafka", "confluent.py")),
    ("kafka-python", |installer| installer.python("kafka-python", "kafka_python.py")),
    ("aiokafka", |installer| installer.python("aiokafka", "aiokafka_client.py")),
    ("kafkajs", |installer| installer.node("kafkajs", "kafkajs")),
    ("franz-go", |installer| installer.go("franz-go", FRANZ_GO)),
    ("sarama", |installer| installer.go("sarama", "github.com/IBM/sarama v")),
    ("java", |installer| installer.java()),
    (KAFKA_CLI, |installer| installer.kafka_cli()),
];

/// Kafka's own command line classes.
pub const KAFKA_CLI: &str = "kafka-cli";

/// These clients briefly change broker-wide settings, so each must run alone.
const ALONE: [&str; 3] = ["franz-go", "java", KAFKA_CLI];

struct Installer<'a> {
    workspace: &'a Workspace,
    kafka: &'a Kafka,
    /// `broker/tests/clients`.
    sources: PathBuf,
}

impl<'a> Installer<'a> {
    fn new(workspace: &'a Workspace, kafka: &'a Kafka) -> Self {
        Self { workspace, kafka, sources: workspace.root().join("broker/tests/clients") }
    }

    /// Returns the cache folder for these input files, and calls `make` to fill it if necessary.
    fn made_from(
        &self,
        name: &str,
        files: &[PathBuf],
        make: impl FnOnce(&Path) -> Result<(), Failure>,
    ) -> Result<PathBuf, Failure> {
        let mut hasher = DefaultHasher::new();
        for file in files {
            fs::read(file)
                .map_err(|error| format!("{}: {error}", file.display()))?
                .hash(&mut hasher);
        }
        let folder =
            self.workspace.cache().join(format!("clients/{name}-{:016x}", hasher.finish()));
        // Another thread or run may be making the same folder.
        fs::create_dir_all(self.workspace.cache())?;
        let lock = fs::File::create(self.workspace.cache().join(format!("{name}.lock")))?;
        lock.lock()?;
        let mark = folder.join("complete");
        if !mark.exists() {
            println!("installing {name} ...");
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            fs::create_dir_all(&folder)?;
            make(&folder)?;
            process::write_file(&mark, b"")?;
        }
        Ok(folder)
    }

    fn python(&self, package: &str, script: &str) -> Made {
        self.python_in(Python::CURRENT, package, script)
    }

    fn python_in(&self, environment: Python, package: &str, script: &str) -> Made {
        let Python(name, requirements, interpreter) = environment;
        let sources = self.sources.join("python");
        let requirements = sources.join(requirements);
        let folder = self.made_from(name, std::slice::from_ref(&requirements), |folder| {
            process::output_of(Command::new(interpreter).args(["-m", "venv"]).arg(folder))?;
            let mut pip = Command::new(folder.join("bin/pip"));
            pip.args(["install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:"]);
            pip.args(["--require-hashes", "--requirement"]).arg(&requirements);
            process::output_of(&mut pip).map(drop)
        })?;
        let version = version_after(&requirements, &format!("{package}=="))?;
        let python = folder.join("bin/python").display().to_string();
        // Without -B every run would leave compiled files among the sources.
        Ok((version, vec![python, "-B".into(), sources.join(script).display().to_string()]))
    }

    /// Builds a Go client. The Go clients are in one module and share the package `scenario`.
    fn go(&self, name: &str, module: &str) -> Made {
        self.go_in("go", name, &[name, "scenario"], module)
    }

    /// Builds the first of the `packages` in `folder` as the program `name`.
    fn go_in(&self, folder: &str, name: &str, packages: &[&str], module: &str) -> Made {
        let sources = self.sources.join(folder);
        let mut files = vec![sources.join("go.mod"), sources.join("go.sum")];
        for package in packages {
            files.extend(files_in(&sources.join(package))?);
        }
        let folder = self.made_from(name, &files, |folder| {
            let mut go = Command::new("go");
            go.args(["build", "-mod=readonly", "-trimpath", "-o"]).arg(folder.join(name));
            go.arg(format!("./{}", packages[0])).current_dir(&sources);
            process::output_of(&mut go).map(drop)
        })?;
        let version = version_after(&sources.join("go.mod"), module)?;
        Ok((version, vec![folder.join(name).display().to_string()]))
    }

    fn node(&self, name: &str, package: &str) -> Made {
        let sources = self.sources.join(name);
        let names = ["package.json", "package-lock.json"];
        let files = names.map(|name| sources.join(name));
        let folder = self.made_from(name, &files, |folder| {
            for (name, file) in names.iter().zip(&files) {
                fs::copy(file, folder.join(name))?;
            }
            let mut npm = Command::new("npm");
            npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]);
            process::output_of(npm.current_dir(folder)).map(drop)
        })?;
        // Node looks for packages next to a program, so copy the program to the packages.
        for file in files_in(&sources)? {
            if file.extension().is_some_and(|it| it == "js") {
                fs::copy(&file, folder.join(file.strip_prefix(&sources)?))?;
            }
        }
        let program = folder.join("main.js");
        let version = version_after(&files[0], &format!("\"{package}\": \""))?;
        Ok((version, vec!["node".to_string(), program.display().to_string()]))
    }
}

const JVM: [&str; 4] = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"];

impl Installer<'_> {
    /// The Java producer, consumer and Admin client.
    fn java(&self) -> Made {
        self.java_in("java", "<artifactId>kafka-clients</artifactId>\n      <version>")
    }

    /// Builds the Java client in `folder`. Its version follows `before_version` in `pom.xml`.
    fn java_in(&self, folder: &str, before_version: &str) -> Made {
        let path = self.compiled(folder)?;
        let pom = self.sources.join(folder).join("pom.xml");
        let version = version_after(&pom, before_version)?;
        let mut command = JVM.map(String::from).to_vec();
        command.extend([path, "ringlog.Main".to_string()]);
        Ok((version, command))
    }

    /// Compiles the Java programs in a folder of `broker/tests/clients` with Maven. Returns the
    /// class path.
    fn compiled(&self, name: &str) -> Result<String, Failure> {
        let sources = self.sources.join(name);
        let mut files = files_in(&sources.join("src/main/java/ringlog"))?;
        files.push(sources.join("pom.xml"));
        let folder = self.made_from(name, &files, |folder| {
            let mut maven = Command::new("mvn");
            maven.args(["--batch-mode", "--quiet", "compile"]);
            process::output_of(maven.current_dir(&sources))?;
            for name in ["classes", "libraries"] {
                fs::rename(sources.join("target").join(name), folder.join(name))?;
            }
            Ok(())
        })?;
        Ok(format!("{0}/classes:{0}/libraries/*", folder.display()))
    }

    /// Kafka's command line tools, from the same jars as the Apache broker.
    fn kafka_cli(&self) -> Made {
        Ok((
            ringlog_testkit::kafka::VERSION.to_string(),
            self.with_kafka_jars(KAFKA_CLI, "KafkaCli")?,
        ))
    }

    /// Compiles a folder of `broker/tests/clients` against Kafka's jars. Returns the command for
    /// `class`.
    fn with_kafka_jars(&self, name: &str, class: &str) -> Result<Vec<String>, Failure> {
        let mut sources = files_in(&self.sources.join(name))?;
        sources.retain(|file| file.extension().is_some_and(|it| it == "java"));
        let libraries = self.kafka.class_path();
        let folder = self.made_from(name, &sources, |folder| {
            let mut compiler = Command::new("javac");
            compiler.args(["-cp", &libraries, "-d"]).arg(folder).args(&sources);
            process::output_of(&mut compiler).map(drop)
        })?;
        let mut command = JVM.map(String::from).to_vec();
        command.extend([format!("{}:{libraries}", folder.display()), class.to_string()]);
        Ok(command)
    }
}

fn files_in(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for file in fs::read_dir(folder)? {
        files.push(file?.path());
    }
    files.sort();
    Ok(files)
}

/// The version number that follows a text in a file.
fn version_after(file: &Path, before: &str) -> Result<String, Failure> {
    let text = fs::read_to_string(file)?;
    let (_, after) =
        text.split_once(before).ok_or_else(|| format!("{}: no {before}", file.display()))?;
    Ok(after.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '.').collect())
}

fn kcat_version() -> Result<String, Failure> {
    let text = process::run("kcat", ["-V"])?;
    let version = text.lines().find_map(|line| line.strip_prefix("Version "));
    Ok(version.and_then(|text| text.split(' ').next()).ok_or("kcat has no version")?.to_string())
}
