//! The TLS of one listener, and the replacement of its certificates while the node runs.
//!
//! Invariants:
//! - New stores are used only if all of them are good. Otherwise the old ones stay.
//! - A dynamic setting comes from a request, so it may name a file only in a folder that the node's
//!   own configuration has chosen.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::Principal;
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_shard::tls::{Certificate, ClientTls, ServerTls, SettingError, TlsMaterial};
use ringlog_shard::{ConnId, Reactor};
use ringlog_wire::security::SecurityProtocol;

use super::mapping::PrincipalMappingRules;
use crate::error::{InvalidValue, invalid};

pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(super) const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
pub(super) const NEW_SUBJECT: &str = "ssl.allow.dn.changes";
pub(super) const NEW_HOSTS: &str = "ssl.allow.san.changes";

/// How the names of the settings end that name a store's file.
pub(super) const LOCATION: &str = "store.location";

type Values = BTreeMap<String, String>;

/// The folder that has the file at `path`.
pub(super) fn folder_of(path: &str) -> Option<PathBuf> {
    let path = Some(path.trim()).filter(|path| !path.is_empty())?;
    Some(crate::absolute(Path::new(path)).parent()?.into())
}

/// Finds the values of one listener's settings.
pub(super) struct ListenerSettings {
    name: String,
    prefix: String,
    has_sasl: bool,
    statics: Values,
    /// The folders whose files dynamic settings may name.
    dirs: Vec<PathBuf>,
}

impl ListenerSettings {
    pub fn new(
        name: &str,
        protocol: SecurityProtocol,
        statics: Values,
        dirs: Vec<PathBuf>,
    ) -> ListenerSettings {
        let prefix = format!("listener.name.{}.", name.to_lowercase());
        ListenerSettings { name: name.into(), prefix, has_sasl: protocol.has_sasl(), statics, dirs }
    }

    /// Checks the files that the settings name, without touching them.
    fn check_locations(&self, dynamic: &Values) -> Result<(), InvalidValue> {
        for name in ["ssl.keystore.location", "ssl.truststore.location"] {
            let folder = self.get(dynamic, name).and_then(|path| folder_of(&path));
            if folder.is_some_and(|folder| !self.dirs.contains(&folder)) {
                return Err(invalid!(
                    "{name} must lie beside a store of the node's own configuration, or in a \
                     folder of its --tls-dirs"
                ));
            }
        }
        Ok(())
    }

    /// A name with the listener's prefix wins over one without, and then a dynamic value wins over
    /// a static one. With SASL, only the prefixed `ssl.client.auth` counts (KIP-684).
    fn get(&self, dynamic: &Values, name: &str) -> Option<String> {
        let find = |name: &str| dynamic.get(name).or(self.statics.get(name));
        let general = find(name).filter(|_| !self.has_sasl || name != CLIENT_AUTH);
        find(&format!("{}{name}", self.prefix)).or(general).map(|value| value.trim().to_string())
    }

