//! Installs and runs a real S3 server: MinIO, from conda-forge.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, free_ports, process};

use crate::promises::Promises;

/// The package, in the version that we have tried. It honours conditional puts.
const PACKAGE: &str = "minio-server=2025.01.20";
const BUCKET: &str = "tier";
const USER: &str = "ringlog";
const PASSWORD: &str = "ringlog-secret";
const REGION: &str = "us-east-1";
/// The SHA-256 of an empty body, which S3 demands in each signed GET.
const EMPTY_BODY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// The value of `--remote-storage`.
pub const URL: &str = "s3://tier/cluster";

/// Installs the server in `perf/cache` unless it is there, and returns the program's path.
pub fn install(workspace: &Workspace) -> Result<PathBuf, Failure> {
    let prefix = workspace.cache().join("tools/s3");
    let program = prefix.join("bin/minio");
    if !program.exists() {
        eprintln!("fetching {PACKAGE} from conda-forge ...");
        let has_micromamba = process::run("micromamba", ["--version"]).is_ok();
        let mut command = Command::new(if has_micromamba { "micromamba" } else { "conda" });
        command.args(["create", "--quiet", "--yes", "--override-channels", "-c", "conda-forge"]);
        process::output_of(command.arg("--prefix").arg(prefix).arg(PACKAGE))?;
    }
    Ok(program)
}

/// The words that run a command with the credentials of the server at `endpoint`, without forking.
pub fn command_prefix(endpoint: SocketAddr) -> Vec<String> {
    vec![
        "env".into(),
        format!("AWS_ENDPOINT_URL=http://{endpoint}"),
        "AWS_ALLOW_HTTP=true".into(),
        format!("AWS_REGION={REGION}"),
        format!("AWS_ACCESS_KEY_ID={USER}"),
        format!("AWS_SECRET_ACCESS_KEY={PASSWORD}"),
        format!("NO_PROXY={}", endpoint.ip()),
    ]
}

/// A server with one bucket. Its fields are dropped in this order: the process, the files.
pub struct S3 {
    server: Option<Server>,
    folder: TemporaryFolder,
    program: PathBuf,
    /// Where brokers reach the server.
    pub endpoint: SocketAddr,
}

impl S3 {
    /// Starts a server with an empty bucket. A `host` other than loopback need not exist yet,
    /// because the server then listens on all addresses. Use that only in a sandbox.
    pub fn start(workspace: &Workspace, host: Ipv4Addr) -> Result<Self, Failure> {
        let program = install(workspace)?;
        let folder = TemporaryFolder::new(workspace.work(), "s3")?;
        let endpoint = (host, free_ports(1).port()).into();
        let mut s3 = Self { server: None, folder, program, endpoint };
        fs::create_dir_all(s3.files())?;
        s3.restart()?;
        Ok(s3)
    }

    /// Starts the server on its files, and waits until it serves.
    pub fn restart(&mut self) -> Result<(), Failure> {
        let folder = self.folder.path();
        let port = self.endpoint.port();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let is_local = self.endpoint.ip() == IpAddr::from(Ipv4Addr::LOCALHOST);
        let command = vec![
            "env".into(),
            format!("MINIO_ROOT_USER={USER}"),
            format!("MINIO_ROOT_PASSWORD={PASSWORD}"),
            "MINIO_BROWSER=off".into(),
            "MINIO_UPDATE=off".into(),
            self.program.display().to_string(),
            "server".into(),
            format!("--certs-dir={}/certs", folder.display()),
            format!(
                "--address={}",
                if is_local { address.to_string() } else { format!(":{port}") }
            ),
            format!("{}/data", folder.display()),
        ];
        let log = folder.join("minio.log");
        let server = Server::start(Plan { name: "MinIO", command, cpus: "", address, log })?;
        eventually(|| process::output_of(curl().arg(format!("http://{address}/{BUCKET}"))))
            .map_err(|failure| server.failure(&format!("does not serve: {failure}")))?;
        self.server = Some(server);
        Ok(())
    }

    /// Kills the server with `kill -9`.
    pub fn kill(&mut self) -> Result<(), Failure> {
        self.server.take().expect("the server runs").kill()
    }

    /// The running server.
    pub fn server(&self) -> &Server {
        self.server.as_ref().expect("the server runs")
    }

    /// The folder in which each object of the bucket is a folder with the object's key.
    pub fn files(&self) -> PathBuf {
        self.folder.path().join("data").join(BUCKET)
    }

    /// Downloads objects with `curl` through `endpoint`, `at_once` at a time. `paths` are from
    /// [`record_objects`]. Returns the number of bytes.
    pub fn download(
        &self,
        endpoint: SocketAddr,
        paths: &[PathBuf],
        at_once: usize,
    ) -> Result<u64, Failure> {
        let mut command = curl();
        command.args(["--parallel", "--parallel-immediate", "--parallel-max"]);
        command.args([&at_once.to_string(), "--write-out", "%{size_download}\n"]);
        for path in paths {
            let key = path.strip_prefix(self.files())?.display();
            command.args(["--output", "/dev/null", &format!("http://{endpoint}/{BUCKET}/{key}")]);
        }
        let sizes = process::output_of(&mut command)?;
        Ok(sizes.lines().map(str::parse::<u64>).sum::<Result<_, _>>()?)
    }

    /// Runs `ringlog log verify` on the bucket. It must find no damage.
    pub fn verify(&self, workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
        let words = command_prefix(self.endpoint);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).arg(workspace.binaries().join("ringlog"));
        let (is_intact, text) = process::everything_of(command.args(["log", "verify", URL]))?;
        print!("{}", process::tail(&text));
        let summary = text.lines().last().unwrap_or_default().into();
        promises.row("ringlog log verify of the bucket", summary, "no damage".into(), is_intact);
        Ok(())
    }
}

/// A `curl` that signs its requests.
fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["--no-progress-meter", "--fail", "--fail-early", "--noproxy", "*"]);
    command.args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3")]);
    command.args(["--user", &format!("{USER}:{PASSWORD}")]);
    command.args(["--header", &format!("x-amz-content-sha256: {EMPTY_BODY}")]);
    command
}

/// The objects with records below a store's folder, sorted. Their names end with `.log`, both in
/// Ringlog's bucket and in the store of Apache Kafka's test plugin.
pub fn record_objects(folder: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| {
        if path.extension().is_some_and(|it| it == "log") {
            vec![path]
        } else {
            record_objects(&path)
        }
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut objects: Vec<_> = entries.flat_map(|entry| below(entry.path())).collect();
    objects.sort();
    objects
}
