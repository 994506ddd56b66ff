//! `kafka-storage`, which start scripts such as those of Testcontainers call before the broker.

use clap::Subcommand;
use ringlog_config::random_uuid;

use crate::output::warn;

/// The subcommands of `kafka-storage`.
#[derive(Subcommand)]
pub enum StorageCommand {
    /// Print a new id
    RandomUuid,
    /// Write nothing, because Ringlog formats an empty directory when it starts
    Format {
        /// Has no effect. Give the id to the broker in RINGLOG_CLUSTER_ID
        #[arg(long, short = 't', value_name = "ID", allow_hyphen_values = true)]
        cluster_id: String,
        /// Has no effect. Give the file to the broker in RINGLOG_CONFIG
        #[arg(long, short, value_name = "FILE")]
        config: String,
        /// Accept a directory that is formatted already, as Ringlog always does
        #[arg(long, short = 'g')]
        ignore_formatted: bool,
        /// Has no effect. A controller founds a cluster if its settings name no other controller
        #[arg(long, short)]
        standalone: bool,
    },
}

/// Runs `kafka-storage`.
pub fn run(command: &StorageCommand, out: &mut String) {
    match command {
        StorageCommand::RandomUuid => {
            // The next command would take an id with a leading dash for a flag.
            let mut ids = std::iter::repeat_with(|| format!("{}\n", random_uuid()));
            out.extend(ids.find(|id| !id.starts_with('-')));
        }
        StorageCommand::Format { cluster_id, config, .. } => warn(&format!(
            "kafka-storage format has no effect, because Ringlog formats an empty directory when \
             it starts. If the broker needs this id and this file, start it with \
             RINGLOG_CLUSTER_ID={cluster_id} and RINGLOG_CONFIG={config}"
        )),
    }
}
