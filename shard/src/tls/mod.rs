//! TLS, with rustls. It sits below [`crate::Service`], so a service sees only plaintext.
//!
//! [`TlsMaterial`] is what Kafka's `ssl.*` settings describe. [`ClientTls`] and [`ServerTls`] are
//! made from it, and [`crate::Reactor::start_tls`] and [`crate::Reactor::accept_tls`] apply them to
//! a connection.
//!
//! Invariants:
//! - No error and no `Debug` output contains a password or a key.
//! - Sessions are never resumed. So every connection shows a certificate that is valid now, under
//!   the trust store of the listener that it has reached.

mod certificate;
pub(crate) mod channel;
mod client;
mod failure;
pub(crate) mod handshakes;
mod jks;
mod material;
mod server;
#[cfg(all(test, feature = "sim"))]
mod sim_tests;
mod stores;
#[cfg(test)]
mod tests;
mod trust;
mod version_1;

pub use rustls;

pub use self::certificate::Certificate;
pub use self::client::ClientTls;
pub(crate) use self::failure::UNSUPPORTED;
pub use self::failure::explain;
pub use self::material::{SETTINGS, SettingError, TlsMaterial, ValueError, check_setting};
pub use self::server::ServerTls;
