//! The options with which the commands reach a cluster.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use clap::Args;
use ringlog_client::{Admin, BootstrapServers, BrokerClient, Gaps, Result, SecurityConfig};

use crate::output::warn;
use crate::time;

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
    /// How long to wait for a broker, a leader or a coordinator, such as 10s or 2m
    #[arg(long, value_name = "DURATION", default_value = "30s", global = true)]
    #[arg(value_parser = timeout_seconds)]
    timeout: u32,
    #[command(flatten)]
    security: SecurityArgs,
}

fn timeout_seconds(text: &str) -> anyhow::Result<u32> {
    let seconds = time::parse_seconds(text)?;
    anyhow::ensure!(seconds > 0, "expected at least 1 second");
    Ok(seconds)
}

impl ConnectArgs {
    /// The brokers that these options name.
    ///
    /// # Errors
    /// As for [`SecurityArgs::bootstrap`].
    pub fn bootstrap(&self) -> Result<BootstrapServers> {
        let timeout = Duration::from_secs(self.timeout.into());
        Ok(self.security.bootstrap(&self.bootstrap_server)?.with_timeout(timeout))
    }

    /// Connects to the cluster that these options name.
    ///
    /// # Errors
    /// As for [`SecurityArgs::bootstrap`] and [`Admin::connect`].
    pub fn admin(&self) -> Result<CommandAdmin> {
        Admin::connect(&self.bootstrap()?).map(CommandAdmin)
    }

    /// Connects, and reads a list that any broker has in its metadata. The gaps say whether that
    /// may be out of date.
    ///
    /// # Errors
    /// As for [`ConnectArgs::admin`], or `read` fails.
    pub fn read_list<T>(
        &self,
        read: impl FnMut(&mut BrokerClient) -> Result<T>,
    ) -> Result<(T, Gaps)> {
        let mut admin = self.admin()?;
        admin.note_staleness();
        Ok((admin.with_any(read)?, admin.gaps.clone()))
    }
}

/// A command's handle of a cluster. When the command is done with it, it says on standard error
/// what its answers have lacked.
pub struct CommandAdmin(Admin);

impl Deref for CommandAdmin {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.0
    }
}

impl DerefMut for CommandAdmin {
    fn deref_mut(&mut self) -> &mut Admin {
        &mut self.0
    }
}

impl Drop for CommandAdmin {
    fn drop(&mut self) {
        self.gaps.texts().for_each(warn);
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
    pub fn bootstrap(&self, addresses: &str) -> Result<BootstrapServers> {
        bootstrap(addresses, self.command_config.as_deref())
    }
}

/// The brokers at `addresses`, with the security that the file `command_config` describes.
pub(crate) fn bootstrap(addresses: &str, command_config: Option<&str>) -> Result<BootstrapServers> {
    let addresses: Vec<String> = addresses.split(',').map(host_and_port).collect();
    let plain = BootstrapServers::new(&addresses.join(","));
    let Some(path) = command_config else { return Ok(plain) };
    let warn = |warning| eprintln!("ringlog: {path}: {warning}");
    let SecurityConfig { tls, credentials } =
        SecurityConfig::read(path, warn).map_err(|error| error.about(path))?;
    Ok(plain.with_tls(tls).with_credentials(credentials))
}

/// As in Kafka's clients, an address may begin with a listener's name, and may lack its host.
fn host_and_port(address: &str) -> String {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest).trim();
    match address.rsplit_once(':') {
        Some(("", port)) => format!("localhost:{port}"),
        _ => address.into(),
    }
}
