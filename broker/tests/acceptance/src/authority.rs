//! A certificate authority for experiments with TLS. It runs `openssl`.

use std::fs;
use std::path::Path;
use std::process::Command;

use ringlog_testkit::{Failure, TemporaryFolder, process};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// For how many days certificates are valid: so long that no alert warns of their end.
pub const VALID_DAYS: u32 = 90;

/// An authority whose certificate is `ca.pem`, and the folder with all keys and certificates.
pub struct Authority(TemporaryFolder);

impl Authority {
    /// Makes an authority in a new temporary folder, which [`TemporaryFolder::path_in`] names.
    pub fn new(parent: &Path, name: &str) -> Result<Self, Failure> {
        let authority = Self(TemporaryFolder::new(&std::path::absolute(parent)?, name)?);
        // Python refuses an authority that has no key usage.
        authority.openssl(&format!(
            "req -x509 {NEW_KEY} -days {VALID_DAYS} -subj /CN=ca -addext keyUsage=keyCertSign \
             -keyout ca.key -out ca.pem"
        ))?;
        Ok(authority)
    }

    /// Issues a certificate for `CN=name` and for `hosts`, such as `IP:127.0.0.1`, and returns it.
    /// `NAME.pem` is replaced in one step, and has both the key and the certificate.
    pub fn issue(&self, name: &str, hosts: &str) -> Result<String, Failure> {
        self.issue_for(VALID_DAYS, name, hosts)
    }

    /// Like [`Authority::issue`], for a certificate that is valid for so many `days`.
    pub fn issue_for(&self, days: u32, name: &str, hosts: &str) -> Result<String, Failure> {
        self.openssl(&format!(
            "req -x509 {NEW_KEY} -days {days} -subj /CN={name} -CA ca.pem -CAkey ca.key \
             -keyout new.key -out new.crt -addext basicConstraints=CA:false \
             -addext subjectAltName={hosts}"
        ))?;
        let certificate = fs::read_to_string(self.file("new.crt"))?;
        fs::write(self.file("new.pem"), fs::read_to_string(self.file("new.key"))? + &certificate)?;
        fs::rename(self.file("new.pem"), self.file(&format!("{name}.pem")))?;
        Ok(certificate)
    }

    /// The path of a file in the authority's folder.
    pub fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes a file into the authority's folder, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<String, Failure> {
        process::write_file(&self.0.path().join(name), text.as_bytes())?;
        Ok(self.file(name))
    }

    /// Runs `openssl` in the authority's folder, and returns its output.
    pub fn openssl(&self, arguments: &str) -> Result<String, Failure> {
        let mut command = Command::new("openssl");
        process::output_of(command.args(arguments.split(' ')).current_dir(self.0.path()))
    }
}
