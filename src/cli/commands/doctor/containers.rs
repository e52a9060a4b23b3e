//! Checks whether a container can connect to this machine. A firewall often prevents that.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Output;
use std::time::Duration;

use chronik_model::defaults::{FORWARDER_IMAGE, FORWARDER_LABEL};
use chronik_model::host_for_containers;
use chronik_supervisor::shell_output;
use tokio::time::timeout;

use super::checks::{Finding, Severity};
use crate::cli::context::container_options::container_bridge;

const CHECK: &str = "containers";
/// The time for Docker to start a container, and for that container to connect.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// The exit code of socat after an error. Docker's own errors have codes from 125.
const NOT_CONNECTED: i32 = 1;

/// Connects from a container of the forwarder's image, if Docker has that image already.
pub(super) async fn check() -> Finding {
    if !exit_code("exec docker version")
        .await
        .is_ok_and(|code| code == 0)
    {
        return Finding::good(
            CHECK,
            "Docker does not answer, which matters only for services in containers",
        );
    }
    let Some(address) = container_bridge() else {
        return Finding::good(CHECK, "Docker runs, but its bridge is not on this machine")
            .with_problem(
                Severity::Poor,
                "with Docker Desktop, set listen = \"127.0.0.1\" in [containers] of chronik.toml",
            );
    };
    let inspect = format!("exec docker image inspect {FORWARDER_IMAGE}");
    if !exit_code(&inspect).await.is_ok_and(|code| code == 0) {
        let why = format!(
            "Docker lacks the image for the check; `docker pull {FORWARDER_IMAGE}` gets it"
        );
        return Finding::unknown(CHECK, why);
    }
    match find_blocked_network(address).await {
        Ok(None) => Finding::good(CHECK, format!("a container has connected to {address}")),
        Ok(Some(network)) => Finding::good(CHECK, format!("a container in the network {network} cannot connect to {address}")).with_problem(
            Severity::Poor,
            format!("let the firewall accept connections from containers, as with `sudo ufw allow from 172.16.0.0/12 to {address}`"),
        ),
        Err(error) => Finding::unknown(CHECK, error),
    }
}

/// Tries the default network and those of all forwarders, because a firewall can have a rule for each bridge.
async fn find_blocked_network(address: Ipv4Addr) -> io::Result<Option<String>> {
    let listener = TcpListener::bind((address, 0))?;
    let target = format!(
        "{}:{}",
        host_for_containers(address),
        listener.local_addr()?.port()
    );
    let of_forwarders = format!(
        "docker ps --all --filter label={FORWARDER_LABEL} --format '{{{{.Networks}}}}' | tr , ' '"
    );
    let external = "docker network inspect --format '{{if not .Internal}}{{.Name}}{{end}}'";
    let listed = output(&format!("{external} bridge $({of_forwarders}) | sort -u")).await?;
    if listed.stdout.trim_ascii().is_empty() {
        return Err(io::Error::other("Docker lists no network"));
    }
    for network in String::from_utf8_lossy(&listed.stdout).split_whitespace() {
        let connect = format!(
            "--entrypoint socat {FORWARDER_IMAGE} -u /dev/null TCP:{target},connect-timeout=2"
        );
        match exit_code(&format!(
            "exec docker run --rm --network '{network}' {connect}"
        ))
        .await?
        {
            0 => {}
            NOT_CONNECTED => return Ok(Some(network.to_owned())),
            code => {
                return Err(io::Error::other(format!(
                    "`docker run {FORWARDER_IMAGE}` has exited with code {code}"
                )));
            }
        }
    }
    Ok(None)
}

async fn output(script: &str) -> io::Result<Output> {
    timeout(PROBE_TIMEOUT, shell_output(script, &[])).await?
}

async fn exit_code(script: &str) -> io::Result<i32> {
    let output = output(script).await?;
    output
        .status
        .code()
        .ok_or_else(|| io::Error::other(output.status.to_string()))
}
