//! A stranger at a user's own address guesses that user's password at the HTTP port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_testkit::contest::SETTINGS;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually};
use serde_json::json;

use crate::broker::{Kind, Setup};
use crate::promises::Promises;

/// The stranger's connections to each of the two services.
const GUESSERS: usize = 4;
const RIGHT_LOGINS: usize = 20;
const HEADERS: &str = "HTTP/1.1\r\nHost: localhost\r\nConnection: close";

fn to_console(password: &str) -> String {
    let body = json!({"mechanism": "PLAIN", "user": "ordinary", "password": password}).to_string();
    let length = body.len();
    format!(
        "POST /api/login {HEADERS}\r\nX-Ringlog-Console: user\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    )
}

fn to_registry(password: &str) -> String {
    let login = STANDARD.encode(format!("ordinary:{password}"));
    format!("GET /subjects {HEADERS}\r\nAuthorization: Basic {login}\r\n\r\n")
}

fn send(address: SocketAddr, request: &str) -> Result<(), Failure> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response.into()) }
}

pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "logins")?;
    let setup = Setup {
        settings: &SETTINGS,
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let server = setup.start()?;
    let address = setup.http_address();
    eventually(|| send(address, &to_console("secret")))?;
    let services: [fn(&str) -> String; 2] = [to_console, to_registry];
    let guesses = &AtomicU32::new(0);
    let is_over = &AtomicBool::new(false);
    let began = Instant::now();
    let mut refused = 0;
    let mut longest = Duration::ZERO;
    thread::scope(|scope| {
        for service in services.repeat(GUESSERS) {
            scope.spawn(move || {
                while !is_over.load(Relaxed) {
                    drop(send(address, &service(&guesses.fetch_add(1, Relaxed).to_string())));
                }
            });
        }
        for service in services.repeat(RIGHT_LOGINS) {
            thread::sleep(Duration::from_millis(100));
            let sent = Instant::now();
            refused += u64::from(send(address, &service("secret")).is_err());
            longest = longest.max(sent.elapsed());
        }
        is_over.store(true, Relaxed);
    });
    promises.exactly("right logins that were refused", refused, 0);
    let rate = f64::from(guesses.load(Relaxed)) / began.elapsed().as_secs_f64();
    promises.at_most("guesses", rate, 40.0, "a second");
    promises.of_speed(|it| it.at_most("longest right login", longest.as_secs_f64(), 1.0, "s"));
    server.stop()
}
