//! The client for S3 and GCS against a scripted server, for what MinIO does not show.
#![cfg(feature = "cloud")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use ringlog_bucket::BucketStore;
use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};

use crate::common::eventually;

/// A store, and the port to which it sends its requests.
struct Scripted {
    store: Arc<dyn BucketStore>,
    listener: TcpListener,
}

/// A request that waits for its response.
struct Received {
    /// The request line and the headers.
    head: Vec<String>,
    stream: TcpStream,
}

impl Scripted {
    fn open(url: &str) -> Scripted {
        Scripted::with_timeout(url, "5m")
    }

    /// `timeout` limits each attempt of a request.
    fn with_timeout(url: &str, timeout: &str) -> Scripted {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "id\n"),
            ("AWS_SECRET_ACCESS_KEY", "hush"),
            ("AWS_SESSION_TOKEN", "psst"),
            ("AWS_TIMEOUT", timeout),
            ("GOOGLE_TIMEOUT", timeout),
            ("GOOGLE_BASE_URL", &endpoint),
            ("GOOGLE_BEARER_TOKEN", "shush"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into())).into();
        Scripted { store: ringlog_bucket::open(url, &variables).unwrap(), listener }
    }

    fn send(&self, request: BucketRequest) -> mpsc::Receiver<BucketResult> {
        let (sender, response) = mpsc::channel();
        self.store.send(request, Box::new(move |response| drop(sender.send(response))));
        response
    }

    fn receive(&self) -> Received {
        let (stream, _) = eventually("a request", || self.listener.accept().ok());
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
        Received { head, stream: reader.into_inner() }
    }
}

impl Received {
    fn respond(mut self, status: &str, body: &str) {
        let headers = format!("connection: close\r\ncontent-length: {}", body.len());
        let versions = "etag: tag\r\nx-goog-generation: 8";
        write!(self.stream, "HTTP/1.1 {status}\r\n{headers}\r\n{versions}\r\n\r\n{body}").unwrap();
    }
}

