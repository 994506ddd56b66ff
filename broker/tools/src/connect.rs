//! The options with which the commands reach a cluster.

use std::time::Duration;

use clap::Args;
use ringlog_client::{Admin, Bootstrap, Result, Security};

/// The options with which a command reaches a cluster.
#[derive(Args, Clone, Debug)]
pub struct ConnectArgs {
    /// The address of a broker, or several separated by commas. The command uses the first one that
    /// answers
    #[arg(
        long,
        visible_alias = "bootstrap",
        env = "RINGLOG_BOOTSTRAP_SERVER",
        default_value = "127.0.0.1:9092",
        global = true
    )]
    bootstrap_server: String,
    /// How long to wait for a broker, a leader or a coordinator
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 30,
        value_parser = clap::value_parser!(u32).range(1..),
        global = true
    )]
    timeout: u32,
    #[command(flatten)]
    security: SecurityArgs,
}

impl ConnectArgs {
    /// The brokers that these options name.
    ///
    /// # Errors
    /// As for [`SecurityArgs::bootstrap`].
    pub fn bootstrap(&self) -> Result<Bootstrap> {
        let timeout = Duration::from_secs(self.timeout.into());
        Ok(self.security.bootstrap(&self.bootstrap_server)?.with_timeout(timeout))
    }

    /// Connects to the cluster that these options name.
    ///
    /// # Errors
    /// As for [`SecurityArgs::bootstrap`] and [`Admin::connect`].
    pub fn admin(&self) -> Result<Admin> {
        Admin::connect(&self.bootstrap()?)
    }
}

/// The option with which a command passes a secured listener.
#[derive(Args, Clone, Debug)]
pub struct SecurityArgs {
    /// A Kafka client's properties file with the settings for TLS and SASL
    #[arg(long, env = "RINGLOG_COMMAND_CONFIG", value_name = "FILE", global = true)]
    command_config: Option<String>,
}

impl SecurityArgs {
    /// Reads the properties file, if there is one, and warns of its settings that have no effect.
    ///
    /// # Errors
    /// The file or a store that it names cannot be used.
    pub fn bootstrap(&self, addresses: &str) -> Result<Bootstrap> {
        let plain = Bootstrap::new(addresses);
        let Some(path) = &self.command_config else { return Ok(plain) };
        let warn = |warning| eprintln!("ringlog: {path}: {warning}");
        let Security { tls, credentials } =
            Security::read(path, warn).map_err(|error| error.about(path))?;
        Ok(plain.with_tls(tls).with_credentials(credentials))
    }
}
