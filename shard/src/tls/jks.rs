//! Reads Java's own key store format, JKS. All numbers are big endian.
//!
//! ```text
//! 0xfeedfeed | version u32 | count u32 | entries | SHA-1 of the password, a phrase and all before
//! entry:       kind u32 | alias: u16 length, bytes | time u64 | a key, or a trusted certificate
//! key:         u32 length, EncryptedPrivateKeyInfo | count u32 | the certificates of its chain
//! certificate: from version 2, its type: u16 length, bytes | u32 length, DER
//! ```

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode, SliceReader};

use super::stores::StoreError;

/// The first bytes of a JKS file.
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const PHRASE: &[u8] = b"Mighty Aphrodite";
const KEY: u32 = 1;
const TRUSTED: u32 = 2;

/// The entries of a file. Keys and certificates are in DER.
#[derive(Default)]
pub(super) struct JksEntries<'a> {
    /// The encrypted keys, each with its chain.
    pub keys: Vec<(&'a [u8], Vec<&'a [u8]>)>,
    pub trusted: Vec<&'a [u8]>,
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat()).as_ref().to_vec()
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Reads a file. As in Java, its checksum is verified only if there is a password.
pub(super) fn read<'a>(file: &'a [u8], password: &str) -> Result<JksEntries<'a>, StoreError> {
    let (content, checksum) =
        file.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(StoreError::JksMalformed)?;
    let entries = JksReader(content).entries().ok_or(StoreError::JksMalformed)?;
    if password.is_empty() || sha1(&[&utf16(password), PHRASE, content]) == checksum {
        Ok(entries)
    } else {
        Err(StoreError::JksPassword)
    }
}

/// Decrypts a key into PKCS#8. Returns `None` if the password is wrong.
pub(super) fn decrypt(key: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut fields = SliceReader::new(AnyRef::from_der(key).ok()?.value()).ok()?;
    let _algorithm = AnyRef::decode(&mut fields).ok()?;
    let data = AnyRef::decode(&mut fields).ok()?;
    let (salt, rest) = data.value().split_at_checked(SHA1_OUTPUT_LEN)?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    // Each block of the key stream is the hash of the password and the block before.
    let password = utf16(password);
    let blocks = std::iter::successors(Some(salt.to_vec()), |last| Some(sha1(&[&password, last])));
    let plain: Vec<u8> =
        encrypted.iter().zip(blocks.skip(1).flatten()).map(|(a, b)| a ^ b).collect();
    (sha1(&[&password, &plain]) == checksum).then_some(plain)
}

struct JksReader<'a>(&'a [u8]);

impl<'a> JksReader<'a> {
    fn entries(mut self) -> Option<JksEntries<'a>> {
        self.bytes(MAGIC.len())?;
        let version = self.number(4).filter(|it| (1..=2).contains(it))?;
        let mut entries = JksEntries::default();
        for _ in 0..self.number(4)? {
            let kind = self.number(4)?;
            let _alias = self.counted(2)?;
            let _time = self.bytes(8)?;
            match kind {
                KEY => {
                    let key = self.counted(4)?;
                    let chain = (0..self.number(4)?).map(|_| self.certificate(version));
                    entries.keys.push((key, chain.collect::<Option<_>>()?));
                }
                TRUSTED => entries.trusted.push(self.certificate(version)?),
                _ => return None,
            }
        }
        self.0.is_empty().then_some(entries)
    }

    fn certificate(&mut self, version: u32) -> Option<&'a [u8]> {
        if version >= 2 {
            self.counted(2)?;
        }
        self.counted(4)
    }

    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// Reads a number of `width` bytes, which are at most 4.
    fn number(&mut self, width: usize) -> Option<u32> {
        Some(self.bytes(width)?.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    fn counted(&mut self, width: usize) -> Option<&'a [u8]> {
        let count = self.number(width)?;
        self.bytes(count as usize)
    }
}
