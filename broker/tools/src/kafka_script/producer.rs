//! `kafka-console-producer`.

use std::io::{self, BufRead};

use clap::Args;
use ringlog_client::{Error, Producer, Result};
use ringlog_wire::text;

use super::connect::ServerArgs;
use super::parse_bool;
use crate::encoding::MessageEncoders;
use crate::produce::{self, Codec, InputLine};

/// The flags of `kafka-console-producer`.
#[derive(Args)]
#[command(mut_arg("bootstrap_server", |flag| flag.alias("broker-list")))]
#[command(mut_arg("command_config", |flag| flag.visible_alias("producer.config")))]
pub struct ProducerArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The topic
    #[arg(long)]
    topic: String,
    /// parse.key=true, or key.separator=TEXT. The default separator is a tab
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// Has no effect, because the script always waits for all replicas in sync
    #[arg(long, visible_alias = "producer-property", value_parser = ["acks=all", "acks=-1"])]
    command_property: Option<String>,
    /// How the batches are compressed
    #[arg(long, value_name = "CODEC", num_args = 0..=1)]
    #[arg(default_value = "none", default_missing_value = "gzip")]
    compression_codec: Codec,
    /// Has no effect, because the script always fails at the first error
    #[arg(long)]
    sync: bool,
}

impl ProducerArgs {
    /// The text between a key and its value, if the lines have keys.
    fn key_separator(&self) -> Result<Option<&str>> {
        let mut has_keys = false;
        let mut separator = "\t";
        for property in &self.reader_property {
            match property.split_once('=') {
                Some(("parse.key", value)) => has_keys = parse_bool("parse.key", value)?,
                Some(("key.separator", value)) if !value.is_empty() => separator = value,
                _ => return Err(Error::invalid(format!("Ringlog does not have {property:?}"))),
            }
        }
        Ok(has_keys.then_some(separator))
    }
}

/// Runs `kafka-console-producer`.
pub fn run(args: &ProducerArgs) -> Result<()> {
    let separator = args.key_separator()?;
    let admin = &mut args.server.admin()?;
    let mut producer = Producer::open(admin, &args.topic, args.compression_codec.into(), true)?;
    let read = |input: &mut dyn BufRead| {
        let Some(line) = produce::read_line(input, false)? else { return Ok(InputLine::End) };
        produce::split_line(line, separator)
    };
    let plain = MessageEncoders::default();
    produce::write(admin, &mut producer, &plain, text::reader(io::stdin()), read, |_| {})
}
