//! A TCP server that the service needs, such as a database, and how the service is pointed at its relay.

mod idle_messages;
mod listener;
mod postgres;
mod protocol;
mod relay;

use std::ops::Range;
use std::sync::LazyLock;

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
        r"(?<scheme>[a-z0-9+]+)://(?:[^/;]*@)?(?<host>[\w.-]+|\[[\w:]+\])(?::(?<port>\d+))?(?:[/?;]|$)",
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
    /// The service gets a variable with the relay's port between these texts.
    Variable {
        name: String,
        before: String,
        after: String,
    },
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
        Self::of_variable(text, &value).ok_or_else(|| DependencyError::NoAddress(text.into()))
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
        let mut before = value[..place.start].to_owned();
        before.extend(place.is_empty().then_some(':'));
        let mut after = value[place.end..].to_owned();
        // A certificate may be for the name localhost.
        if let Some(host) = host.filter(|host| host.as_str() != LOCALHOST) {
            match host.start().checked_sub(place.end) {
                Some(start) => after.replace_range(start..start + host.len(), LOOPBACK),
                None => before.replace_range(host.range(), LOOPBACK),
            }
        }
        Some(Self {
            host: host.map_or(LOCALHOST, |host| host.as_str()).to_owned(),
            port,
            redirect: Redirect::Variable {
                name: name.to_owned(),
                before,
                after,
            },
        })
    }

    /// The name of the variable that has its address; `None` if the service is configured for the relay's port.
    pub fn variable_name(&self) -> Option<&str> {
        match &self.redirect {
            Redirect::Port(_) => None,
            Redirect::Variable { name, .. } => Some(name),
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
            Redirect::Variable { .. } => 0,
        }
    }

    /// The variable that points the service at a relay on this port.
    pub(super) fn variable(&self, relay_port: u16) -> Option<(&str, String)> {
        match &self.redirect {
            Redirect::Port(_) => None,
            Redirect::Variable {
                name,
                before,
                after,
            } => Some((name, format!("{before}{relay_port}{after}"))),
        }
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
            assert_eq!(dependency.variable(7), Some(("URL", redirected.into())));
        }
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
