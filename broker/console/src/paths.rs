//! Keeps the paths of the machine out of what the HTTP port tells without a login.
//!
//! A log directory appears as its place in the configuration, such as `log.dirs[0]`. The log and
//! `ringlog cluster status` have the real paths.

use ringlog_config::{Config, ConsoleAccess, ConsoleConfig, absolute};
use ringlog_metrics::ShardSnapshot;
use ringlog_wire::text::{after, prefix};

/// The paths of URLs that the texts of `/health` mention.
const ENDPOINTS: [&str; 4] = ["/health", "/metrics", "/config", "/config/SUBJECT"];
/// A path begins after one of these characters, or after `file:`.
const BEFORE_PATH: [char; 6] = [' ', '"', '(', '=', '`', '\''];
/// A path that is not a known directory ends before one of these.
const AFTER_PATH: [char; 8] = [' ', '"', '\\', ')', ',', ':', '`', '\''];

/// Who gets an answer of the HTTP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Somebody who could see the paths in the console anyway.
    Operator,
    /// Anybody else.
    Anonymous,
}

impl Audience {
    /// The audience of a request without a login. A console that is open only because it listens
    /// on this machine closes for a request through a proxy.
    pub fn of(console: &ConsoleConfig, is_proxied: bool) -> Audience {
        match console.access {
            ConsoleAccess::Open(_) if !(console.is_automatic && is_proxied) => Audience::Operator,
            _ => Audience::Anonymous,
        }
    }
}

/// The node's directories, each with the name that stands for it.
pub(crate) struct PathMask(Vec<(String, String)>);

impl PathMask {
    pub fn new(config: &Config) -> PathMask {
        let mut names = Vec::new();
        for (index, dir) in config.log_dirs.iter().enumerate() {
            names.push((absolute(dir).display().to_string(), format!("log.dirs[{index}]")));
        }
        names.push((absolute(&config.data_dir).display().to_string(), "metadata.log.dir".into()));
        PathMask(names)
    }

    /// Replaces the paths that become the labels of metrics.
    pub fn apply_to_labels(&self, snapshots: &mut [ShardSnapshot]) {
        for (at, dir) in snapshots.iter_mut().flat_map(|it| it.log_dirs.iter_mut().enumerate()) {
            let known = self.0.iter().find(|(path, _)| *path == dir.path);
            dir.path = known.map_or_else(|| format!("removed[{at}]"), |(_, name)| name.clone());
        }
    }

    /// Replaces the absolute paths in a text, which may be JSON.
    pub fn apply(&self, mut text: &str) -> String {
        let mut masked = String::new();
        while let Some(at) = text.find('/') {
            masked += prefix(text, at);
            let is_path =
                masked.is_empty() || masked.ends_with(BEFORE_PATH) || masked.ends_with("file:");
            let (length, name) = if is_path { self.replacement(after(text, at)) } else { (1, "/") };
            masked += name;
            text = after(text, at + length);
        }
        masked + text
    }

    /// The length of the path with which `text` begins, and what stands for it.
    fn replacement<'a>(&'a self, text: &'a str) -> (usize, &'a str) {
        let is_dir = |path: &str| {
            let rest = text.strip_prefix(path);
            rest.is_some_and(|rest| rest.starts_with('/') || first_word(rest).is_empty())
        };
        if let Some((path, name)) = self.0.iter().find(|(path, _)| is_dir(path)) {
            return (path.len(), name);
        }
        let word = first_word(text);
        if ENDPOINTS.contains(&word) {
            return (word.len(), word);
        }
        // A further word with a slash is the rest of a path that has a space.
        let mut length = word.len();
        while let Some(next) = after(text, length).strip_prefix(' ').map(first_word)
            && next.contains('/')
        {
            length += 1 + next.len();
        }
        (length, "(a path)")
    }
}

fn first_word(text: &str) -> &str {
    text.split(AFTER_PATH).next().unwrap_or_default().trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_get_names_and_other_paths_are_left_out() {
        let dirs = [("/mnt/a b", "log.dirs[0]"), ("/mnt/a b2", "log.dirs[1]")];
        let mask = PathMask(dirs.map(|(path, name)| (path.into(), name.into())).into());
        for (text, masked) in [
            ("The volume of /mnt/a b2 is slow.", "The volume of log.dirs[1] is slow."),
            ("full (/mnt/a b), as /mnt/a b/t-0.", "full (log.dirs[0]), as log.dirs[0]/t-0."),
            (r#"["/etc/k.p12: x \"/y\""]"#, r#"["(a path): x \"(a path)\""]"#),
            ("file:///srv/bucket fails. See /health.", "file:(a path) fails. See /health."),
            ("/my tls/a b/k.pem: no key", "(a path): no key"),
            ("s3://bucket/prefix at 3 MB/s", "s3://bucket/prefix at 3 MB/s"),
        ] {
            assert_eq!(mask.apply(text), masked);
        }
    }
}
