//! SCRAM credentials and delegation tokens. Logins check them, and snapshots keep them.

use ringlog_wire::CompactString;
use ringlog_wire::records::{DelegationTokenRecord, MetadataRecord, UserScramCredentialRecord};

use crate::map::PersistentMap;

/// The latest record of each credential and token that has not been removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecurityImage {
    /// By user and mechanism.
    credentials: PersistentMap<(CompactString, i8), UserScramCredentialRecord>,
    /// By id.
    tokens: PersistentMap<CompactString, DelegationTokenRecord>,
}

impl SecurityImage {
    /// The records that rebuild this image, in the order of Kafka's snapshots.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let credentials = self.scram_credentials().cloned().map(MetadataRecord::from);
        credentials.chain(self.tokens().cloned().map(MetadataRecord::from))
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

    /// The SCRAM credentials, ascending by user and mechanism.
    pub fn scram_credentials(&self) -> impl Iterator<Item = &UserScramCredentialRecord> {
        self.credentials.values()
    }

    /// The SCRAM credentials of one user, ascending by mechanism.
    pub fn scram_credentials_of(
        &self,
        user: &str,
    ) -> impl Iterator<Item = &UserScramCredentialRecord> + use<'_> {
        let keys = (CompactString::new(user), i8::MIN)..=(CompactString::new(user), i8::MAX);
        self.credentials.range(keys).map(|(_, credential)| credential)
    }

    /// A user's credential for the SCRAM mechanism with this number.
    pub fn scram_credential(
        &self,
        user: &str,
        mechanism: i8,
    ) -> Option<&UserScramCredentialRecord> {
        self.credentials.get(&(user.into(), mechanism))
    }

    /// The delegation tokens, ascending by id. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = &DelegationTokenRecord> {
        self.tokens.values()
    }

    /// The delegation token with this id. It may have expired.
    pub fn token(&self, id: &str) -> Option<&DelegationTokenRecord> {
        self.tokens.get(id)
    }

    pub(crate) fn set_credential(&mut self, credential: &UserScramCredentialRecord) {
        let key = (credential.name.as_str().into(), credential.mechanism);
        self.credentials.insert(key, credential.clone());
    }

    pub(crate) fn remove_credential(&mut self, user: &str, mechanism: i8) {
        self.credentials.remove(&(user.into(), mechanism));
    }

    pub(crate) fn set_token(&mut self, token: &DelegationTokenRecord) {
        self.tokens.insert(token.token_id.as_str().into(), token.clone());
    }

    pub(crate) fn remove_token(&mut self, id: &str) {
        self.tokens.remove(id);
    }
}
