//! A TCP server that the service needs, such as a database, and how the service is pointed at its relay.

mod idle_messages;
mod listener;
mod postgres;
mod protocol;
mod refusal;
mod relay;
mod summary;

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::LazyLock;

use chronik_model::HostPort;
pub(super) use listener::RelayListener;
pub(super) use protocol::Protocol;
use regex::Regex;
pub(super) use relay::{
    DependencyRelay, HeldMessage, HeldRejection, HeldResponse, HoldScope, HoldTarget, MessageId,
    Statement,
};

const LOCALHOST: &str = "localhost";
const LOOPBACK: &str = "127.0.0.1";
/// By the beginning of the scheme of a URL.
const DEFAULT_PORTS: [(&str, u16); 9] = [
    ("postgres", 5432),
    ("mysql", 3306),
    ("mariadb", 3306),
    ("redis", 6379),
    ("mongodb", 27017),
    ("sqlserver", 1433),
    ("amqp", 5672),
    ("https", 443),
    ("http", 80),
];

/// A URL; `port=5432` with an optional `host=` after or before it; `HOST:PORT`, also after `@` or `(`; a port alone.
static ADDRESS_FORMS: LazyLock<[Regex; 5]> = LazyLock::new(|| {
    [
        r"(?<scheme>[\w+]+)://(?:[^/;]*@)?(?<host>[\w.-]+|\[[\w:]+\])(?::(?<port>\d+))?(?:[/?;]|$)",
        r"(?i)\bport=(?<port>\d+).*\b(?:host|server)=(?<host>[\w.-]+)",
        r"(?i)(?:\b(?:host|server)=(?<host>[\w.-]+).*)?\bport=(?<port>\d+)",
        r"^(?:.*[@(])?(?<host>[\w.-]+|\[[\w:]+\]):(?<port>\d+)(?:[/),]|$)",
        r"^(?<port>\d+)$",
    ]
    .map(|form| Regex::new(form).expect("the pattern is valid"))
});

/// A TCP host among the keywords of libpq, which may leave out the port. Any other host means a Unix socket.
static LIBPQ_HOST: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?:^|\s)host=\w").expect("the pattern is valid"));

/// It has no `Debug`, because the value of a variable may contain a password.
#[derive(Clone)]
pub struct Dependency {
    pub host: String,
    pub port: u16,
    redirect: Redirect,
}

#[derive(Clone)]
enum Redirect {
    /// The service is configured for this port.
    Port(u16),
    Variable(AddressVariable),
    /// The test has started this compose service, and a proxy with its name leads to the relay. The port is the one in
    /// its container.
    Proxy(HostPort),
}

/// A variable from which the service takes the address of a dependency.
#[derive(Clone)]
struct AddressVariable {
    name: String,
    value: String,
    host: HostPlace,
    /// Empty, and behind the host, if the value relies on a default port.
    port: Range<usize>,
}