#[test]
fn only_a_missing_key_is_not_found_and_errors_quote_no_secret() {
    let server = Scripted::open("s3://b/p/");
    let failed = |text: &str| BucketError::Failed(text.into());
    for (status, body, expected) in [
        ("404 Not Found", "<Code>NoSuchKey</Code>", BucketError::NotFound),
        ("404 Not Found", "<Code>NoSuchBucket</Code>", failed("404 Not Found: NoSuchBucket")),
        ("404 Not Found", "<html>some web server</html>", failed("404 Not Found")),
        (
            "403 Forbidden",
            "<Code>Denied</Code><Message>psst is old</Message><Request>other</Request>",
            failed(r#"403 Forbidden: Denied (message: "[hidden] is old")"#),
        ),
    ] {
        let response = server.send(BucketRequest::get("k".into()));
        let request = server.receive();
        assert_eq!(request.head[0], "GET /b/p/k HTTP/1.1");
        request.respond(status, body);
        assert_eq!(response.recv().unwrap(), Err(expected));
    }
}

#[test]
fn the_conditions_of_gcs_are_generation_numbers() {
    let server = Scripted::open("gs://b");
    let stored = BucketResponse::Stored(ObjectVersion("8".into()));
    let failed = BucketError::ConditionFailed;
    for (condition, number) in
        [(PutCondition::Absent, 0), (PutCondition::Unchanged(ObjectVersion("7".into())), 7)]
    {
        for (status, expected) in
            [("200 OK", Ok(&stored)), ("412 Precondition Failed", Err(&failed))]
        {
            let put = BucketRequest::Put {
                key: "k".into(),
                bytes: vec![1],
                condition: condition.clone(),
            };
            let response = server.send(put);
            let request = server.receive();
            assert!(request.head.contains(&format!("x-goog-if-generation-match: {number}")));
            request.respond(status, "");
            assert_eq!(response.recv().unwrap().as_ref(), expected);
        }
    }
}

#[test]
fn a_put_outlasts_a_second_of_throttling() {
    for (url, status) in [("s3://b", "503 Slow Down"), ("gs://b", "429 Too Many Requests")] {
        let server = Scripted::open(url);
        let response = server.send(BucketRequest::put("k".into(), vec![1]));
        let mut request = server.receive();
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(1) {
            request.respond(status, "");
            request = server.receive();
        }
        request.respond("200 OK", "");
        response.recv().unwrap().expect(url);
    }
}

#[test]
fn a_request_on_a_hung_connection_is_repeated() {
    let mut hung = Vec::new();
    for url in ["s3://b", "gs://b"] {
        for request in [BucketRequest::get("k".into()), BucketRequest::put("k".into(), vec![1])] {
            let server = Scripted::with_timeout(url, "3s");
            server.send(request);
            hung.push((server.receive(), server));
        }
    }
    for (first, server) in &hung {
        assert_eq!(server.receive().head[0], first.head[0]);
    }
}

#[test]
fn requests_beyond_the_limit_wait_for_their_turn() {
    let server = Scripted::open("s3://b");
    let send = |key: &str| {
        server.send(BucketRequest::get(key.into()));
    };
    let send_and_receive = |_| {
        send("early");
        server.receive()
    };
    let mut gets = Vec::from_iter((0..ringlog_bucket::REQUESTS_MAX).map(send_and_receive));
    send("late");
    std::thread::sleep(Duration::from_millis(200));
    assert!(server.listener.accept().is_err(), "no further connection is opened");
    gets.remove(0).respond("404 Not Found", "<Code>NoSuchKey</Code>");
    assert_eq!(server.receive().head[0], "GET /b/late HTTP/1.1");
}

#[test]
fn large_puts_take_turns_and_let_other_requests_pass() {
    let server = Scripted::open("s3://b");
    for _ in 0..17 {
        server.send(BucketRequest::put("large".into(), vec![0; 1 << 20]));
    }
    let mut puts = Vec::from_iter((0..16).map(|_| server.receive()));
    server.send(BucketRequest::get("small".into()));
    let get = server.receive();
    assert_eq!(get.head[0], "GET /b/small HTTP/1.1");
    puts.remove(0).respond("200 OK", "");
    assert_eq!(server.receive().head[0], "PUT /b/large HTTP/1.1");
}

#[test]
fn malformed_urls_and_variables_are_refused_at_once() {
    for (url, name, value, words) in [
        ("/mnt/a", "", "", "expected s3://"),
        ("file://a", "", "", "absolute path"),
        ("s3://id:hush@b/p", "", "", "Credentials and an endpoint"),
        ("gs://b/p/../q", "", "", "a prefix"),
        ("s3://b", "AWS_ENDPOINT_URL", "minio:9000", "must be a URL"),
        ("s3://b", "AWS_ENDPOINT_URL", "https://minio:99999", "must be a URL"),
        ("s3://b", "AWS_ENDPOINT_URL", "http://minio", "AWS_ALLOW_HTTP"),
        ("s3://b", "AWS_REGION", "eu west", "region"),
        ("s3://b", "AWS_SESSION_TOKEN", "hush\nhush", "line break"),
        ("s3://b", "AWS_SECRET_ACCESS_KEY", "hush", "AccessKeyId"),
        ("gs://b", "GOOGLE_APPLICATION_CREDENTIALS", r#"{"key": "hush"}"#, "cannot be read"),
        ("gs://b", "GOOGLE_SERVICE_ACCOUNT", "hush", "Check GOOGLE_SERVICE_ACCOUNT,"),
        ("gs://b", "GOOGLE_SERVICE_ACCOUNT_KEY", r#""\u0068ush""#, "malformed"),
    ] {
        let error = ringlog_bucket::open(url, &[(name.into(), value.into())].into())
            .unwrap_err()
            .to_string();
        assert!(error.contains(words) && !error.contains("hush"), "{url} {name}: {error}");
    }
    for value in ["", "false"] {
        let variables = [("AWS_ENDPOINT_URL", "http://minio"), ("AWS_ALLOW_HTTP", value)];
        let variables = variables.map(|(name, value)| (name.into(), value.into())).into();
        assert!(
            ringlog_bucket::open("s3://b", &variables)
                .unwrap_err()
                .to_string()
                .contains("AWS_ALLOW_HTTP=true")
        );
    }
}
