//! Decides who may use an HTTP port.
//!
//! The ports listen on loopback, but a web page in the user's browser can reach them too. The header `Host` reveals a
//! page that uses DNS rebinding. The header `Origin` reveals any other page, because browsers send it with each request
//! that can write.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_model::security::{OWN_MECHANISM, Security};

const FOREIGN_HOST: &str = "only requests to localhost, 127.0.0.1 or [::1] are allowed\n";
const FOREIGN_PAGE: &str = "requests from other web pages are not allowed\n";
const NO_PASSWORD: &str =
    "this cluster requires the user and password that `chronik-dev env` prints\n";

/// The clients that may use a port. The default allows programs on this machine, and pages that the port itself has served.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The host names that containers dial. `None` if containers do not use the port.
    pub container_hosts: Option<BTreeSet<String>>,
    /// If these options require authentication, each request needs Basic credentials (RFC 7617).
    pub security: Option<Security>,
}

/// Passes an allowed request on.
pub(super) async fn check(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    if let Some(reason) = access.refusal(request.headers()) {
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let mut response = if access.is_authenticated(request.headers()) {
        next.run(request).await
    } else {
        let challenge = [(
            header::WWW_AUTHENTICATE,
            r#"Basic realm="chronik-dev", charset="UTF-8""#,
        )];
        (StatusCode::UNAUTHORIZED, challenge, NO_PASSWORD).into_response()
    };
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl Access {
    /// For a port that shows records: it needs a password if the Kafka port does.
    pub fn for_records(security: &Security) -> Self {
        Self {
            container_hosts: None,
            security: Some(security.clone()),
        }
    }

    /// Why a request with these headers is forbidden; `None` if it is allowed.
    fn refusal(&self, headers: &HeaderMap) -> Option<&'static str> {
        let text = |name| Some(headers.get(name)?.to_str().unwrap_or_default());
        let Some(dialed) = text(header::HOST).filter(|dialed| self.allows_host(dialed)) else {
            return Some(FOREIGN_HOST);
        };
        let is_allowed = text(header::ORIGIN).is_none_or(|origin| is_own_page(origin, dialed));
        (!is_allowed).then_some(FOREIGN_PAGE)
    }

    /// DNS rebinding needs a public name, which has a dot. The names of containers count on loopback too, because
    /// Docker Desktop forwards their connections to it.
    fn allows_host(&self, authority: &str) -> bool {
        let name = host_name(authority);
        let is_for_containers = |hosts: &BTreeSet<String>| {
            !name.contains('.') || name.ends_with(".internal") || hosts.contains(name)
        };
        is_loopback(name) || self.container_hosts.as_ref().is_some_and(is_for_containers)
    }

    fn is_authenticated(&self, headers: &HeaderMap) -> bool {
        self.security
            .as_ref()
            .filter(|security| security.options.has_authentication())
            .is_none_or(|security| has_password(headers, security) == Some(true))
    }
}

fn is_own_page(origin: &str, dialed: &str) -> bool {
    origin.strip_prefix("http://") == Some(dialed) && is_loopback(host_name(dialed))
}

fn is_loopback(name: &str) -> bool {
    matches!(name, "localhost" | "127.0.0.1" | "[::1]")
}

fn host_name(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => authority,
    }
}

/// `None` if the credentials are missing or malformed, or name an unknown user.
fn has_password(headers: &HeaderMap, security: &Security) -> Option<bool> {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(access: &Access, host: &str, origin: Option<&str>) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        access.refusal(&headers).is_none()
    }

    #[test]
    fn a_container_may_use_its_own_names_but_a_web_page_may_not() {
        let access = Access {
            container_hosts: Some(BTreeSet::from(["registry.test".to_owned()])),
            ..Access::default()
        };
        for host in [
            "registry:8081",
            "registry.test",
            "host.docker.internal:8081",
        ] {
            assert!(allows(&access, host, None), "{host}");
            assert!(!allows(&access, host, Some("null")), "{host}");
            assert!(
                !allows(&access, host, Some(&format!("http://{host}"))),
                "{host}"
            );
            assert!(!allows(&Access::default(), host, None), "{host}");
        }
        assert!(!allows(&access, "evil.example:8081", None));
    }

    #[test]
    fn only_a_loopback_name_is_allowed_as_the_host() {
        let access = Access::default();
        for host in [
            "localhost",
            "localhost:9094",
            "127.0.0.1:9094",
            "[::1]:9094",
        ] {
            assert!(allows(&access, host, None), "{host}");
        }
        for host in [
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:9094",
            "0.0.0.0",
        ] {
            assert!(!allows(&access, host, None), "{host}");
        }
        assert_eq!(access.refusal(&HeaderMap::new()), Some(FOREIGN_HOST));
    }

    #[test]
    fn only_a_page_of_the_same_port_is_allowed_as_the_origin() {
        let access = Access::default();
        assert!(allows(
            &access,
            "localhost:9095",
            Some("http://localhost:9095")
        ));
        for origin in [
            "http://localhost:9195",
            "http://evil.example:9095",
            "https://localhost:9095",
            "null",
        ] {
            assert!(!allows(&access, "localhost:9095", Some(origin)), "{origin}");
        }
    }
}
