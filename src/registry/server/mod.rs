//! The Schema Registry, with Confluent's REST API. docs/design/schema-registry.md has the reasons for its design.
//!
//! ```text
//! HTTP ──▶ queue ──▶ one thread: `routes` computes the response and the changes ──▶ `store` ──▶ compacted topic
//! ```

mod error;
mod request;
mod routes;
mod state;
mod store;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitStatus;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chronik_client::BrokerProfile;
use chronik_client::admin::BrokerAddresses;
use chronik_model::{ClientListener, ClusterSpec};
use chronik_ports::{BindError, bind_address, bind_loopback, http_guard};
use futures::future::join_all;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use self::error::RegistryError;
use self::request::ApiRequest;
use self::store::Store;
use crate::schema::{MAX_SCHEMA_BYTES, STACK_BYTES};

/// With this many requests waiting, the bodies of further ones are not read.
const MAX_QUEUED: usize = 64;
/// A schema grows when it is quoted as a JSON string.
const MAX_BODY_BYTES: usize = 2 * MAX_SCHEMA_BYTES;

type Result<T> = std::result::Result<T, RegistryError>;

/// Parses a [`Bundle`](crate::schema::Bundle), given as JSON, in a child process, and returns how that process ended.
pub type SchemaTrial = Box<dyn Fn(&[u8]) -> io::Result<ExitStatus> + Send + Sync>;

struct QueuedRequest {
    request: ApiRequest,
    response: oneshot::Sender<Result<Value>>,
}

/// Opens the registry's port, and returns the future that serves it; `None` if the cluster has no registry. Fails if
/// the port cannot be bound or the thread cannot start.
pub fn start(
    spec: &ClusterSpec,
    trial: SchemaTrial,
) -> io::Result<Option<impl Future<Output = ()> + use<>>> {
    let Some(port) = spec.ports.0[0].registry else {
        return Ok(None);
    };
    let listeners = listen(spec, port).map_err(io::Error::other)?;
    let (queue, requests) = mpsc::channel(MAX_QUEUED);
    let store = Store::new(
        BrokerAddresses::direct(&spec.ports.0, &BrokerProfile::of(spec)),
        trial,
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    // The thread ends when the queue is dropped.
    std::thread::Builder::new()
        .name("schema-registry".into())
        .stack_size(STACK_BYTES)
        .spawn(move || runtime.block_on(work(store, requests)))?;
    let container_hosts = spec.containers.as_ref().map(ClientListener::hosts);
    let router = Router::new()
        .fallback(respond)
        .layer(axum::middleware::map_request_with_state(
            container_hosts,
            check_host,
        ))
        .with_state(queue);
    let servers = join_all(
        listeners
            .into_iter()
            .map(|listener| axum::serve(listener, router.clone()).into_future()),
    );
    Ok(Some(async { drop(servers.await) }))
}

fn listen(spec: &ClusterSpec, local_port: u16) -> std::result::Result<Vec<TcpListener>, BindError> {
    let mut listeners = bind_loopback(local_port)?;
    if let Some(containers) = &spec.containers {
        for port in spec.container_registry_ports() {
            let address = SocketAddr::from((containers.address, port));
            if Some(address) != spec.ports.0[0].registry_address() {
                listeners.push(bind_address(address)?);
            }
        }
    }
    Ok(listeners)
}

/// The names of containers count on loopback too, because Docker Desktop forwards their connections to it.
async fn check_host(
    State(container_hosts): State<Option<BTreeSet<String>>>,
    request: Request,
) -> std::result::Result<Request, (StatusCode, String)> {
    if container_hosts.is_some_and(|hosts| http_guard::is_from_container(request.headers(), &hosts))
    {
        return Ok(request);
    }
    http_guard::local_only(request).await
}

async fn respond(State(queue): State<mpsc::Sender<QueuedRequest>>, request: Request) -> Response {
    let (status, body) = match submit(&queue, request).await {
        Ok(Value::String(schema)) => (StatusCode::OK, schema),
        Ok(json) => (StatusCode::OK, json.to_string()),
        Err(error) => (error.status(), error.body().to_string()),
    };
    (
        status,
        [("content-type", "application/vnd.schemaregistry.v1+json")],
        body,
    )
        .into_response()
}

async fn submit(queue: &mpsc::Sender<QueuedRequest>, request: Request) -> Result<Value> {
    let (head, body) = request.into_parts();
    let place = queue.reserve().await.map_err(|_| RegistryError::Internal)?;
    let body = tokio::time::timeout(store::REQUEST_TIMEOUT, to_bytes(body, MAX_BODY_BYTES))
        .await
        .map_err(|_| RegistryError::Malformed("the body is incomplete".into()))?
        .map_err(|_| RegistryError::TooLarge)?;
    let (sender, response) = oneshot::channel();
    place.send(QueuedRequest {
        request: ApiRequest::parse(head.method.as_str(), &head.uri, &body)?,
        response: sender,
    });
    response.await.map_err(|_| RegistryError::Internal)?
}

async fn work(mut store: Store, mut requests: mpsc::Receiver<QueuedRequest>) {
    while let Some(QueuedRequest { request, response }) = requests.recv().await {
        if !response.is_closed() {
            drop(response.send(execute(&mut store, &request).await));
        }
    }
}

async fn execute(store: &mut Store, request: &ApiRequest) -> Result<Value> {
    store.load().await?;
    if request.may_write() {
        store.flush().await?;
    }
    let mut changes = Vec::new();
    let response = catch_unwind(AssertUnwindSafe(|| {
        routes::handle(store.state(), request, &mut changes)
    }))
    .map_err(|_panic| RegistryError::Internal)??;
    if !changes.is_empty() {
        store.write(changes).await?;
    }
    Ok(response)
}
