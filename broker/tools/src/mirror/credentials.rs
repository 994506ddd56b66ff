//! Reads the SCRAM keys of a Kafka cluster's users, which no request of Kafka's protocol tells.
//!
//! Invariant: no error quotes a key.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use regex::Regex;
use ringlog_metadata::mirror::ImportedCredential;
use ringlog_wire::records::{MetadataRecord, UserScramCredentialRecord};
use ringlog_wire::sasl::scram::{self, ScramHash};
use ringlog_wire::text;

use crate::output::say;
use crate::{log, time};

const EXPECTED: &str = "Give the directory __cluster_metadata-0, or a file with the output of \
                        `kafka-configs --zookeeper HOST:PORT --describe --entity-type users`";

/// The credentials by user and mechanism.
type Credentials = BTreeMap<(String, i8), ImportedCredential>;

/// Reads a copy of a metadata log, or a file with what `kafka-configs --zookeeper` has printed. The
/// credentials are sorted by user.
pub(super) fn read(path: &Path) -> io::Result<Vec<ImportedCredential>> {
    let credentials = if path.is_dir() {
        from_metadata_log(path)?
    } else {
        let text = text::read(log::open_file(path)?.0);
        from_zookeeper(&text.map_err(|why| io::Error::other(format!("{why}. {EXPECTED}")))?)?
    };
    if credentials.is_empty() {
        return Err(io::Error::other(format!("it has no SCRAM keys. {EXPECTED}")));
    }
    Ok(credentials.into_values().collect())
}

fn from_metadata_log(dir: &Path) -> io::Result<Credentials> {
    let mut credentials = Credentials::new();
    let last_change = log::replay_metadata(dir, |record| match record {
        MetadataRecord::UserScramCredential(record) => {
            let UserScramCredentialRecord {
                name,
                mechanism,
                salt,
                stored_key,
                server_key,
                iterations,
            } = record;
            let key = (name.clone(), mechanism);
            let credential =
                ImportedCredential { name, mechanism, salt, stored_key, server_key, iterations };
            credentials.insert(key, credential);
        }
        MetadataRecord::RemoveUserScramCredential(record) => {
            credentials.remove(&(record.name, record.mechanism));
        }
        _ => {}
    })?;
    if let Some(time) = last_change.map(time::format) {
        say(&format!("The metadata log ends at {time}. It lacks any password that was set later."));
    }
    Ok(credentials)
}

fn from_zookeeper(text: &str) -> io::Result<Credentials> {
    let user = Regex::new("^Configs for user-principal '(.*)' are (.*)$").expect("it is valid");
    let fields = "salt=([^,]+),stored_key=([^,]+),server_key=([^,]+),iterations=([0-9]+)";
    let keys = Regex::new(&format!("SCRAM-SHA-(256|512)={fields}")).expect("it is valid");
    let is_allowed = |count: &i32| scram::ITERATIONS.contains(&(*count as u32));
    let mut credentials = Credentials::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| line.contains("SCRAM-SHA-")) {
        let invalid = || {
            io::Error::other(format!(
                "line {number} lacks a user's keys, or they are cut. Only `kafka-configs \
                 --zookeeper` prints them"
            ))
        };
        let (_, [name, settings]) = user.captures(line.trim()).ok_or_else(invalid)?.extract();
        if keys.find_iter(settings).count() != settings.matches("SCRAM-SHA-").count() {
            return Err(invalid());
        }
        for found in keys.captures_iter(settings) {
            let (_, [bits, salt, stored_key, server_key, iterations]) = found.extract();
            let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| invalid());
            let mechanism = if bits == "256" { ScramHash::Sha256 } else { ScramHash::Sha512 }.id();
            let credential = ImportedCredential {
                name: name.into(),
                mechanism,
                salt: decode(salt)?,
                stored_key: decode(stored_key)?,
                server_key: decode(server_key)?,
                iterations: iterations.parse().ok().filter(is_allowed).ok_or_else(invalid)?,
            };
            credentials.insert((name.into(), mechanism), credential);
        }
    }
    Ok(credentials)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "salt=c2FsdA==,stored_key=AQI=,server_key=AwQ=,iterations=8192";

    #[test]
    fn the_output_for_zookeeper_gives_each_mechanism_of_each_user() {
        let text = format!(
            "Warning: --zookeeper is deprecated\r\n\
             Configs for user-principal 'o'neil' are SCRAM-SHA-512={KEYS},producer_byte_rate=5,\
             SCRAM-SHA-256={KEYS}\r\n\
             Configs for user-principal 'bob' are producer_byte_rate=5\r\n"
        );
        let credential = |mechanism| ImportedCredential {
            name: "o'neil".into(),
            mechanism,
            salt: b"salt".into(),
            stored_key: vec![1, 2],
            server_key: vec![3, 4],
            iterations: 8192,
        };
        let found = Vec::from_iter(from_zookeeper(&text).unwrap().into_values());
        assert_eq!(found, [credential(1), credential(2)]);
    }

    #[test]
    fn a_line_without_whole_keys_is_named() {
        for line in [
            "SCRAM credential configs for user-principal 'a' are SCRAM-SHA-256=iterations=4096"
                .into(),
            format!("Configs for user-principal 'a' are SCRAM-SHA-256={KEYS:.30}"),
            format!(
                "Configs for user-principal 'a' are SCRAM-SHA-256={}",
                KEYS.replace("AQI", "!")
            ),
        ] {
            let error = from_zookeeper(&format!("\n{line}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2 lacks") && !error.contains("c2Fsd"), "{error}");
        }
    }
}
