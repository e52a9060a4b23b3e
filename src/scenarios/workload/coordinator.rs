//! Sends requests to the coordinator of a group or a transactional id, and repeats them until the
//! answer is final.

use std::sync::Arc;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::{Api, CallError, Connection, ErrorCode};
use chronik_model::NodeId;

use super::{ANSWER_TIMEOUT, RunContext};

/// An earlier transaction is ending: the same coordinator answers soon.
const WAITS: [i16; 2] = [
    51, // CONCURRENT_TRANSACTIONS
    88, // UNSTABLE_OFFSET_COMMIT
];

#[derive(Debug)]
pub(super) struct CoordinatorClient {
    context: RunContext,
    key_type: CoordinatorOf,
    key: Arc<str>,
    connected: Option<(NodeId, Connection)>,
    attempts: usize,
}

/// The final answer to a request.
#[derive(Debug)]
pub(super) struct FinalAnswer<A> {
    pub answer: A,
    /// The error code in the answer; 0 for none.
    pub code: i16,
    pub broker: NodeId,
    /// Whether an earlier attempt may have had an effect.
    pub is_repeated: bool,
}

impl CoordinatorClient {
    /// Creates a client for the coordinator of `key`. `key_type` says whether `key` is a consumer group id or a
    /// transactional id. The client connects on first use.
    pub(super) fn new(context: &RunContext, key_type: CoordinatorOf, key: Arc<str>) -> Self {
        Self {
            context: context.clone(),
            key_type,
            key,
            connected: None,
            attempts: 0,
        }
    }

    /// Sends `request` to the coordinator, and returns the first response that is a success or a non-retriable error.
    /// Retries without limit after connection failures, timeouts and retriable errors. `error_code_of` extracts the
    /// Kafka error code from a response.
    pub(super) async fn call<R: Api + Clone>(
        &mut self,
        request: R,
        error_code_of: impl Fn(&R::Answer) -> i16,
    ) -> FinalAnswer<R::Answer> {
        let mut is_repeated = false;
        loop {
            let timeout = self.context.recorder.extend_timeout(ANSWER_TIMEOUT);
            if let Ok((broker, connection)) = self.connection().await {
                let answer = connection.call(request.clone(), timeout).await;
                let known = answer.map(|answer| (error_code_of(&answer), answer));
                match known {
                    Ok((error_code_of, _)) if WAITS.contains(&error_code_of) => {}
                    Ok((error_code_of, answer))
                        if !ErrorCode(error_code_of).is_retriable() || error_code_of == 0 =>
                    {
                        return FinalAnswer {
                            answer,
                            code: error_code_of,
                            broker,
                            is_repeated,
                        };
                    }
                    _ => (self.connected, is_repeated) = (None, true),
                }
            }
            tokio::time::sleep(self.context.recorder.retry_pause()).await;
        }
    }

    /// Sends `request` to the coordinator until the response has no error, without a time limit. `error_code_of`
    /// extracts the error code from a response.
    pub(super) async fn call_until_ok<R: Api + Clone>(
        &mut self,
        request: R,
        error_code_of: impl Fn(&R::Answer) -> i16,
    ) -> FinalAnswer<R::Answer> {
        loop {
            let answer = self.call(request.clone(), &error_code_of).await;
            if answer.code == 0 {
                return answer;
            }
            tokio::time::sleep(self.context.recorder.retry_pause()).await;
        }
    }

    /// The connection to the coordinator. Without one, asks the next broker for the coordinator.
    async fn connection(&mut self) -> Result<(NodeId, &Connection), CallError> {
        if self.connected.is_none() {
            self.attempts += 1;
            let timeout = self.context.recorder.extend_timeout(ANSWER_TIMEOUT);
            let brokers = &self.context.brokers;
            let next = brokers.values().nth(self.attempts % brokers.len());
            let admin = Admin::connect(next.expect("a cluster has a broker"), timeout).await?;
            let found = admin.find_coordinator(self.key_type, &self.key).await?;
            let connection = Connection::open(&found.addr, timeout).await?;
            self.connected = Some((found.node, connection));
        }
        let (node, connection) = self.connected.as_ref().expect("it is connected now");
        Ok((*node, connection))
    }
}
