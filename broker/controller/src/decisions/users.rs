//! Changes the SCRAM credentials of users (KIP-554).

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::MetadataError;
use ringlog_metadata::mirror::ImportedCredential;
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ringlog_wire::records::{
    MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use ringlog_wire::sasl::Secret;
use ringlog_wire::sasl::scram::{self, ScramHash, ScramKeys};
use ringlog_wire::{ErrorCode, Uuid};

use super::machine::{Batches, Controller};
use super::sessions::BrokerSessions;

/// The first metadata version with SCRAM credentials (3.5-IV2).
const SCRAM_FROM: i16 = 11;
/// The longest name and the longest salt, in bytes. A SCRAM message must have room for each.
const FIELD_BYTES_MAX: usize = 1024;

type Decision = Result<MetadataRecord, MetadataError>;

/// The records that give a new cluster its first user, for both SCRAM mechanisms. `random` draws
/// the salts.
pub fn first_user(name: &str, password: &Secret, random: fn() -> Uuid) -> [MetadataRecord; 2] {
    [ScramHash::Sha256, ScramHash::Sha512].map(|hash| {
        credential(hash, &ScramCredentialUpsertion::new(name, hash, password, &random().0))
    })
}

/// The record that stores a salted password.
pub fn credential(hash: ScramHash, asked: &ScramCredentialUpsertion) -> MetadataRecord {
    let ScramKeys { stored_key, server_key } = hash.keys(&asked.salted_password);
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: asked.name.clone(),
        mechanism: hash.id(),
        salt: asked.salt.clone(),
        stored_key,
        server_key,
        iterations: asked.iterations,
    })
}

/// The SCRAM users as whom nodes log in to each other. Open connections would hide the loss of such
/// a user, and the cluster would not form again after its next restart.
#[derive(Clone, Default)]
pub struct NodeUsers {
    /// The users in this node's configuration, with their passwords.
    pub own: BTreeMap<String, Secret>,
    /// The users of other running nodes. Their passwords are unknown, so any may be set.
    pub others: BTreeSet<String>,
}

impl NodeUsers {
    /// Takes the users out of `request` whose change would lock a node out, and returns their
    /// results.
    pub fn take_refused(
        &self,
        request: &mut AlterUserScramCredentialsRequest,
    ) -> Vec<AlterUserScramCredentialsResult> {
        let deleted = request.deletions.iter().map(|it| &it.name);
        let deleted = deleted.filter(|it| self.own.contains_key(*it) || self.others.contains(*it));
        // Hashing is slow, and a request that names a user twice fails for that user anyway.
        let changed = self.own.iter().filter_map(|(name, password)| {
            let asked = request.upsertions.iter().find(|it| it.name == *name)?;
            (!has_password(asked, password)).then_some(name)
        });
        let refused: BTreeSet<String> = deleted.chain(changed).cloned().collect();
        request.deletions.retain(|it| !refused.contains(&it.name));
        request.upsertions.retain(|it| !refused.contains(&it.name));
        let why = "Nodes log in to each other as this user, so the change would lock them out. Add \
                   another user, and restart each node with that one in sasl.jaas.config first.";
        let result = |user| AlterUserScramCredentialsResult {
            user,
            error_code: ErrorCode::PolicyViolation,
            error_message: Some(why.into()),
        };
        refused.into_iter().map(result).collect()
    }
}

fn has_password(asked: &ScramCredentialUpsertion, password: &Secret) -> bool {
    let iterations = asked.iterations as u32;
    let hash =
        ScramHash::with_id(asked.mechanism).filter(|_| scram::ITERATIONS.contains(&iterations));
    hash.is_some_and(|hash| {
        let salted = hash.salt_password(password.expose().as_bytes(), &asked.salt, iterations);
        scram::are_equal(&salted, &asked.salted_password)
    })
}

