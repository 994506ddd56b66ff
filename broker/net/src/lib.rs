//! Kafka connections, as both the shards and the control threads need them.
//!
//! An accepted connection is a [`session`]. [`connections`] limits their number, [`input`] limits
//! their memory, and [`fair`] lets them take turns. An outgoing connection is a [`link`], which
//! finds its peer through the [`resolver`].
#![forbid(unsafe_code)]

pub mod connections;
pub mod fair;
pub mod input;
pub mod link;
pub mod own_controller;
pub mod resolver;
pub mod session;
