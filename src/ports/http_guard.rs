//! Accepts requests from local tools and pages only. A foreign `Host` (DNS rebinding) or `Origin`
//! is rejected.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_model::security::{OWN_MECHANISM, Security};
use http::{HeaderMap, Request, StatusCode, header};

pub const LOCAL_ONLY: &str = "only requests to localhost, 127.0.0.1 or [::1] are allowed";

/// Passes a request on if [`is_local`] accepts it, and else returns the status and the text of the response.
#[expect(
    clippy::unused_async,
    reason = "axum's `map_request` takes an async function"
)]
pub async fn local_only<B>(request: Request<B>) -> Result<Request<B>, (StatusCode, String)> {
    if is_local(request.headers()) {
        return Ok(request);
    }
    Err((StatusCode::FORBIDDEN, format!("{LOCAL_ONLY}\n")))
}

/// Whether an HTTP request's `Host` header, and its `Origin` header if present, name this machine. This check blocks
/// requests from foreign web pages, including DNS rebinding attacks.
pub fn is_local(headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let origin = headers
        .get(header::ORIGIN)
        .map(|origin| origin.to_str().unwrap_or_default());
    host.is_some_and(local_authority)
        && origin.is_none_or(|origin| origin.strip_prefix("http://").is_some_and(local_authority))
}

/// Whether a request comes from a program that has dialed one of `hosts`, or a name that only containers resolve. DNS
/// rebinding needs a public name, which has a dot, and a page cannot write without an `Origin`.
pub fn is_from_container(headers: &HeaderMap, hosts: &BTreeSet<String>) -> bool {
    let authority = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let is_known =
        |name: &str| !name.contains('.') || name.ends_with(".internal") || hosts.contains(name);
    authority.map(host_of).is_some_and(is_known) && !headers.contains_key(header::ORIGIN)
}

fn local_authority(authority: &str) -> bool {
    matches!(host_of(authority), "localhost" | "127.0.0.1" | "[::1]")
}

fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => authority,
    }
}

/// Whether a request has the Basic credentials (RFC 7617) that the cluster requires, if it requires any.
pub fn is_authenticated(headers: &HeaderMap, security: &Security) -> bool {
    let has_password = || {
        let (_scheme, encoded) = headers
            .get(header::AUTHORIZATION)?
            .to_str()
            .ok()?
            .split_once(' ')?;
        let credentials = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
        let (user, password) = credentials.split_once(':')?;
        let expected = if user == OWN_MECHANISM {
            &security.token
        } else {
            security.password_of(user.as_bytes())?
        };
        Some(expected.matches(password.as_bytes()))
    };
    !security.options.has_authentication() || has_password() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &'static str, origin: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        headers
    }

    #[test]
    fn a_container_may_use_its_own_names_but_a_web_page_may_not() {
        let hosts = BTreeSet::from(["registry.test".to_owned()]);
        for host in [
            "registry:8081",
            "registry.test",
            "host.docker.internal:8081",
        ] {
            assert!(is_from_container(&headers(host, None), &hosts), "{host}");
            assert!(
                !is_from_container(&headers(host, Some("null")), &hosts),
                "{host}"
            );
        }
        assert!(!is_from_container(
            &headers("evil.example:8081", None),
            &hosts
        ));
    }

    #[test]
    fn the_http_guard_accepts_loopback_host_and_origin_headers() {
        for host in [
            "localhost",
            "localhost:9094",
            "127.0.0.1:9094",
            "[::1]:9094",
        ] {
            assert!(is_local(&headers(host, None)), "{host}");
        }
        assert!(is_local(&headers(
            "localhost:9094",
            Some("http://localhost:9095")
        )));
    }

    #[test]
    fn an_http_request_with_a_non_local_host_or_origin_header_is_rejected() {
        for host in [
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:9094",
            "0.0.0.0",
        ] {
            assert!(!is_local(&headers(host, None)), "{host}");
        }
        assert!(!is_local(&headers(
            "localhost",
            Some("http://evil.example")
        )));
        assert!(!is_local(&headers("localhost", Some("null"))));
        assert!(!is_local(&HeaderMap::new()));
    }
}
