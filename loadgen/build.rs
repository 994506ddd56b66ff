//! Embeds the commit hash, for `--version` and for reports. Without git the hash is `none`.
//! It is also `none` in a debug build, so that a commit does not make Cargo build the tests again.
//!
//! This is also the build script of the broker.

use std::path::Path;
use std::process::Command;

fn main() {
    // This path is valid from the directories of both packages.
    println!("cargo:rerun-if-changed=../loadgen/build.rs");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return println!("cargo:rustc-env=RINGLOG_COMMIT=none");
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = output.status.success().then(|| String::from_utf8(output.stdout).ok())??;
        Some(text.trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short=10", "HEAD"]).unwrap_or_else(|| "none".to_owned());
    println!("cargo:rustc-env=RINGLOG_COMMIT={commit}");
    // The log of HEAD grows with every commit and every checkout.
    let head_log = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    // Cargo would rebuild the package every time for a file that does not exist.
    if let Some(path) = head_log.filter(|path| Path::new(path).exists()) {
        println!("cargo:rerun-if-changed={path}");
    }
}
