//! Reads the HTTP pages of a [`Broker`].

use std::net::SocketAddr;
use std::time::Duration;

use ringlog_testkit::http;
pub use ringlog_testkit::metrics::Page;

use super::Broker;

/// Sends an HTTP GET request, and returns the status code and the body.
pub fn get(broker: &Broker, path: &str) -> (u16, String) {
    http::get(broker.http(), path).expect("an answer")
}

/// Scrapes `/metrics`. The values may be slightly out of date.
pub fn scrape(broker: &Broker) -> Page {
    scrape_at(broker.http())
}

/// Scrapes `/metrics` at this HTTP address.
pub fn scrape_at(address: SocketAddr) -> Page {
    // On a slow machine, a shard may miss the HTTP thread's deadline.
    super::eventually("a page of metrics", || Page::scrape(address).ok())
}

/// Scrapes `/metrics` after a short wait, so that the values include everything before the call.
pub fn scrape_fresh(broker: &Broker) -> Page {
    std::thread::sleep(Duration::from_millis(120));
    scrape(broker)
}
