//! Gathers what the operator has given: a file, the environment and the command line.
//!
//! Ringlog's own options end up in one [`Flags`], and Kafka's broker settings in one list. Both
//! remember where each value came from. Nothing is checked here beyond the syntax.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use ringlog_metadata::broker_config;
use ringlog_wire::sasl::Secret;
use ringlog_wire::{Address, properties, text};

use crate::flags::Flags;
use crate::mounted::PropertiesFile;
use crate::origin::{
    ConfigDialect, ConfigOrigin, ConfigOrigins, ConfigReport, GivenSetting, GivenValue,
    SourcePriority,
};
use crate::{environment, file, mounted};

/// What the machine offers to a listener that names no host, as in `:9092`, or that is not given.
#[derive(Clone, Debug)]
pub struct HostNetwork {
    /// The name that such a listener advertises.
    pub host_name: String,
    /// Whether such a listener can accept IPv6 connections beside IPv4 connections.
    pub has_ipv6: bool,
    /// The address of a host name or of an IP address in text, if it has one. This may block.
    pub look_up: fn(&str) -> Option<IpAddr>,
    /// The address from which this machine sends to another, if it has a route there.
    pub source_address: fn(IpAddr) -> Option<IpAddr>,
}

/// The address of a host and a port. Of a name's addresses the first IPv4 address is taken, as by
/// Kafka.
pub(crate) fn look_up(address: impl ToSocketAddrs) -> io::Result<SocketAddr> {
    let addresses = address.to_socket_addrs()?;
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| io::Error::other("it has no address"))
}

impl HostNetwork {
    /// The network of the machine on which this process runs.
    pub fn of_machine(host_name: String, has_ipv6: bool) -> HostNetwork {
        HostNetwork {
            host_name,
            has_ipv6,
            look_up: |host| Some(look_up((host, 0)).ok()?.ip()),
            source_address: ringlog_shard::net::source_address,
        }
    }

    /// Whether there are addresses, and each is known to belong to another machine.
    pub(crate) fn are_all_elsewhere(&self, addresses: &[Address]) -> bool {
        // A machine sends to each of its own addresses from that same address.
        let is_elsewhere = |ip: IpAddr| {
            !ip.is_loopback() && (self.source_address)(ip).is_some_and(|source| source != ip)
        };
        let mut found = addresses.iter().map(|address| (self.look_up)(&address.host));
        !addresses.is_empty() && found.all(|ip| ip.is_some_and(is_elsewhere))
    }

    /// Whether a host is known to lead to a loopback address on this machine.
    pub(crate) fn is_loopback(&self, host: &str) -> bool {
        Address::is_loopback_host(host) || (self.look_up)(host).is_some_and(|ip| ip.is_loopback())
    }
}

/// A machine without a name service, and without routes to others.
impl Default for HostNetwork {
    fn default() -> HostNetwork {
        HostNetwork {
            host_name: "localhost".into(),
            has_ipv6: false,
            look_up: |host| if host == "localhost" { "127.0.0.1" } else { host }.parse().ok(),
            source_address: |to| to.is_loopback().then_some(to),
        }
    }
}

/// The full name of the machine `host_name` according to `hosts`, the text of `/etc/hosts`. In a
/// Kubernetes pod, only the full name can be resolved by other pods.
pub fn canonical_host_name<'a>(host_name: &'a str, hosts: &'a str) -> &'a str {
    let names = |line: &'a str| line.split('#').next().unwrap_or("").split_whitespace().skip(1);
    let line = hosts.lines().find(|line| names(line).any(|name| name == host_name));
    line.and_then(|line| names(line).next()).unwrap_or(host_name)
}

/// The sources of a configuration. Add them from the weakest to the strongest: the file, the
/// environment, the flags.
#[derive(Default)]
pub struct ConfigInputs {
    /// The strongest value of each option.
    pub(crate) flags: Flags,
    pub(crate) origins: ConfigOrigins,
    /// All settings, the overridden ones too. Of several with one name, the last counts.
    pub(crate) settings: Vec<GivenSetting>,
    /// The process's environment, for `${env:NAME}`.
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) network: HostNetwork,
    pub(crate) properties_file: Option<PropertiesFile>,
    /// Whether Kafka would take all its settings from that file, and none from the variables.
    pub(crate) is_file_complete: bool,
    /// The directory below which the files of Kafka's container images may be mounted.
    image_root: Option<PathBuf>,
    /// The path of Kafka's static JAAS file, and what has named it.
    pub(crate) jaas_file: Option<(String, &'static str)>,
    /// The password for `--add-user`, from the environment.
    pub(crate) first_password: Secret,
    /// The errors of syntax.
    pub(crate) report: ConfigReport,
}

