//! The console's files, which are part of the program.

/// Pairs the names of files in `broker/console/web` with their bytes.
macro_rules! files {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../../web/", $name))),)*]
    };
}

const FILES: &[(&str, &[u8])] = files![
    "api.js",
    "format.js",
    "icon.svg",
    "index.html",
    "main.js",
    "marks.js",
    "pages/access.js",
    "pages/broker.js",
    "pages/capacity.js",
    "pages/cluster.js",
    "pages/group.js",
    "pages/groups.js",
    "pages/login.js",
    "pages/messages.js",
    "pages/mirrors.js",
    "pages/overview.js",
    "pages/produce.js",
    "pages/reset.js",
    "pages/settings.js",
    "pages/subject.js",
    "pages/subjects.js",
    "pages/topic.js",
    "pages/topics.js",
    "pages/traffic.js",
    "pages/transactions.js",
    "pages/trim.js",
    "parts/basics.js",
    "parts/chart.js",
    "parts/dialogs.js",
    "parts/difference.js",
    "parts/forms.js",
    "parts/icons.js",
    "parts/payload.js",
    "parts/table.js",
    "preact.js",
    "route.js",
    "styles/base.css",
    "styles/pages.css",
    "styles/parts.css",
    "vendor/LICENSE-htm",
    "vendor/LICENSE-inter",
    "vendor/LICENSE-jsdiff",
    "vendor/LICENSE-preact",
    "vendor/LICENSE-uplot",
    "vendor/inter-latin-wght-normal.woff2",
    "vendor/jsdiff/diff/array.js",
    "vendor/jsdiff/diff/base.js",
    "vendor/jsdiff/util/yield.js",
    "vendor/standalone.module.js",
    "vendor/uPlot.esm.js",
    "vendor/uPlot.min.css",
];

/// The content type and the bytes of the file at `path`.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static [u8])> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix("/console/")? };
    let (name, bytes) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    };
    Some((kind, bytes))
}
