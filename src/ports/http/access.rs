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
use axum::response::{IntoResponse, Redirect, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_model::acl::Principal;
use chronik_model::security::{
    Credentials, ListenerSecurity, LoginError, OWN_MECHANISM, PasswordCheck, PendingLogin, Secret,
    Security,
};

const FOREIGN_HOST: &str = "only requests to localhost, 127.0.0.1 or [::1] are allowed\n";
const FOREIGN_PAGE: &str = "requests from other web pages are not allowed\n";
/// Clients of the Schema Registry show only an error in this form.
const NO_PASSWORD: &str = r#"{"error_code": 401, "message": "this port requires the name and the password of a user of the cluster (of registry_users for the Schema Registry); `chronik-dev env` prints one"}"#;
/// A browser sends credentials only after a refusal. Where a password is optional, this path provokes one.
const LOGIN_PATH: &str = "/_login";

/// The clients that may use a port. The default allows programs on this machine, and pages that the port itself has served.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The host names that containers dial. `None` if containers do not use the port.
    pub container_hosts: Option<BTreeSet<String>>,
    /// Without them, credentials are ignored.
    passwords: Option<Passwords>,
    requires_login: bool,
}

/// What Basic credentials (RFC 7617) are checked against.
#[derive(Debug, Clone)]
struct Passwords {
    /// The password of our own commands.
    token: Secret,
    of_users: Arc<dyn PasswordCheck>,
}

/// The names and passwords of `registry_users`. The brokers do not know these users.
#[derive(Debug)]
struct RegistryUsers(Vec<(String, Secret)>);

impl PasswordCheck for RegistryUsers {
    fn check<'a>(&'a self, credentials: &'a Credentials) -> PendingLogin<'a> {
        let is_known = self
            .0
            .iter()
            .any(|(user, password)| credentials.are(user, password));
        Box::pin(std::future::ready(
            is_known.then_some(()).ok_or(LoginError::Refused),
        ))
    }
}

/// The sender of a request. Each allowed request has it as an extension.
#[derive(Debug, Clone)]
pub enum Login {
    /// One of our own commands.
    SuperUser,
    /// `User:ANONYMOUS` without credentials.
    User(Principal),
}

/// Passes an allowed request on.
pub(super) async fn check(
    State(access): State<Arc<Access>>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Some(reason) = access.refusal(request.headers()) {
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let wants_login = request.uri().path() == LOGIN_PATH && access.passwords.is_some();
    let has_credentials = request.headers().contains_key(header::AUTHORIZATION);
    let mut response = match access.login(request.headers()).await {
        Ok(_) if wants_login && has_credentials => Redirect::to("/_ui").into_response(),
        Ok(login) if !wants_login => {
            request.extensions_mut().insert(login);
            next.run(request).await
        }
        Err(error @ LoginError::Unavailable(_)) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
        }
        Ok(_) | Err(LoginError::Refused) => {
            let challenge = [
                (
                    header::WWW_AUTHENTICATE,
                    r#"Basic realm="chronik-dev", charset="UTF-8""#,
                ),
                (header::CONTENT_TYPE, "application/json"),
            ];
            (StatusCode::UNAUTHORIZED, challenge, NO_PASSWORD).into_response()
        }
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
    /// For a port that shows records: it needs a password if the main listener does. `brokers` check each request's login.
    pub fn for_records(security: &Security, brokers: Arc<dyn PasswordCheck>) -> Self {
        Self::for_records_beside(&security.options.main, security, brokers)
    }

    /// For a port that shows records at the address of `listener`: it needs a password if that or the main listener does.
    pub fn for_records_beside(
        listener: &ListenerSecurity,
        security: &Security,
        brokers: Arc<dyn PasswordCheck>,
    ) -> Self {
        let requires_login =
            listener.has_authentication() || security.options.main.has_authentication();
        if !requires_login && !security.has_authorizer {
            return Self::default();
        }
        Self {
            container_hosts: None,
            passwords: Some(Passwords {
                token: security.token.clone(),
                of_users: brokers,
            }),
            requires_login,
        }
    }

    /// For the Schema Registry: it needs a password if it has users.
    pub fn for_registry(security: &Security) -> Self {
        let users = &security.options.registry_users;
        if users.is_empty() {
            return Self::default();
        }
        Self {
            container_hosts: None,
            passwords: Some(Passwords {
                token: security.token.clone(),
                of_users: Arc::new(RegistryUsers(users.clone())),
            }),
            requires_login: true,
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

    /// Fails if the credentials are wrong or cannot be checked, or if they are missing and required.
    async fn login(&self, headers: &HeaderMap) -> Result<Login, LoginError> {
        let (Some(header), Some(passwords)) = (headers.get(header::AUTHORIZATION), &self.passwords)
        else {
            let anonymous = Login::User(Principal::anonymous());
            return (!self.requires_login)
                .then_some(anonymous)
                .ok_or(LoginError::Refused);
        };
        let credentials = basic_credentials(header).ok_or(LoginError::Refused)?;
        if credentials.are(OWN_MECHANISM, &passwords.token) {
            return Ok(Login::SuperUser);
        }
        passwords.of_users.check(&credentials).await?;
        Ok(Login::User(Principal::user(&credentials.user)))
    }
}

fn basic_credentials(header: &HeaderValue) -> Option<Credentials> {
    let (_scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    let decoded = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some(Credentials {
        user: user.to_owned(),
        password: Secret(password.to_owned()),
    })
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
