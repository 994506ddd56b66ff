//! The commands of `ringlog transaction`, which find and abort hanging transactions (KIP-664).

use clap::{Args, Subcommand};
use ringlog_client::{OpenTransaction, Result};

use crate::connect::ConnectArgs;
use crate::names::TopicName;
use crate::output::{check_complete, json_with_gaps, or_dash, printable};
use crate::{table, time};

/// The arguments of `ringlog transaction`.
#[derive(Args, Clone, Debug)]
pub struct TransactionArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum TransactionCommand {
    /// List the open transactions of each partition, and say which of them hang
    List {
        /// Look only at this topic
        #[arg(value_name = "TOPIC")]
        name: Option<String>,
        /// The name of the topic, as Kafka's tools take it
        #[arg(long, conflicts_with = "name")]
        topic: Option<String>,
        /// List only the hanging transactions. The exit code is 1 if there are any
        #[arg(long)]
        hanging: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Abort a hanging transaction in one partition. The broker refuses if that is not safe
    Abort {
        #[command(flatten)]
        topic: TopicName,
        /// The partition
        #[arg(long)]
        partition: i32,
        /// The transaction's first offset in that partition
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
    },
}

/// Runs a command, and writes its result to `out`.
///
/// # Errors
/// One sentence that says what is wrong.
pub fn run(args: &TransactionArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    match &args.command {
        TransactionCommand::List { name, topic, hanging, json } => {
            let mut open = admin.open_transactions(name.as_deref().or(topic.as_deref()))?;
            open.retain(|it| it.is_hanging == Some(true) || !hanging);
            *out += &if *json { json_with_gaps(&open, &admin.gaps) } else { list(&open) };
            if *hanging && !open.is_empty() {
                Err("some transactions hang, and cannot be settled yet".into())
            } else {
                check_complete(&admin.gaps)
            }
        }
        TransactionCommand::Abort { topic, partition, start_offset } => {
            admin.abort_transaction(topic.get(), *partition, *start_offset)?;
            let place = format!("offset {start_offset} of {}-{partition}", topic.get());
            *out += &format!("aborted the transaction at {}\n", printable(&place));
            Ok(())
        }
    }
}

fn list(open: &[OpenTransaction]) -> String {
    let row = |it: &OpenTransaction| {
        vec![
            it.topic.clone(),
            it.partition.to_string(),
            it.start_offset.to_string(),
            it.producer_id.to_string(),
            or_dash(it.transactional_id.as_ref()),
            time::format(it.last_timestamp),
            it.is_hanging.map_or("unknown", |hangs| if hangs { "hanging" } else { "open" }).into(),
        ]
    };
    let head =
        ["TOPIC", "PARTITION", "START", "PRODUCER", "TRANSACTIONAL ID", "LAST MESSAGE", "STATE"];
    table::render(&head, &open.iter().map(row).collect::<Vec<_>>())
}