impl ConfigInputs {
    /// No sources yet, on a machine with this network.
    pub fn new(network: HostNetwork) -> ConfigInputs {
        ConfigInputs { network, ..ConfigInputs::default() }
    }

    /// The options that were given so far.
    pub fn flags(&self) -> &Flags {
        &self.flags
    }

    /// The places where those options were given.
    pub fn origins(&self) -> &ConfigOrigins {
        &self.origins
    }

    /// Lets [`ConfigInputs::add_environment`] also add the files that Kafka's container images
    /// read, at their places below `root`.
    pub fn set_image_root(&mut self, root: PathBuf) {
        self.image_root = Some(root);
    }

    /// Adds the file at `path`: Ringlog's TOML or Kafka's `server.properties`. If the extension
    /// does not tell which it is, a file is TOML if it has a table or one of Ringlog's options.
    pub fn add_file(&mut self, path: &str, bytes: &[u8]) {
        let entries = properties::parse(bytes);
        let mut keys = entries.iter().filter_map(|(_, pair)| Some(&pair.as_ref().ok()?.0));
        let looks_like_toml = keys.any(|key| is_ringlogs(key));
        if path.ends_with(".toml") || looks_like_toml && !path.ends_with(".properties") {
            self.add_toml(path, bytes);
        } else {
            self.add_properties(path, bytes, SourcePriority::File);
        }
    }

    /// Notes that the file was given to `kafka-server-start`, which reads no other settings.
    pub fn set_file_complete(&mut self) {
        self.is_file_complete = true;
    }

    pub(crate) fn add_properties(&mut self, path: &str, bytes: &[u8], level: SourcePriority) {
        self.properties_file = Some(PropertiesFile { path: path.into(), bytes: bytes.into() });
        // Each name in such a file would be unknown, which is only a warning.
        if text::unmarked(bytes).contains(&0) {
            let why = "the file has zero bytes, as text in UTF-16 does. Save it as UTF-8";
            return self.report.problem(path, why);
        }
        for (line, pair) in properties::parse(bytes) {
            let location = format!("{path}:{line}");
            let Some((name, value)) = self.report.check(&location, pair) else { continue };
            let origin = ConfigOrigin::new(format!("{location}: {}", name.escape_debug()), level);
            if is_ringlogs(&name) {
                let why = "this belongs in Ringlog's TOML file. Beside a properties file, give \
                           Ringlog's own options as flags or as RINGLOG_* variables";
                self.report.problem(origin, why);
            } else {
                self.settings.push(GivenSetting::new(&name, &value, origin, ConfigDialect::Kafka));
            }
        }
    }

    fn add_toml(&mut self, path: &str, bytes: &[u8]) {
        let text = text::read(bytes).map_err(|error| format!("TOML must be UTF-8: {error}"));
        if let Some(text) = self.report.check(path, text) {
            let file = file::parse(path, &text, &mut self.report);
            self.flags = file.flags;
            self.origins = file.origins;
            self.settings.extend(file.settings);
        }
    }

    /// Adds the `KAFKA_*` variables among `variables`. The `RINGLOG_*` variables come with the
    /// flags.
    pub fn add_environment(&mut self, variables: impl IntoIterator<Item = (OsString, OsString)>) {
        let variables = variables.into_iter();
        let variables: BTreeMap<_, _> =
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
        for (variable, value) in &variables {
            if let Some(text) = value.to_str() {
                self.variables.insert(variable.clone(), text.into());
            } else if environment::setting_name(variable, &value.to_string_lossy()).is_some() {
                self.report.problem(variable, "the value is not UTF-8");
            }
        }
        if let Some(password) = self.variables.get(environment::PASSWORD_VARIABLE) {
            self.first_password = password.as_str().into();
        }
        self.jaas_file = environment::jaas_file(&self.variables);
        if let Some(root) = self.image_root.clone() {
            mounted::add(self, &root);
        }
        self.settings.extend(environment::settings(&self.variables, &mut self.report));
        // Other software uses the name CLUSTER_ID too, so it counts only beside Kafka's settings.
        if !self.has_kafka_configuration() {
            return;
        }
        for variable in environment::CLUSTER_ID_VARIABLES {
            if let Some(id) = variables.get(variable).filter(|id| !id.is_empty()) {
                self.flags.cluster_id = Some(id.to_string_lossy().trim().to_string());
                self.origins.set(
                    "--cluster-id",
                    ConfigOrigin::new(variable, SourcePriority::KafkaVariable),
                );
            }
        }
    }

