//! Stories of a small client and a scripted cluster, without sockets and in virtual time.
//!
//! | file | what it has |
//! |--|--|
//! | `cluster`, `broker` | the clock, the name service and the brokers |
//! | `client` | a client that is made of this crate's parts |
//! | the others | the stories, by subject |

mod addresses;
mod broker;
mod client;
mod cluster;
mod fetch_sessions;
mod frames;
mod leaders;
mod logins;
mod lookups;
mod throttling;
mod versions;

use std::time::Duration;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
