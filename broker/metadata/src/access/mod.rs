//! Who a client is, and what it may do.

pub mod acls;
mod authorizer;
#[cfg(test)]
mod authorizer_tests;
pub mod filter;
pub mod jwt;
pub mod login;
mod principal;
mod resource;
pub mod tokens;

pub use self::authorizer::{
    AclSubject, Authorizer, ClientRights, RightsSnapshot, STANDARD_AUTHORIZER, super_users,
};
pub use self::principal::Principal;
pub use self::resource::{AclOperation, Resource, ResourceKind};