#[derive(Clone)]
enum HostPlace {
    InValue(Range<usize>),
    /// The name of a second variable, such as `DB_HOST` beside `DB_PORT`.
    Variable(String),
    /// The service connects to localhost.
    Implied,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DependencyError {
    #[error("a dependency is the name of a variable, or RELAY_PORT:[HOST:]PORT")]
    Syntax,
    #[error("the variable {0} is not set")]
    Unset(String),
    #[error("the variable {0} must hold a URL with one host, HOST:PORT, or a port")]
    NoAddress(String),
}

impl Dependency {
    /// Parses `5433:5432`, `5433:db:5432`, or the name of a variable, whose value `lookup` returns.
    pub fn parse(
        text: &str,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, DependencyError> {
        let is_name =
            !text.starts_with(|letter: char| letter.is_ascii_digit()) && !text.contains([':', '=']);
        if !is_name {
            return Self::of_ports(text).ok_or(DependencyError::Syntax);
        }
        let mut value = lookup(text).ok_or_else(|| DependencyError::Unset(text.into()))?;
        if LIBPQ_HOST.is_match(&value) && value.contains("dbname=") && !value.contains("port=") {
            value.push_str(" port=5432");
        }
        let dependency = Self::of_variable(text, &value)
            .ok_or_else(|| DependencyError::NoAddress(text.into()))?;
        Ok(dependency.with_host_variable(lookup))
    }

    fn with_host_variable(mut self, lookup: impl Fn(&str) -> Option<String>) -> Self {
        if let Redirect::Variable(variable) = &mut self.redirect
            && matches!(variable.host, HostPlace::Implied)
            && let Some(name) = variable
                .name
                .strip_suffix("PORT")
                .map(|prefix| format!("{prefix}HOST"))
            && let Some(host) = lookup(&name).filter(|host| HostPort::is_host(host))
        {
            variable.host = HostPlace::Variable(name);
            self.host = host;
        }
        self
    }

    /// The server that a URL names; `None` if it has no address.
    pub fn of_url(url: &str) -> Option<Self> {
        Self::parse("URL", |_| Some(url.to_owned())).ok()
    }

    /// A server that the test has started as a compose service. The service dials `name`, and this machine reaches it at
    /// `address`.
    pub(super) fn of_compose_service(name: HostPort, address: HostPort) -> Self {
        Self {
            host: address.host,
            port: address.port,
            redirect: Redirect::Proxy(name),
        }
    }

    /// The name of its compose service with the port in the container, if the test has started it.
    pub(super) fn compose_service(&self) -> Option<&HostPort> {
        match &self.redirect {
            Redirect::Proxy(name) => Some(name),
            Redirect::Port(_) | Redirect::Variable(_) => None,
        }
    }

    /// `HOST:PORT` as the user knows it.
    pub(super) fn name(&self) -> String {
        self.compose_service()
            .map_or_else(|| self.address(), ToString::to_string)
    }

    fn of_ports(text: &str) -> Option<Self> {
        let (relay, address) = text.split_once(':')?;
        let (host, port) = address.rsplit_once(':').unwrap_or((LOCALHOST, address));
        Some(Self {
            host: host.to_owned(),
            port: port.parse().ok()?,
            redirect: Redirect::Port(relay.parse().ok().filter(|port| *port > 0)?),
        })
    }

    fn of_variable(name: &str, value: &str) -> Option<Self> {
        let found = ADDRESS_FORMS.iter().find_map(|form| form.captures(value))?;
        let host = found.name("host");
        let (port, place): (u16, Range<usize>) = match found.name("port") {
            Some(port) => (port.as_str().parse().ok()?, port.range()),
            None => (
                default_port(found.name("scheme")?.as_str())?,
                host?.end()..host?.end(),
            ),
        };
        Some(Self {
            host: host.map_or(LOCALHOST, |host| host.as_str()).to_owned(),
            port,
            redirect: Redirect::Variable(AddressVariable {
                name: name.to_owned(),
                value: value.to_owned(),
                host: host.map_or(HostPlace::Implied, |host| HostPlace::InValue(host.range())),
                port: place,
            }),
        })
    }

    /// The name of the variable that has its address; `None` if the service is configured for the relay's port.
    pub fn variable_name(&self) -> Option<&str> {
        match &self.redirect {
            Redirect::Port(_) | Redirect::Proxy(_) => None,
            Redirect::Variable(variable) => Some(&variable.name),
        }
    }

    /// The scheme of the URL in its variable, in lower case.
    pub(super) fn scheme(&self) -> Option<String> {
        let Redirect::Variable(variable) = &self.redirect else {
            return None;
        };
        let (scheme, _) = variable.value.split_once("://")?;
        Some(scheme.to_lowercase())
    }

    /// The text for `--dependency` that names this dependency. `None` if it needs no option.
    pub(super) fn option_value(&self) -> Option<String> {
        match &self.redirect {
            Redirect::Port(port) => Some(format!("{port}:{}", self.address())),
            Redirect::Variable(variable) => Some(variable.name.clone()),
            Redirect::Proxy(_) => None,
        }
    }

    /// The name of its variable, if that has only a port, so that the relay has to be on localhost.
    pub(super) fn variable_without_host(&self) -> Option<&str> {
        match &self.redirect {
            Redirect::Variable(AddressVariable {
                name,
                host: HostPlace::Implied,
                ..
            }) => Some(name),
            _ => None,
        }
    }

    /// Points a URL at the server itself if it has the relay's fixed port, as the service's own URL then does.
    pub fn bypass_relay(&self, url: &str) -> String {
        match Self::of_variable("", url) {
            Some(named) if named.port == self.relay_port() => {
                url.replace(&named.address(), &self.address()).replace(
                    &format!("port={}", named.port),
                    &format!("port={}", self.port),
                )
            }
            _ => url.to_owned(),
        }
    }

    /// `HOST:PORT` of the server itself.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The port for the relay; 0 for any.
    pub(super) fn relay_port(&self) -> u16 {
        match self.redirect {
            Redirect::Port(port) => port,
            Redirect::Variable(_) | Redirect::Proxy(_) => 0,
        }
    }

    /// The host at which a service on this machine reaches the relay. A certificate may be for the name localhost.
    pub(super) fn local_relay_host(&self) -> &'static str {
        if self.host == LOCALHOST {
            LOCALHOST
        } else {
            LOOPBACK
        }
    }

