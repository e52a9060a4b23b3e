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

use std::io;
use std::process::ExitStatus;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use chronik_client::BrokerProfile;
use chronik_client::admin::BrokerAddresses;
use chronik_model::ClusterSpec;
use chronik_ports::http::{self, Access, BodyError};
use chronik_ports::panics::contain;
use chronik_ports::{BindError, bind_address, bind_loopback};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use self::error::RegistryError;
use self::request::ApiRequest;
use self::store::{REQUEST_TIMEOUT, Store};
use crate::schema::STACK_BYTES;

/// With this many requests waiting, the bodies of further ones are not read.
const MAX_QUEUED: usize = 64;

/// The paths of the requests of a project's setup begin with this.
pub(crate) const SETUP_PATH_PREFIX: &str = "/_chronik/setup";

type Result<T> = std::result::Result<T, RegistryError>;

/// Parses a [`Bundle`](crate::schema::Bundle), given as JSON, in a child process, and returns how that process ended.
pub type SchemaTrial = Box<dyn Fn(&[u8]) -> io::Result<ExitStatus> + Send + Sync>;

struct QueuedRequest {
    request: ApiRequest,
    is_from_setup: bool,
    response: oneshot::Sender<Result<Value>>,
}

#[derive(Clone)]
struct RequestQueue {
    requests: mpsc::Sender<QueuedRequest>,
    is_set_up: watch::Receiver<bool>,
}

/// Opens the registry's port, and returns the future that serves it; `None` if the cluster has no registry. Fails if
/// the port cannot be bound or the thread cannot start.
///
/// While `is_set_up` is false, only the requests of the project's setup are served, and others wait.
pub fn start(
    spec: &ClusterSpec,
    trial: SchemaTrial,
    is_set_up: watch::Receiver<bool>,
) -> io::Result<Option<impl Future<Output = ()> + use<>>> {
    let Some(port) = spec.ports.nodes[0].registry else {
        return Ok(None);
    };
    let listeners = listen(spec, port).map_err(io::Error::other)?;
    let (queue, requests) = mpsc::channel(MAX_QUEUED);
    let store = Store::new(
        BrokerAddresses::direct(&spec.ports.nodes, &BrokerProfile::for_setup(spec)),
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
    let mut access = Access::for_registry(&spec.security);
    access.container_hosts = Some(spec.container_hosts()).filter(|hosts| !hosts.is_empty());
    let queue = RequestQueue {
        requests: queue,
        is_set_up,
    };
    let routes = Router::new().fallback(respond).with_state(queue);
    Ok(Some(http::serve(listeners, routes, access)))
}

fn listen(spec: &ClusterSpec, local_port: u16) -> std::result::Result<Vec<TcpListener>, BindError> {
    let mut listeners = bind_loopback(local_port)?;
    for socket in spec.container_registry_sockets() {
        listeners.push(bind_address(socket)?);
    }
    Ok(listeners)
}

async fn respond(State(queue): State<RequestQueue>, request: Request) -> Response {
    let (status, body) = match submit(queue, request).await {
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

async fn submit(mut queue: RequestQueue, request: Request) -> Result<Value> {
    let (head, body) = request.into_parts();
    let setup_uri = without_setup_prefix(&head.uri);
    if setup_uri.is_none() {
        wait_until_set_up(&mut queue.is_set_up).await?;
    }
    let uri = setup_uri.as_ref().unwrap_or(&head.uri);
    let place = queue
        .requests
        .reserve()
        .await
        .map_err(|_| RegistryError::Internal)?;
    let body = http::read_body(body).await.map_err(|error| match error {
        BodyError::TooLarge => RegistryError::TooLarge,
        BodyError::Incomplete => RegistryError::Malformed(error.to_string()),
    })?;
    let (sender, response) = oneshot::channel();
    place.send(QueuedRequest {
        request: ApiRequest::parse(head.method.as_str(), uri, &body)?,
        is_from_setup: setup_uri.is_some(),
        response: sender,
    });
    response.await.map_err(|_| RegistryError::Internal)?
}

/// `None` if the request is not one of the project's setup.
fn without_setup_prefix(uri: &Uri) -> Option<Uri> {
    let path = uri.path_and_query()?.as_str();
    path.strip_prefix(SETUP_PATH_PREFIX)?.parse().ok()
}

async fn wait_until_set_up(is_set_up: &mut watch::Receiver<bool>) -> Result<()> {
    match timeout(REQUEST_TIMEOUT, is_set_up.wait_for(|is_set_up| *is_set_up)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(RegistryError::AwaitsSetup),
    }
}

async fn work(mut store: Store, mut requests: mpsc::Receiver<QueuedRequest>) {
    while let Some(queued) = requests.recv().await {
        if !queued.response.is_closed() {
            let result = execute(&mut store, &queued).await;
            drop(queued.response.send(result));
        }
    }
}

async fn execute(store: &mut Store, queued: &QueuedRequest) -> Result<Value> {
    let request = &queued.request;
    store.load().await?;
    if queued.is_from_setup {
        store.restore_topic().await?;
    }
    if request.may_write() {
        store.flush().await?;
    }
    let mut changes = Vec::new();
    let response = contain(|| routes::handle(store.state(), request, &mut changes))
        .map_err(|_panic| RegistryError::Internal)??;
    if !changes.is_empty() {
        store.write(changes).await?;
    }
    Ok(response)
}
