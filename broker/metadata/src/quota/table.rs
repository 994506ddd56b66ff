//! The client quotas in the cluster's metadata, and Kafka's order of precedence among them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringlog_wire::records::{ClientQuotaRecord, EntityData};

use super::buckets::QuotaLimit;
use super::entity::{CLIENT_ID, IP, QuotaEntity, QuotaType, USER};
use crate::map::PersistentMap;

/// The quotas that are set. Entities and names that Ringlog does not know are kept too.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotas {
    /// The values by quota name. An entity without quotas has no entry.
    entities: PersistentMap<QuotaEntity, BTreeMap<String, f64>>,
    /// Each part of an entity apart from its first, with the entity. `entities` is ordered by the
    /// first part.
    later_parts: PersistentMap<(QuotaEntity, QuotaEntity), ()>,
    /// The entities that name an address. One address can be written in several ways.
    addresses: PersistentMap<(IpAddr, QuotaEntity), ()>,
}

impl ClientQuotas {
    /// Whether no quota is set.
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// Each entity with its quotas by name.
    pub fn entities(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<String, f64>)> {
        self.entities.iter()
    }

    /// Like [`ClientQuotas::entities`], for those that have this name for the type `kind`.
    pub fn entities_with(
        &self,
        kind: &str,
        name: Option<&str>,
    ) -> Vec<(&QuotaEntity, &BTreeMap<String, f64>)> {
        let part = QuotaEntity::new([(kind, name)]);
        let from_part = self.entities.range(&part..);
        let first = from_part.take_while(|(entity, _)| entity.parts().next() == Some((kind, name)));
        let later = self.later_parts.range((part.clone(), QuotaEntity::default())..);
        let later = later.map_while(|((found, entity), ())| (*found == part).then_some(entity));
        let later = later.filter_map(|entity| self.entities.get_key_value(entity));
        Vec::from_iter(BTreeMap::from_iter(first.chain(later)))
    }

    /// The value that is set for exactly this entity.
    pub fn value(&self, entity: &QuotaEntity, name: &str) -> Option<f64> {
        self.entities.get(entity)?.get(name).copied()
    }

    /// The record that sets a quota, or removes it if `value` is `None`.
    pub fn record(entity: &QuotaEntity, name: &str, value: Option<f64>) -> ClientQuotaRecord {
        let part = |(kind, name): (&str, Option<&str>)| EntityData {
            entity_type: kind.into(),
            entity_name: name.map(String::from),
        };
        ClientQuotaRecord {
            entity: entity.parts().map(part).collect(),
            key: name.into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        }
    }

    /// The records that rebuild this table.
    pub fn records(&self) -> impl Iterator<Item = ClientQuotaRecord> {
        self.entities().flat_map(|(entity, values)| {
            values.iter().map(move |(name, value)| ClientQuotas::record(entity, name, Some(*value)))
        })
    }

    /// Applies a record of the metadata log.
    pub fn apply(&mut self, record: &ClientQuotaRecord) {
        let parts = record.entity.iter();
        let entity =
            QuotaEntity::new(parts.map(|it| (&*it.entity_type, it.entity_name.as_deref())));
        let mut values = self.entities.get(&entity).cloned().unwrap_or_default();
        if record.remove {
            values.remove(&record.key);
        } else {
            values.insert(record.key.clone(), record.value);
        };
        let address = entity.address().map(|address| (address, entity.clone()));
        for part in entity.parts().skip(1) {
            let key = (QuotaEntity::new([part]), entity.clone());
            if values.is_empty() {
                self.later_parts.remove(&key);
            } else {
                self.later_parts.insert(key, ());
            }
        }
        if values.is_empty() {
            self.entities.remove(&entity);
            if let Some(key) = &address {
                self.addresses.remove(key);
            }
        } else {
            self.entities.insert(entity, values);
            if let Some(key) = address {
                self.addresses.insert(key, ());
            }
        }
    }

    /// The limit of this kind for a client, if it has one. The most specific entity that has such a
    /// quota wins, and the user counts for more than the client id. A default holds for each user
    /// or client id separately.
    pub fn of_client(&self, quota: QuotaType, user: &str, client_id: &str) -> Option<QuotaLimit> {
        let choices = |name| [Some(Some(name)), Some(None), None];
        let pairs = choices(user).into_iter().flat_map(|it| choices(client_id).map(|id| (it, id)));
        pairs.into_iter().find_map(|(by_user, by_id)| {
            let parts = [by_user.map(|it| (USER, it)), by_id.map(|it| (CLIENT_ID, it))];
            let limit = self.limit(quota, QuotaEntity::new(parts.into_iter().flatten()))?;
            let if_default = |by: Option<Option<&str>>, name| (by == Some(None)).then_some(name);
            Some(limit.for_each(if_default(by_user, user), if_default(by_id, client_id)))
        })
    }

    /// The limit on new connections from `address`, if it has one.
    pub fn of_address(&self, address: IpAddr) -> Option<QuotaLimit> {
        let quota = QuotaType::Connections;
        let address = address.to_canonical();
        let from_here =
            self.addresses.range((address, QuotaEntity::default())..).map(|(key, ())| key);
        let mut own = from_here.take_while(|(found, _)| *found == address);
        own.find_map(|(_, entity)| self.limit(quota, entity.clone())).or_else(|| {
            let default = self.limit(quota, QuotaEntity::new([(IP, None)]))?;
            Some(default.for_each(None, Some(&address.to_string())))
        })
    }

    fn limit(&self, quota: QuotaType, entity: QuotaEntity) -> Option<QuotaLimit> {
        let value = self.value(&entity, quota.name()).filter(|value| *value > 0.0)?;
        Some(QuotaLimit::new(quota, entity, value))
    }
}
