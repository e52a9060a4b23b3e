//! Suggests the side of a rule that reads the ids in a store to which the service has connected.

use chronik_application::PostgresSettings;
use chronik_application::crash_test::{Server, UsedDependency};

/// For each kind of store that rules cannot read themselves: the beginning of its scheme, its usual port, and a command
/// that prints its ids. The user must replace the words in capitals.
const LISTING_COMMANDS: [(&str, u16, &str); 3] = [
    (
        "redis",
        6379,
        "redis-cli -h {host} -p {port} --scan --pattern 'PREFIX*' | sed s/^PREFIX//",
    ),
    (
        "mysql",
        3306,
        "mysql -h {host} -P {port} -u USER -N -e 'select COLUMN from DATABASE.TABLE'",
    ),
    (
        "mongodb",
        27017,
        "mongosh --quiet mongodb://{host}:{port}/DATABASE --eval 'db.COLLECTION.find().forEach(doc => print(doc.FIELD))'",
    ),
];
const LOOPBACK: &str = "127.0.0.1";

pub(super) fn is_postgres(server: &Server) -> bool {
    let scheme = server.scheme.as_deref();
    is_of_kind(
        scheme,
        server.address.port(),
        "postgres",
        PostgresSettings::USUAL_PORT,
    )
}

pub(super) fn is_postgres_dependency(dependency: &UsedDependency) -> bool {
    let port = dependency.address.port;
    is_of_kind(
        dependency.scheme.as_deref(),
        port,
        "postgres",
        PostgresSettings::USUAL_PORT,
    )
}

fn is_of_kind(scheme: Option<&str>, port: u16, kind: &str, usual_port: u16) -> bool {
    scheme.map_or(port == usual_port, |scheme| scheme.contains(kind))
}

/// The command that prints the ids in a server, if its scheme or its port is that of a known kind of store.
fn listing_command(scheme: Option<&str>, host: &str, port: u16) -> Option<String> {
    let (.., command) = LISTING_COMMANDS
        .iter()
        .find(|(kind, usual_port, _)| is_of_kind(scheme, port, kind, *usual_port))?;
    // MySQL's client takes `localhost` for its Unix socket.
    let host = if host == "localhost" { LOOPBACK } else { host };
    Some(
        command
            .replace("{host}", host)
            .replace("{port}", &port.to_string()),
    )
}

/// The right side of a rule that reads this server, if it is a known kind of store.
pub(super) fn output_in(server: &Server) -> Option<String> {
    let address = server.address;
    if is_postgres(server) {
        return Some(format!(
            "postgresql://USER:PASSWORD@{address}/DATABASE#TABLE.COLUMN"
        ));
    }
    let host = if address.ip().is_loopback() {
        LOOPBACK.into()
    } else {
        address.ip().to_string()
    };
    let command = listing_command(server.scheme.as_deref(), &host, address.port())?;
    Some(format!("exec:{command}"))
}

/// Like [`output_in`], for a dependency. The image of a store has its client program.
pub(super) fn output_in_dependency(dependency: &UsedDependency) -> Option<String> {
    let address = &dependency.address;
    let command_for = |host| listing_command(dependency.scheme.as_deref(), host, address.port);
    Some(if dependency.is_compose_service {
        let command = command_for(LOOPBACK)?;
        format!("exec:docker compose exec -T {} {command}", address.host)
    } else {
        format!("exec:{}", command_for(&address.host)?)
    })
}
