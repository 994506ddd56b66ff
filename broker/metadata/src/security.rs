//! SCRAM credentials and delegation tokens. Logins check them, and snapshots keep them.

use ringlog_wire::records::{DelegationTokenRecord, MetadataRecord, UserScramCredentialRecord};

use crate::map::PersistentMap;

/// Identifies the item that a record sets or removes. Keys sort in the order of Kafka's snapshots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SecurityRecordKey {
    /// The user and the mechanism.
    Scram(String, i8),
    Token(String),
}

/// The latest record of each credential and token that has not been removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecurityImage(PersistentMap<SecurityRecordKey, MetadataRecord>);

impl SecurityImage {
    /// The records that rebuild this image.
    pub fn records(&self) -> impl Iterator<Item = &MetadataRecord> {
        self.0.values()
    }

    /// An image of only the SCRAM credentials among `records`.
    pub fn of_users(records: &[MetadataRecord]) -> SecurityImage {
        let mut image = SecurityImage::default();
        for record in records {
            if let MetadataRecord::UserScramCredential(credential) = record {
                image.set_credential(credential);
            }
        }
        image
    }

    /// The SCRAM credentials, ascending by user and mechanism, from those of the user `from` on.
    pub fn scram_credentials(
        &self,
        from: &str,
    ) -> impl Iterator<Item = &UserScramCredentialRecord> + use<'_> {
        self.0.range(SecurityRecordKey::Scram(from.into(), i8::MIN)..).map_while(|(_, record)| {
            match record {
                MetadataRecord::UserScramCredential(credential) => Some(credential),
                _ => None,
            }
        })
    }

    /// A user's credential for the SCRAM mechanism with this number.
    pub fn scram_credential(
        &self,
        user: &str,
        mechanism: i8,
    ) -> Option<&UserScramCredentialRecord> {
        match self.0.get(&SecurityRecordKey::Scram(user.into(), mechanism))? {
            MetadataRecord::UserScramCredential(credential) => Some(credential),
            _ => None,
        }
    }

    /// The delegation tokens, ascending by id. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = &DelegationTokenRecord> {
        self.0.range(SecurityRecordKey::Token(String::new())..).map_while(
            |(_, record)| match record {
                MetadataRecord::DelegationToken(token) => Some(token),
                _ => None,
            },
        )
    }

    /// The delegation token with this id. It may have expired.
    pub fn token(&self, id: &str) -> Option<&DelegationTokenRecord> {
        match self.0.get(&SecurityRecordKey::Token(id.into()))? {
            MetadataRecord::DelegationToken(token) => Some(token),
            _ => None,
        }
    }

    pub(crate) fn set_credential(&mut self, credential: &UserScramCredentialRecord) {
        let key = SecurityRecordKey::Scram(credential.name.clone(), credential.mechanism);
        self.0.insert(key, credential.clone().into());
    }

    pub(crate) fn remove_credential(&mut self, user: &str, mechanism: i8) {
        self.0.remove(&SecurityRecordKey::Scram(user.into(), mechanism));
    }

    pub(crate) fn set_token(&mut self, token: &DelegationTokenRecord) {
        self.0.insert(SecurityRecordKey::Token(token.token_id.clone()), token.clone().into());
    }

    pub(crate) fn remove_token(&mut self, id: &str) {
        self.0.remove(&SecurityRecordKey::Token(id.into()));
    }
}