    /// Notes that the flags will have the option `--long` from the command line, or from this
    /// `RINGLOG_*` variable.
    pub fn note_option(&mut self, long: &str, variable: Option<&str>) {
        let flag = format!("--{long}");
        let origin = match variable {
            Some(variable) => ConfigOrigin::new(variable, SourcePriority::RinglogVariable),
            None => ConfigOrigin::new(&flag, SourcePriority::CommandLine),
        };
        self.origins.set(&flag, origin);
    }

    /// Adds flags, which override all that was added before.
    pub fn add_flags(&mut self, flags: Flags) {
        for line in &flags.set {
            let Some((name, value)) = line.split_once('=') else {
                self.report.problem("--set", file::lacks_equals_sign(line));
                continue;
            };
            let origin =
                ConfigOrigin::new(format!("--set {}", name.trim()), SourcePriority::CommandLine);
            self.settings.push(GivenSetting::new(name, value, origin, ConfigDialect::Ringlog));
        }
        self.flags = flags.or(std::mem::take(&mut self.flags));
    }

    /// Whether there is a properties file, or a `KAFKA_*` variable that is a broker setting.
    pub(crate) fn has_kafka_configuration(&self) -> bool {
        let is_kafkas = |setting: &GivenSetting| {
            setting.written_for == ConfigDialect::Kafka && broker_config::is_known(&setting.name)
        };
        self.properties_file.is_some() || self.settings.iter().any(is_kafkas)
    }

    /// The settings that no later one overrides, in the order in which they were given.
    pub(crate) fn effective_settings(&self) -> impl Iterator<Item = &GivenSetting> {
        self.settings.iter().enumerate().filter_map(|(at, setting)| {
            self.settings[at + 1..].iter().all(|it| it.name != setting.name).then_some(setting)
        })
    }

    /// The effective value of a setting. An empty value is the same as none.
    pub(crate) fn setting(&self, name: &str) -> Option<GivenValue> {
        let last = self.settings.iter().rfind(|setting| setting.name == name)?;
        (!last.given.value.is_empty()).then(|| last.given.clone())
    }

    /// The value of a setting for one listener: `listener.name.LISTENER.NAME`, or else `NAME`.
    pub(crate) fn setting_of_listener(&self, listener: &str, name: &str) -> Option<GivenValue> {
        let own = format!("listener.name.{}.{name}", listener.to_lowercase());
        self.setting(&own).or_else(|| self.setting(name))
    }

    /// The absolute paths that the option `flag` lists.
    pub(crate) fn paths(
        &self,
        flag: &str,
        value: Option<&String>,
        report: &mut ConfigReport,
    ) -> Vec<PathBuf> {
        let Some(given) = self.option(flag, value) else { return Vec::new() };
        let paths = Vec::from_iter(given.items().map(PathBuf::from));
        if let Some(path) = paths.iter().find(|path| path.is_relative()) {
            report.problem(&given.origin, format!("expected an absolute path, found {path:?}"));
        }
        paths
    }

    /// The `value` of the option `flag` with its origin.
    pub(crate) fn option(&self, flag: &str, value: Option<impl ToString>) -> Option<GivenValue> {
        Some(GivenValue { value: value?.to_string(), origin: self.origins.of(flag) })
    }
}

/// Whether a key in a file shows that the file is Ringlog's TOML.
fn is_ringlogs(key: &str) -> bool {
    key.starts_with('[') || Flags::has_option(key)
}

/// Whether one of Ringlog's options wins over the setting of Kafka's that has the same purpose.
/// To have both in one source is a problem.
pub(crate) fn overrides(
    option: &GivenValue,
    setting: Option<&GivenValue>,
    report: &mut ConfigReport,
) -> bool {
    let Some(setting) = setting else { return true };
    if option.origin.level == setting.origin.level {
        let why = format!("this conflicts with {}. Remove one of them", option.origin);
        report.problem(&setting.origin, why);
    }
    option.origin.level >= setting.origin.level
}
