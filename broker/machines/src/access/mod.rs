//! Who a client is, and what it may do.

pub mod jwt;
pub mod login;
mod principal;
pub mod tokens;

pub use self::principal::Principal;
