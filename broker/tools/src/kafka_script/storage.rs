//! `kafka-storage`, which start scripts such as those of Testcontainers call before the broker.

use std::path::Path;

use clap::Subcommand;
use ringlog_client::{Result, wall_ms};
use ringlog_config::random_uuid;
use ringlog_controller::decisions::users;
use ringlog_metadata::format;
use ringlog_partition::datadir::FIRST_USERS;
use ringlog_shard::fs::DataDir;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;

use super::{ConfigReader, scram};
use crate::output::warn;

/// The subcommands of `kafka-storage`.
#[derive(Subcommand)]
pub enum StorageCommand {
    /// Print a new id
    RandomUuid,
    /// Store the users of --add-scram. Ringlog formats an empty directory when it starts
    Format {
        /// Has no effect. Give the id to the broker in RINGLOG_CLUSTER_ID
        #[arg(long, short = 't', value_name = "ID", allow_hyphen_values = true)]
        cluster_id: String,
        /// The file that names the data directory. Give it to the broker too
        #[arg(long, short, value_name = "FILE")]
        config: String,
        /// Accept a directory that is formatted already, as Ringlog always does
        #[arg(long, short = 'g')]
        ignore_formatted: bool,
        /// Has no effect. A controller founds a cluster if its settings name no other controller
        #[arg(long, short)]
        standalone: bool,
        /// A user of the new cluster, such as `SCRAM-SHA-512=[name=admin,password=secret]`. You can
        /// repeat this flag
        #[arg(long, short = 'S', value_name = "USER")]
        add_scram: Vec<String>,
    },
}

/// Runs `kafka-storage`.
pub fn run(command: &StorageCommand, read_config: ConfigReader, out: &mut String) -> Result<()> {
    match command {
        StorageCommand::RandomUuid => {
            // The next command would take an id with a leading dash for a flag.
            let mut ids = std::iter::repeat_with(|| format!("{}\n", random_uuid()));
            out.extend(ids.find(|id| !id.starts_with('-')));
        }
        StorageCommand::Format { add_scram, config, .. } if !add_scram.is_empty() => {
            store_users(add_scram, config, read_config, out)?;
        }
        StorageCommand::Format { cluster_id, config, .. } => warn(&format!(
            "kafka-storage format has no effect, because Ringlog formats an empty directory when \
             it starts. If the broker needs this id and this file, start it with \
             RINGLOG_CLUSTER_ID={cluster_id} and RINGLOG_CONFIG={config}"
        )),
    }
    Ok(())
}

/// Leaves the salted passwords in the data directory, where the first start finds them.
fn store_users(
    texts: &[String],
    file: &str,
    read_config: ConfigReader,
    out: &mut String,
) -> Result<()> {
    let mut records = Vec::new();
    for text in texts {
        let (hash, upsertion) = scram::of_format(text)?;
        records.push(users::credential(hash, &upsertion));
    }
    // Kafka's images make their file from the KAFKA_* variables, which Ringlog reads itself.
    let file = Path::new(file).exists().then_some(file);
    let config = read_config(file).map_err(|error| format!("{error:#}"))?;
    let path = config.data_dir.display();
    let failure = |error| format!("{path}: {error}");
    if config.controller.is_none() {
        warn("--add-scram has no effect on a node that is not a controller");
        return Ok(());
    }
    let data = DataDir::create(&config.data_dir).map_err(failure)?;
    let has = |name| data.exists(name).map_err(failure);
    if has(META_PROPERTIES)? || has(FIRST_USERS)? {
        warn(&format!("{path} is formatted already, so no user was added. Use `ringlog user add`"));
        return Ok(());
    }
    data.replace(FIRST_USERS, &format::with_users(wall_ms(), records)).map_err(failure)?;
    *out += &format!("A new cluster in {path} will begin with these users.\n");
    if file.is_none() {
        warn("the file of --config does not exist, so the variables have named that directory");
    }
    warn("--cluster-id has no effect. If the broker needs that id, set RINGLOG_CLUSTER_ID");
    Ok(())
}
