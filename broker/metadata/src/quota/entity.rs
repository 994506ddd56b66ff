//! The kinds of quota, and the entities for which they can be set (KIP-546).

use std::net::IpAddr;

use crate::InvalidSetting;

/// The entity type of a principal's name.
pub const USER: &str = "user";
/// The entity type of the name that a client gives itself.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of a client's address.
pub const IP: &str = "ip";

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaType {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch responses per second.
    Fetch,
    /// The time spent on requests, in percent of one thread (KIP-124).
    Request,
    /// Partitions that are created or deleted per second (KIP-599).
    Mutations,
    /// New connections per second (KIP-612).
    Connections,
}

impl QuotaType {
    /// All kinds, in the order of their declaration.
    pub const ALL: [QuotaType; 5] = [
        QuotaType::Produce,
        QuotaType::Fetch,
        QuotaType::Request,
        QuotaType::Mutations,
        QuotaType::Connections,
    ];

    /// Kafka's name for the quota.
    pub fn name(self) -> &'static str {
        match self {
            QuotaType::Produce => "producer_byte_rate",
            QuotaType::Fetch => "consumer_byte_rate",
            QuotaType::Request => "request_percentage",
            QuotaType::Mutations => "controller_mutation_rate",
            QuotaType::Connections => "connection_creation_rate",
        }
    }

    /// Checks that `entity` may have the quota `name` with this value.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check(entity: &QuotaEntity, name: &str, value: f64) -> Result<(), InvalidSetting> {
        let is_for_address = entity.name_of(IP).is_some();
        let suits = |quota: &QuotaType| (*quota == QuotaType::Connections) == is_for_address;
        let quotas = QuotaType::ALL.into_iter().filter(suits);
        let Some(quota) = quotas.clone().find(|quota| quota.name() == name) else {
            let names = quotas.map(QuotaType::name).collect::<Vec<_>>().join(", ");
            return Err(InvalidSetting(format!(
                "Invalid configuration key {name}. This entity takes {names}."
            )));
        };
        if value.is_nan() || value <= 0.0 {
            return Err(InvalidSetting(format!("The quota {name} must be greater than 0.")));
        }
        let largest = match quota {
            QuotaType::Request | QuotaType::Mutations => return Ok(()),
            QuotaType::Produce | QuotaType::Fetch => i64::MAX,
            QuotaType::Connections => i32::MAX.into(),
        };
        if value > largest as f64 {
            return Err(InvalidSetting(format!("The quota {name} must be at most {largest}.")));
        }
        // Kafka tolerates this much rounding.
        if value.fract() > 1e-6 {
            return Err(InvalidSetting(format!("The quota {name} must be a whole number.")));
        }
        Ok(())
    }
}

/// The clients for which a quota is set, as pairs of entity type and name that are sorted by type.
/// The name `None` stands for the default of its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity(Vec<(String, Option<String>)>);

/// As in `client-id=<default>,user=alice`.
impl std::fmt::Display for QuotaEntity {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, (kind, name)) in self.parts().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(out, "{separator}{kind}={}", name.unwrap_or("<default>"))?;
        }
        Ok(())
    }
}

impl QuotaEntity {
    /// The entity with these pairs of type and name, in any order. It may be invalid.
    pub fn new<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> QuotaEntity {
        let parts = parts.into_iter().map(|(kind, name)| (kind.into(), name.map(String::from)));
        let mut parts: Vec<_> = parts.collect();
        parts.sort();
        QuotaEntity(parts)
    }

    /// The pairs of type and name.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(kind, name)| (kind.as_str(), name.as_deref()))
    }

    /// The name for the type `kind`. `Some(None)` is the default, and `None` means that the entity
    /// lacks this type.
    pub fn name_of(&self, kind: &str) -> Option<Option<&str>> {
        self.parts().find(|part| part.0 == kind).map(|part| part.1)
    }

    /// The address that the entity names, if it names one.
    pub fn address(&self) -> Option<IpAddr> {
        let text = self.name_of(IP)??;
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        bare.parse::<IpAddr>().ok().map(|address| address.to_canonical())
    }

    /// The name of an `ip` entity that is no address. Kafka resolves such a name, and Ringlog does
    /// not.
    pub fn host_name(&self) -> Option<&str> {
        self.name_of(IP)?.filter(|_| self.address().is_none())
    }

    /// Checks that the entity is a user, a client id, both of these, or an address.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        let kinds: Vec<&str> = self.parts().map(|part| part.0).collect();
        if !matches!(kinds[..], [USER | CLIENT_ID | IP] | [CLIENT_ID, USER]) {
            return Err(InvalidSetting(
                "A quota is set for a user, a client-id, both of these, or an ip.".into(),
            ));
        }
        match self.parts().find(|part| part.1 == Some("")) {
            Some((kind, _)) => Err(InvalidSetting(format!("The name of the {kind} is empty."))),
            None => Ok(()),
        }
    }
}
