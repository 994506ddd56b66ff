//! `ringlog log dump` and `ringlog log verify`: look into the files of Ringlog or of Apache Kafka
//! (`broker/KRAFT.md` A) without a broker. `verify` also checks a bucket of tiered storage.
//!
//! Invariants: nothing is written or locked. Segments and their offset and time indexes are
//! streamed; one batch and one small file are in memory at a time, each with a limit.

mod bucket;
mod dump;
mod files;
mod indexes;
mod journals;
mod output;
mod records;
mod replay;
mod schemas;
mod segment;
mod verify;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

pub(crate) use self::files::open as open_file;
use self::output::ReportWriter;
use self::records::RecordDecoder;
pub(crate) use self::replay::replay_metadata;
pub use self::schemas::{apply_schema_record, schema_limitations};

/// The arguments of `ringlog log`.
#[derive(Args)]
#[command(after_help = "Exit code: 0 no damage, 1 damage, 2 something could not be read.")]
pub struct LogArgs {
    #[command(subcommand)]
    command: Command,
    /// Print each line as a JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Print batches, records, indexes, producer snapshots and metadata snapshots
    Dump {
        /// Files, partition directories or data directories
        #[arg(required = true)]
        paths: Vec<PathBuf>,
        /// Print the records of each batch too
        #[arg(long)]
        records: bool,
        /// How to decode keys and values. This implies --records [default: chosen by the name of
        /// the directory]
        #[arg(long)]
        decode: Option<RecordDecoder>,
    },
    /// Check CRCs, offsets, indexes and snapshots. No broker may be using the files, but a bucket
    /// may be in use
    Verify {
        /// Files, partition directories, data directories, or buckets as in --remote-storage
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}

/// Runs the command and prints its result. The environment's `variables` have the credentials for
/// a bucket.
pub fn run(args: &LogArgs, variables: &BTreeMap<String, String>) -> ExitCode {
    let mut out = ReportWriter::new(args.json);
    let (Command::Dump { paths, .. } | Command::Verify { paths }) = &args.command;
    for path in paths {
        let done = match args.command {
            Command::Dump { records, decode, .. } => dump::run(&mut out, path, records, decode),
            Command::Verify { .. } => match path.to_str().filter(|it| it.contains("://")) {
                Some(url) => ringlog_bucket::open(url, variables)
                    .map_err(io::Error::other)
                    .and_then(|store| bucket::run(&mut out, &*store)),
                None => verify::run(&mut out, path),
            },
        };
        out.check(path, done);
        journals::note(&mut out, path);
    }
    if matches!(args.command, Command::Verify { .. }) {
        out.summary();
    }
    out.finish()
}
