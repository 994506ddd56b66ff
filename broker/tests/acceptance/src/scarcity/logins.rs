//! Strangers fail logins at the HTTP port, from the address of a user who logs in too.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_testkit::contest::SETTINGS;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http};
use serde_json::json;

use crate::broker::{Kind, Setup};
use crate::promises::Promises;

/// The time between two wrong logins. The strangers do not wait for the answers.
const GUESS_INTERVAL: Duration = Duration::from_millis(10);
const RIGHT_LOGINS: usize = 100;
const RIGHT_LOGIN_INTERVAL: Duration = Duration::from_millis(100);
const HEADERS: &str = "HTTP/1.1\r\nHost: localhost\r\nConnection: close";
const FAILURES: &str = "kafka_server_socketservermetrics_failed_authentication_total";

/// Who logs in.
#[derive(Clone, Copy)]
struct Login<'a> {
    user: &'a str,
    password: &'a str,
    /// The client that a proxy names. A load balancer that only passes TCP on names none.
    forwarded_for: Option<&'a str>,
}

const RIGHT: Login<'static> = Login { user: "ordinary", password: "secret", forwarded_for: None };

/// What the strangers try.
struct Attack {
    name: &'static str,
    /// Without one, each login has another name.
    user: Option<&'static str>,
    /// Whether each login has another password. Otherwise all have one that is outdated.
    is_guessing: bool,
    has_proxy: bool,
}

const ATTACKS: [Attack; 4] = [
    Attack { name: "another user", user: Some("party"), is_guessing: true, has_proxy: false },
    Attack { name: "made-up names", user: None, is_guessing: true, has_proxy: false },
    Attack {
        name: "an old password",
        user: Some(RIGHT.user),
        is_guessing: false,
        has_proxy: false,
    },
    Attack { name: "the same user", user: Some(RIGHT.user), is_guessing: true, has_proxy: true },
];

impl Login<'_> {
    fn headers(self) -> String {
        match self.forwarded_for {
            Some(client) => format!("{HEADERS}\r\nX-Forwarded-For: {client}"),
            None => HEADERS.into(),
        }
    }

    /// The request for the console if `number` is even, and otherwise that for the registry.
    fn request(self, number: usize) -> String {
        let Login { user, password, .. } = self;
        let headers = self.headers();
        if number.is_multiple_of(2) {
            let body =
                json!({"mechanism": "PLAIN", "user": user, "password": password}).to_string();
            let length = body.len();
            format!(
                "POST /api/login {headers}\r\nX-Ringlog-Console: user\r\n\
                 Content-Length: {length}\r\n\r\n{body}"
            )
        } else {
            let login = STANDARD.encode(format!("{user}:{password}"));
            format!("GET /subjects {headers}\r\nAuthorization: Basic {login}\r\n\r\n")
        }
    }
}

fn send(address: SocketAddr, request: &str) -> Result<TcpStream, Failure> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

fn log_in(address: SocketAddr, request: &str) -> Result<(), Failure> {
    let mut response = String::new();
    send(address, request)?.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response.into()) }
}

pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    ATTACKS.iter().try_for_each(|attack| withstand(workspace, attack, promises))
}

fn withstand(
    workspace: &Workspace,
    attack: &Attack,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "logins")?;
    let setup = Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path());
    // The registry gives requests through a proxy no login at a listener on loopback.
    let listeners = format!("listeners=PLAINTEXT://0.0.0.0:{}", setup.port);
    let advertised = format!("advertised.listeners=PLAINTEXT://{}", setup.address());
    let settings = [&SETTINGS[..], &[&listeners, &advertised]].concat();
    let setup = Setup { settings: &settings, ..setup };
    let server = setup.start()?;
    let address = setup.http_address();
    let right = Login { forwarded_for: attack.has_proxy.then_some("192.0.2.1"), ..RIGHT };
    eventually(|| log_in(address, &right.request(0)))?;
    let is_over = &AtomicBool::new(false);
    let began = Instant::now();
    let mut refused = 0;
    let mut longest = Duration::ZERO;
    thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..).take_while(|_| !is_over.load(Relaxed)) {
                let password = &if attack.is_guessing { number } else { 0 }.to_string();
                let forwarded_for = attack.has_proxy.then_some("192.0.2.2");
                let user = attack.user.unwrap_or(password);
                drop(send(address, &Login { user, password, forwarded_for }.request(number)));
                thread::sleep(GUESS_INTERVAL);
            }
        });
        for number in 0..2 * RIGHT_LOGINS {
            thread::sleep(RIGHT_LOGIN_INTERVAL);
            let sent = Instant::now();
            refused += u64::from(log_in(address, &right.request(number)).is_err());
            longest = longest.max(sent.elapsed());
        }
        is_over.store(true, Relaxed);
    });
    let what = |figure| format!("{}: {figure}", attack.name);
    promises.exactly(&what("right logins that were refused"), refused, 0);
    if attack.is_guessing {
        let guesses = Page::scrape(address)?.sum(FAILURES, &[]);
        let rate = guesses / began.elapsed().as_secs_f64();
        let rate_max = if attack.user.is_some() { 41.0 } else { 81.0 };
        promises.at_most(&what("guesses"), rate, rate_max, "a second");
    }
    let has_warned = http::get(address, "/health")?.1.contains("failing_logins");
    promises.of_speed(|it| {
        it.at_most(&what("longest right login"), longest.as_secs_f64(), 1.0, "s");
        it.row(&what("/health warns"), has_warned.to_string(), "= true".into(), has_warned);
    });
    server.stop()
}
