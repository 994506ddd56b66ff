//! Parses HTTP requests and encodes responses, without I/O.

use std::sync::Arc;

/// The most bytes of a request line and its headers together.
pub const HEAD_BYTES_MAX: usize = 8 << 10;
/// The most headers in a request.
const HEADERS_MAX: usize = 64;

/// The pages that the server offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// `/metrics`: the metrics for Prometheus.
    Metrics,
    /// `/health`: whether everything works.
    Health,
    /// `/ready`: whether the broker serves clients.
    Ready,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpError {
    /// The input is not valid HTTP.
    Malformed,
    /// The head is larger than [`HEAD_BYTES_MAX`] or has too many headers.
    TooLarge,
    /// Not GET.
    Method,
    /// No such page.
    NotFound,
}

/// Parses a request's head. Returns `None` if the head is incomplete. Any body is ignored.
pub fn parse(bytes: &[u8]) -> Option<Result<Page, HttpError>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(bytes) {
        Ok(httparse::Status::Complete(_)) => {}
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return None,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            return Some(Err(HttpError::TooLarge));
        }
        Err(_) => return Some(Err(HttpError::Malformed)),
    }
    if request.method != Some("GET") {
        return Some(Err(HttpError::Method));
    }
    let path = request.path.unwrap_or("").split('?').next();
    Some(match path {
        Some("/metrics") => Ok(Page::Metrics),
        Some("/health") => Ok(Page::Health),
        Some("/ready") => Ok(Page::Ready),
        _ => Err(HttpError::NotFound),
    })
}

/// An HTTP response. Several responses may share one body.
#[derive(Clone, Debug)]
pub struct Response {
    /// Status line and headers.
    pub head: Vec<u8>,
    /// The response body.
    pub body: Arc<str>,
}

impl Response {
    /// An answer with this status (`200 OK`) and body.
    pub fn new(status: &str, content_type: &str, body: Arc<str>) -> Response {
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\
             Cache-Control: no-store\r\nConnection: close\r\n\r\n",
            body.len()
        );
        Response { head: head.into_bytes(), body }
    }

    /// The error response for a refused request.
    pub fn refusal(why: HttpError) -> Response {
        let (status, body) = match why {
            HttpError::Malformed => ("400 Bad Request", "This is not HTTP/1.1.\n"),
            HttpError::TooLarge => {
                ("431 Request Header Fields Too Large", "The request headers are too large.\n")
            }
            HttpError::Method => ("405 Method Not Allowed", "Only GET is served here.\n"),
            HttpError::NotFound => {
                ("404 Not Found", "Not found. Use /metrics, /health or /ready.\n")
            }
        };
        Response::new(status, "text/plain; charset=utf-8", body.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_told_apart() {
        let cases: [(&str, Result<Page, HttpError>); 9] = [
            ("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", Ok(Page::Metrics)),
            ("GET /metrics?name=x HTTP/1.0\r\n\r\n", Ok(Page::Metrics)),
            ("GET /health HTTP/1.1\r\n\r\n", Ok(Page::Health)),
            ("GET /ready HTTP/1.1\r\n\r\nbody", Ok(Page::Ready)),
            ("GET / HTTP/1.1\r\n\r\n", Err(HttpError::NotFound)),
            ("GET /metrics/../etc HTTP/1.1\r\n\r\n", Err(HttpError::NotFound)),
            ("POST /metrics HTTP/1.1\r\n\r\n", Err(HttpError::Method)),
            ("\u{0}\u{0}\u{0}\u{1a}\u{0}\u{12}\r\n\r\n", Err(HttpError::Malformed)),
            ("GET /metrics HTTP/2.0\r\n\r\n", Err(HttpError::Malformed)),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text.as_bytes()), Some(expected), "{text:?}");
        }
    }

    #[test]
    fn a_head_ends_or_is_too_large() {
        let whole = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n";
        for cut in 0..whole.len() {
            assert_eq!(parse(&whole[..cut]), None, "cut at {cut}");
        }
        let long = [b"GET /health HTTP/1.1\r\nA: ".as_slice(), &[b'a'; HEAD_BYTES_MAX]].concat();
        assert_eq!(parse(&long[..HEAD_BYTES_MAX]), Some(Err(HttpError::TooLarge)));
        let many = "GET /health HTTP/1.1\r\n".to_string() + &"A: b\r\n".repeat(100) + "\r\n";
        assert_eq!(parse(many.as_bytes()), Some(Err(HttpError::TooLarge)));
    }

    #[test]
    fn no_bytes_are_a_reason_to_panic() {
        let good = b"GET /metrics HTTP/1.1\r\nHost: x\r\nAccept: */*\r\n\r\n".to_vec();
        for at in 0..good.len() {
            for byte in 0..=255u8 {
                let mut bad = good.clone();
                bad[at] = byte;
                // Any answer will do, but one it must be, or a wish for more.
                let answer = parse(&bad);
                assert!(answer.is_none_or(|answer| answer != Ok(Page::Ready)));
            }
        }
    }
}
