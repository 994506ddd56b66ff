//! `cargo acceptance schema-formats`: compares the registry's verdicts, and the data of
//! `ringlog consume` and `ringlog produce`, with those of each format's own library. The Java
//! program in `clients/schema-formats` generates the cases and judges them.

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use crate::broker::{Kind, Setup};
use crate::clients::install;
use crate::cluster::harness::require;

/// The arguments of the suite.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run only the parts whose name begins with this, such as avro-data
    #[arg(long, default_value = "")]
    only: String,
    /// How many pairs of Avro schemas are compared
    #[arg(long, default_value_t = 10_000)]
    pairs: u32,
    /// Decides all schemas and data
    #[arg(long, default_value_t = 1)]
    seed: u32,
}

/// Runs the suite. Returns an error if Ringlog and a library differ.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let words = install::schema_formats(workspace)?;
    let folder = TemporaryFolder::new(workspace.work(), "schema-formats")?;
    let setup = Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path());
    let broker = setup.start()?;
    let mut program = process::tethered("");
    program.args(words).arg(workspace.binaries().join("ringlog"));
    program.args([setup.address().to_string(), format!("http://{}", setup.http_address())]);
    program.args([arguments.seed.to_string(), arguments.pairs.to_string()]).arg(&arguments.only);
    let status = program.status()?;
    broker.stop()?;
    require(status.success(), "a part has failed")
}
