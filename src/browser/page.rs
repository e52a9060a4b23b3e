//! `GET /_ui`: the HTML of the page, with its script and styles.
//!
//! The page is part of the binary. It loads nothing from other hosts and connects only to the port
//! that served it. It inserts the content of records as text, never as HTML.

use axum::response::{Html, IntoResponse, Response};

const HTML: &str = include_str!("ui/page.html");
const CSS: &str = include_str!("ui/page.css");
/// The file that starts the page comes last.
const SCRIPT: &str = concat!(
    include_str!("ui/elements.js"),
    include_str!("ui/cluster.js"),
    include_str!("ui/records.js"),
    include_str!("ui/produce.js"),
    include_str!("ui/chores.js"),
    include_str!("ui/tables.js"),
    include_str!("ui/search.js"),
    include_str!("ui/page.js"),
);

/// The content security policy: only the page's own script and styles run, and the page connects
/// only to its own origin. No other page can frame it, and the browser refuses to parse a string as HTML.
fn policy(nonce: &str) -> String {
    format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
}

pub(crate) async fn page() -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let html = HTML
        .replace("{{nonce}}", &nonce)
        .replace("{{css}}", CSS)
        .replace("{{script}}", SCRIPT);
    let policy = policy(&nonce);
    let headers = [
        ("content-security-policy", policy.as_str()),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ];
    (headers, Html(html)).into_response()
}
