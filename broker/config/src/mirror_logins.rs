//! The files with the logins for the sources of mirrors.
//!
//! A request names such a file and the source's address, and its sender may be anybody who can
//! create a mirror. So neither is taken on that sender's word.
//!
//! Invariants: a node reads only the files that its own configuration lists. A login goes only to
//! the addresses in its own file, and to the brokers that those name.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ringlog_metadata::mirror::Mirror;
use ringlog_wire::Address;
use ringlog_wire::security::{ClientProperties, ClientPropertiesError};

use crate::error::{InvalidValue, invalid};
use crate::tokens;

/// The setting in which a file lists the addresses that its login is for.
const ADDRESSES: &str = "bootstrap.servers";
/// The most bytes of a file, and of the token that it names.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The files that `--mirror-configs` lists.
#[derive(Clone, Debug, Default)]
pub struct MirrorLogins(pub Vec<PathBuf>);

impl MirrorLogins {
    /// Reads the TLS and the login for a mirror's source, if it has a file for them. This blocks.
    ///
    /// # Errors
    /// The file is not listed, cannot be used, or is for other addresses. The message quotes no
    /// value of the file.
    pub fn read(&self, mirror: &Mirror) -> Result<Option<ClientProperties>, InvalidValue> {
        let Some(path) = &mirror.source_config else { return Ok(None) };
        if !self.0.iter().any(|listed| listed == Path::new(path)) {
            return Err(invalid!(
                "it is not in this broker's --mirror-configs. List it there on every broker, and \
                 restart them"
            ));
        }
        let bytes = read_file(path).map_err(InvalidValue::new)?;
        let get_token = |login| {
            let credentials = tokens::credentials(login, read_file);
            credentials.map_err(|why| ClientPropertiesError::NoToken(why.into()))
        };
        let file = ClientProperties::parse_with_tokens(&bytes, get_token);
        let mut file = file.map_err(InvalidValue::new)?;
        let listed = file.take(ADDRESSES).unwrap_or_default();
        let listed = Vec::from_iter(listed.split(',').filter_map(parse_address));
        for address in mirror.source.split(',') {
            if parse_address(address).is_none_or(|address| !listed.contains(&address)) {
                return Err(invalid!(
                    "its login is not for {:.300}. If that is a broker of the source, add it to \
                     {ADDRESSES} in the file",
                    address.trim()
                ));
            }
        }
        Ok(Some(file))
    }
}

/// Kafka's clients also take an address with a protocol, as in `SASL_SSL://host:9093`.
fn parse_address(text: &str) -> Option<Address> {
    let text = text.split_once("://").map_or(text, |(_, address)| address);
    Address::parse(&text.trim().to_lowercase())
}

/// Reads a regular file of a bounded size. A pipe or a device could block for ever.
#[allow(clippy::disallowed_methods, reason = "no shard calls this")]
fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is no regular file of at most 1 MiB"));
    }
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}