    fn allows(&self, name: &str) -> bool {
        self.get(&Values::new(), name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// What a node does with a listener.
#[derive(Clone, Copy)]
pub(super) struct ListenerUse {
    /// The node has this listener.
    pub accepts: bool,
    /// The node connects to this listener of other nodes.
    pub connects: bool,
}

/// The stores that a listener uses now.
#[derive(Clone)]
pub struct ActiveKeyStores {
    /// What they contain.
    pub material: Arc<TlsMaterial>,
    /// Why newer stores were refused, if they were.
    pub refusal: Option<StoresRefusal>,
    /// The fingerprint of the settings and files that were last tried.
    fingerprint: u64,
    dynamic: Arc<Values>,
}

/// Why a listener's new stores cannot replace its present ones.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoresRefusal {
    /// A setting, or the file that it names, cannot be used.
    #[error(transparent)]
    Unusable(#[from] SettingError),
    /// The stores are sound, but the change would lock clients or nodes out.
    #[error(transparent)]
    Incompatible(#[from] InvalidValue),
}

impl StoresRefusal {
    /// The message for readers who have not logged in.
    pub fn without_path(&self) -> String {
        match self {
            StoresRefusal::Unusable(error) => {
                format!("{}: {}", error.setting, error.why_without_path)
            }
            StoresRefusal::Incompatible(why) => why.to_string(),
        }
    }
}

/// The TLS of one listener.
pub struct ListenerTls {
    /// The listener's name, in capitals.
    pub name: String,
    /// Present if this node has the listener.
    pub server: Option<ServerTls>,
    /// Present if this node connects to this listener of other nodes.
    pub client: Option<ClientTls>,
    rules: PrincipalMappingRules,
    settings: ListenerSettings,
    /// No file is read while this is locked, so shards may lock it.
    state: Mutex<ActiveKeyStores>,
}

/// The subject of a peer's certificate gives no principal, so the peer is refused.
#[derive(Debug, thiserror::Error)]
#[error("no rule of {MAPPING_RULES} matches the subject {0:?}")]
pub struct UnmappedSubject(String);

/// Stores that have been read, and are not in use yet.
struct LoadedKeyStores {
    material: TlsMaterial,
    server: Option<ServerTls>,
    client: Option<ClientTls>,
}

impl LoadedKeyStores {
    fn new(
        settings: &ListenerSettings,
        dynamic: &Values,
        used: ListenerUse,
    ) -> Result<LoadedKeyStores, SettingError> {
        let material = TlsMaterial::load(&|name| settings.get(dynamic, name))?;
        let server = used.accepts.then(|| ServerTls::new(&material)).transpose()?;
        let client = used.connects.then(|| ClientTls::new(&material)).transpose()?;
        Ok(LoadedKeyStores { material, server, client })
    }
}

impl ListenerTls {
    pub(super) fn load(
        settings: ListenerSettings,
        used: ListenerUse,
    ) -> Result<ListenerTls, SettingError> {
        let dynamic = Arc::<Values>::default();
        let rules = PrincipalMappingRules::parse(
            &settings.get(&dynamic, MAPPING_RULES).unwrap_or_default(),
        )
        .map_err(|why| SettingError::new(MAPPING_RULES, why.to_string()))?;
        let fingerprint = TlsMaterial::fingerprint(&|name| settings.get(&dynamic, name));
        let LoadedKeyStores { material, server, client } =
            LoadedKeyStores::new(&settings, &dynamic, used)?;
        let state =
            ActiveKeyStores { material: Arc::new(material), refusal: None, fingerprint, dynamic };
        let name = settings.name.clone();
        Ok(ListenerTls { name, server, client, rules, settings, state: Mutex::new(state) })
    }

    /// Begins the handshake of a connection that this node's listener has just accepted.
    pub fn accept<M: Send + 'static>(&self, core: &mut Reactor<M>, conn: ConnId) {
        core.accept_tls(conn, self.server.as_ref().expect("the node has this listener"));
    }

    /// The principal of a client whose certificate has this `subject`. `None` means that the
    /// certificate names nobody: there is none, or the listener has SASL.
    ///
    /// # Errors
    /// No mapping rule matches the subject, so the connection must be closed.
    pub fn principal(&self, subject: Option<&str>) -> Result<Option<Principal>, UnmappedSubject> {
        let Some(subject) = subject.filter(|_| !self.settings.has_sasl) else { return Ok(None) };
        match self.rules.apply(subject) {
            Some(name) => Ok(Some(Principal::user(name))),
            None => Err(UnmappedSubject(subject.into())),
        }
    }

    /// The stores in use.
    pub fn state(&self) -> ActiveKeyStores {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, ActiveKeyStores> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the settings that `image` has for this node. This reads no file, and the settings
    /// take effect at the next [`ListenerTls::refresh`].
    pub fn reconfigure(&self, image: &MetadataImage, node_id: i32) {
        let dynamic = image.configs_of(RESOURCE_BROKER, &node_id.to_string());
        self.lock().dynamic = dynamic.cloned().unwrap_or_default();
    }

    pub(super) fn validate(&self, dynamic: &Values) -> Result<(), InvalidValue> {
        self.load_successor(dynamic).map(drop).map_err(|why| {
            invalid!("The listener {} cannot use these TLS settings: {why}.", self.name)
        })
    }

    /// Replaces the stores if their files or settings have changed since the last call, and logs
    /// the outcome. This blocks, and only one thread at a time may call it.
    pub fn refresh(&self) {
        let ActiveKeyStores { dynamic, fingerprint: last, .. } = self.state();
        // The fingerprint comes first, so that a file which changes meanwhile is read again.
        let may_read = self.settings.check_locations(&dynamic).is_ok();
        let fingerprint = TlsMaterial::fingerprint(&|name| {
            self.settings.get(&dynamic, name).filter(|_| may_read || !name.ends_with(LOCATION))
        });
        if fingerprint == last {
            return;
        }
        let listener = &self.name;
        let loaded = self.load_successor(&dynamic);
        match &loaded {
            Ok(LoadedKeyStores { material, .. }) => {
                let serial = material.chain.first().map(|own| &own.serial);
                tracing::info!(listener, serial, "new connections use the new TLS stores");
            }
            Err(why) => {
                tracing::error!(listener, why = why.to_string(), "the new TLS stores are refused")
            }
        }
        let mut state = self.lock();
        state.fingerprint = fingerprint;
        state.refusal = loaded.as_ref().err().cloned();
        if let Ok(LoadedKeyStores { material, server, client }) = loaded {
            for (old, new) in self.server.iter().zip(&server) {
                old.replace(new);
            }
            for (old, new) in self.client.iter().zip(&client) {
                old.replace(new);
            }
            state.material = Arc::new(material);
        }
    }

    /// Reads stores, and checks that they can follow the present ones.
    fn load_successor(&self, dynamic: &Values) -> Result<LoadedKeyStores, StoresRefusal> {
        self.settings.check_locations(dynamic)?;
        let used = ListenerUse { accepts: self.server.is_some(), connects: self.client.is_some() };
        let loaded = LoadedKeyStores::new(&self.settings, dynamic, used)?;
        self.check_change(&loaded.material)?;
        Ok(loaded)
    }

    /// Checks that those who trust the present stores will trust the `new` ones.
    fn check_change(&self, new: &TlsMaterial) -> Result<(), InvalidValue> {
        let old = self.state().material;
        match (old.chain.first(), new.chain.first()) {
            (Some(_), None) => return Err(invalid!("the key store cannot be removed")),
            (Some(old), Some(new)) if old != new => self.check_successor(old, new)?,
            _ => {}
        }
        if !old.trusted.is_empty() && new.trusted.is_empty() {
            return Err(invalid!("the trust store cannot be removed"));
        }
        if self.client.is_some() && old.trusts_itself() && !new.trusts_itself() {
            return Err(invalid!(
                "the trust store does not accept the key store's certificate, so the nodes would \
                 refuse each other. Add a new authority to the trust stores of all nodes before \
                 you use it"
            ));
        }
        Ok(())
    }

    /// As in Kafka, a new certificate must keep the principal and the host names of the old one.
    fn check_successor(&self, old: &Certificate, new: &Certificate) -> Result<(), InvalidValue> {
        if new.has_expired() {
            return Err(invalid!("the new certificate has expired"));
        }
        if new.subject != old.subject && !self.settings.allows(NEW_SUBJECT) {
            return Err(invalid!(
                "the subject would change from {:?} to {:?}. That needs a restart, or \
                 {NEW_SUBJECT}=true",
                old.subject,
                new.subject
            ));
        }
        match old.hosts.iter().find(|host| !new.hosts.contains(host)) {
            Some(host) if !self.settings.allows(NEW_HOSTS) => Err(invalid!(
                "the new certificate lacks the name {host:?}. That needs a restart, or \
                 {NEW_HOSTS}=true"
            )),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for ListenerTls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ListenerTls({})", self.name)
    }
}