    /// The names and values of the variables that point the service at another address.
    pub(super) fn variables(&self, host: &str, port: u16) -> Vec<(String, String)> {
        match &self.redirect {
            Redirect::Port(_) | Redirect::Proxy(_) => Vec::new(),
            Redirect::Variable(variable) => variable.pointed_at(host, port),
        }
    }
}

impl AddressVariable {
    fn pointed_at(&self, host: &str, port: u16) -> Vec<(String, String)> {
        let colon = if self.port.is_empty() { ":" } else { "" };
        let mut edits = vec![(self.port.clone(), format!("{colon}{port}"))];
        let mut variables = Vec::new();
        match &self.host {
            HostPlace::InValue(place) => edits.push((place.clone(), host.to_owned())),
            HostPlace::Variable(name) => variables.push((name.clone(), host.to_owned())),
            HostPlace::Implied => {}
        }
        // An edit moves the text behind it.
        edits.sort_by_key(|(place, _)| Reverse(place.start));
        let mut value = self.value.clone();
        for (place, text) in edits {
            value.replace_range(place, &text);
        }
        variables.push((self.name.clone(), value));
        variables
    }
}

fn default_port(scheme: &str) -> Option<u16> {
    let (_, port) = DEFAULT_PORTS
        .iter()
        .find(|(start, _)| scheme.starts_with(start))?;
    Some(*port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_in_a_variable_changes() {
        for (value, address, redirected) in [
            ("5432", "localhost:5432", "7"),
            ("port=5 host=db", "db:5", "port=7 host=127.0.0.1"),
            ("cache:6379", "cache:6379", "127.0.0.1:7"),
            (
                "postgres://u:5432@db:5432/x",
                "db:5432",
                "postgres://u:5432@127.0.0.1:7/x",
            ),
            (
                "jdbc:mysql://localhost/x?a=b",
                "localhost:3306",
                "jdbc:mysql://localhost:7/x?a=b",
            ),
            ("http://[::1]:81", "[::1]:81", "http://127.0.0.1:7"),
            ("u:12@tcp(db:3306)/x", "db:3306", "u:12@tcp(127.0.0.1:7)/x"),
            (
                "host=db user=u port=5 dbname=x",
                "db:5",
                "host=127.0.0.1 user=u port=7 dbname=x",
            ),
        ] {
            let dependency = Dependency::parse("URL", |_| Some(value.into())).unwrap();
            assert_eq!(dependency.address(), address);
            let variables = dependency.variables(dependency.local_relay_host(), 7);
            assert_eq!(variables, [("URL".into(), redirected.into())]);
        }
    }

    #[test]
    fn a_port_takes_its_host_from_the_variable_beside_it() {
        let lookup = |name: &str| match name {
            "DB_PORT" => Some("5432".into()),
            "DB_HOST" => Some("db".into()),
            _ => None,
        };
        let dependency = Dependency::parse("DB_PORT", lookup).unwrap();
        assert_eq!(dependency.address(), "db:5432");
        assert_eq!(
            dependency.variables("relay", 7),
            [
                ("DB_HOST".into(), "relay".into()),
                ("DB_PORT".into(), "7".into())
            ]
        );
    }

    #[test]
    fn a_url_with_the_port_of_the_relay_is_pointed_at_the_server() {
        let dependency = Dependency::parse("5433:db:5432", |_| None).unwrap();
        assert_eq!(
            dependency.bypass_relay("postgres://u@localhost:5433/x"),
            "postgres://u@db:5432/x"
        );
        assert_eq!(
            dependency.bypass_relay("postgres://other:54330/x"),
            "postgres://other:54330/x"
        );
    }

    #[test]
    fn a_dependency_needs_two_ports_or_a_variable_with_an_address() {
        let parse = |text| {
            Dependency::parse(text, |name| {
                (name == "FILE").then(|| "sqlite:///x.db".into())
            })
            .map(|found| found.address())
        };
        assert_eq!(parse("5433:5432").unwrap(), "localhost:5432");
        assert_eq!(parse("5433:db:5432").unwrap(), "db:5432");
        assert_eq!(parse("5432"), Err(DependencyError::Syntax));
        assert_eq!(parse("URL"), Err(DependencyError::Unset("URL".into())));
        assert_eq!(
            parse("FILE"),
            Err(DependencyError::NoAddress("FILE".into()))
        );
    }
}