impl Controller {
    /// Answers an AlterUserScramCredentials request, with one result for each user.
    pub fn alter_users(
        &mut self,
        now_ms: i64,
        request: &AlterUserScramCredentialsRequest,
        mut nodes: NodeUsers,
        out: &mut Batches,
    ) -> AlterUserScramCredentialsResponse {
        let BrokerSessions { by_broker, scram_users, .. } = &self.sessions;
        let of_brokers = by_broker.keys().filter_map(|id| scram_users.get(id));
        nodes.others.extend(of_brokers.filter(|name| !name.is_empty()).cloned());
        let mut request = request.clone();
        let refused = nodes.take_refused(&mut request);
        let deletions = request.deletions.iter().map(|it| (&it.name, self.deletion(it)));
        let upsertions = request.upsertions.iter().map(|it| (&it.name, self.upsertion(it)));
        let mut decisions = BTreeMap::<&String, Decision>::new();
        for (user, decision) in deletions.chain(upsertions) {
            let text = "The request changes the user twice.";
            let twice = MetadataError::new(ErrorCode::DuplicateResource, text);
            // As in Kafka, the first error of a user is the one that is reported.
            let replace = |first: &mut Decision| *first = first.clone().and(Err(twice));
            decisions.entry(user).and_modify(replace).or_insert(decision);
        }
        let result = |(user, decision): (&&String, &Decision)| {
            let error = decision.as_ref().err();
            AlterUserScramCredentialsResult {
                user: user.to_string(),
                error_code: error.map_or(ErrorCode::None, |it| it.code),
                error_message: error.map(|it| it.message.clone()),
            }
        };
        let results = decisions.iter().map(result).chain(refused).collect();
        self.append_split(now_ms, decisions.into_values().flatten().collect(), out);
        AlterUserScramCredentialsResponse { throttle_time_ms: 0, results }
    }

    fn check_user(&self, name: &str, mechanism: i8) -> Result<ScramHash, MetadataError> {
        if self.image().written_version() < SCRAM_FROM {
            let text = "SCRAM needs metadata.version 3.5-IV2.";
            return Err(MetadataError::new(ErrorCode::UnsupportedVersion, text));
        }
        if name.is_empty() {
            let text = "The user's name is empty.";
            return Err(MetadataError::new(ErrorCode::UnacceptableCredential, text));
        }
        let text = "The SCRAM mechanism is unknown.";
        let unknown = MetadataError::new(ErrorCode::UnsupportedSaslMechanism, text);
        ScramHash::with_id(mechanism).ok_or(unknown)
    }

    fn deletion(&self, asked: &ScramCredentialDeletion) -> Decision {
        let ScramCredentialDeletion { name, mechanism } = asked.clone();
        self.check_user(&name, mechanism)?;
        let missing =
            MetadataError::new(ErrorCode::ResourceNotFound, "The user has no such credential.");
        self.image().security.scram_credential(&name, mechanism).ok_or(missing)?;
        Ok(RemoveUserScramCredentialRecord { name, mechanism }.into())
    }

    fn upsertion(&self, asked: &ScramCredentialUpsertion) -> Decision {
        let hash = self.check_user(&asked.name, asked.mechanism)?;
        check_limits(&asked.name, &asked.salt, asked.iterations)?;
        Ok(credential(hash, asked))
    }

    /// The records for those of a source's credentials whose users are not known here. A user who
    /// has only one mechanism here must not get the other with the source's password.
    pub(super) fn import_users(
        &self,
        credentials: &[ImportedCredential],
    ) -> Result<Vec<MetadataRecord>, MetadataError> {
        let mut records = Vec::new();
        for imported in credentials {
            let ImportedCredential { name, mechanism, salt, stored_key, server_key, iterations } =
                imported.clone();
            let key_bytes = self.check_user(&name, mechanism)?.keys(&[]).stored_key.len();
            check_limits(&name, &salt, iterations)?;
            if stored_key.len() != key_bytes || server_key.len() != key_bytes {
                let text = format!("The keys of user {name} do not have {key_bytes} bytes.");
                return Err(MetadataError::new(ErrorCode::UnacceptableCredential, text));
            }
            if self.image().security.scram_credentials_of(&name).next().is_none() {
                records.push(MetadataRecord::UserScramCredential(UserScramCredentialRecord {
                    name,
                    mechanism,
                    salt,
                    stored_key,
                    server_key,
                    iterations,
                }));
            }
        }
        Ok(records)
    }
}

fn check_limits(name: &str, salt: &[u8], iterations: i32) -> Result<(), MetadataError> {
    let why = if !scram::ITERATIONS.contains(&(iterations as u32)) {
        "The number of iterations must be from 4096 to 16384."
    } else if name.len().max(salt.len()) > FIELD_BYTES_MAX {
        "The user's name and the salt may have at most 1024 bytes each."
    } else {
        return Ok(());
    };
    Err(MetadataError::new(ErrorCode::UnacceptableCredential, why))
}
