//! How the scripts reach a cluster that may still be starting.

use std::time::Duration;

use clap::Args;
use ringlog_client::{Admin, BootstrapServers, Error, ErrorKind, Result, SecurityConfig, now};
use ringlog_wire::security::ClientProperties;

use crate::connect;
use crate::output::warn;

/// How long Kafka's scripts wait for a broker: the admin client's `default.api.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts to connect.
const POLL: Duration = Duration::from_millis(250);

/// The flags that name a cluster.
#[derive(Args)]
pub struct ServerArgs {
    /// The address of a broker, or several separated by commas
    #[arg(long, short, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A Kafka client's properties file with the settings for TLS and SASL
    #[arg(long, short, value_name = "FILE")]
    command_config: Option<String>,
}

impl ServerArgs {
    /// The brokers that the flags name.
    pub fn bootstrap(&self) -> Result<BootstrapServers> {
        connect::bootstrap(&self.bootstrap_server, self.command_config.as_deref())
    }

    /// Connects as soon as a broker runs.
    ///
    /// # Errors
    /// The connection settings are invalid, the login is refused, or no broker runs in time.
    pub fn admin(&self) -> Result<Admin> {
        wait_for_brokers(&self.bootstrap()?, 1, TIMEOUT)
    }

    /// The client's settings: those of the file, and over them the `KEY=VALUE` of `overrides`.
    ///
    /// # Errors
    /// The file cannot be read, or a setting is invalid.
    #[allow(clippy::disallowed_methods, reason = "a client runs no shard")]
    pub fn properties(&self, overrides: &[String]) -> Result<ClientProperties> {
        let mut bytes = Vec::new();
        if let Some(path) = &self.command_config {
            let file = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
            bytes = ringlog_wire::text::unmarked(&file);
        }
        // The empty line ends a last line that has a backslash.
        bytes.extend(b"\n\n");
        for setting in overrides {
            let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
            // With escapes, each character of the value stands for itself.
            let value: String = value.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            bytes.extend(format!("{name}={value}\n").bytes());
        }
        let parsed = ClientProperties::parse(&bytes, |path| std::fs::read(path));
        parsed.map_err(|error| Error::invalid(error.to_string()))
    }

    /// Like [`ServerArgs::admin`], with these settings and a default for `client.id`.
    ///
    /// # Errors
    /// As for [`ServerArgs::admin`].
    pub fn admin_with(&self, mut properties: ClientProperties, client_id: &str) -> Result<Admin> {
        let client_id = properties.take("client.id").unwrap_or(client_id.into());
        let SecurityConfig { tls, credentials } =
            SecurityConfig::of(properties, |warning| warn(&warning))?;
        let plain = connect::bootstrap(&self.bootstrap_server, None)?.with_client_id(&client_id);
        wait_for_brokers(&plain.with_tls(tls).with_credentials(credentials), 1, TIMEOUT)
    }
}

/// Connects as soon as `count` brokers run. A refused login ends the wait.
///
/// # Errors
/// The login is refused, or too few brokers are running when the time is up.
pub fn wait_for_brokers(
    bootstrap: &BootstrapServers,
    count: usize,
    timeout: Duration,
) -> Result<Admin> {
    let deadline = now() + timeout;
    let bootstrap = bootstrap.clone().with_timeout(timeout);
    let attempt = || {
        let mut admin = Admin::connect(&bootstrap)?;
        let running = admin.running_brokers()?.len();
        if running < count {
            let why = format!("only {running} of {count} brokers are running");
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
        Ok(admin)
    };
    let mut has_warned = false;
    loop {
        match attempt() {
            Err(error) if error.is_transient() && now() < deadline => {
                if !has_warned {
                    warn(&format!("waiting for up to {} s: {error}", timeout.as_secs()));
                    has_warned = true;
                }
                std::thread::sleep(POLL);
            }
            done => return done,
        }
    }
}
