//! Produces one record to a given broker, without a leader lookup and without retries.

use std::time::Duration;

use chronik_client::producer::{Acks, produce_request};
use chronik_client::{BrokerAddress, Connection};
use chronik_protocol::records::BatchBuilder;

/// Producer id used by [`numbered`].
const PRODUCER: i64 = 4_000_000;

/// Produces one record with acks=all and returns its offset.
pub(crate) async fn one(
    addr: &BrokerAddress,
    of: (&str, u32),
    value: &[u8],
    timeout: Duration,
) -> Result<i64, String> {
    Box::pin(put(addr, of, (BatchBuilder::new(), value), timeout)).await
}

/// Like [`one`], from an idempotent producer with the given sequence number.
pub(crate) async fn numbered(
    addr: &BrokerAddress,
    of: (&str, u32),
    sequence: i32,
    timeout: Duration,
) -> Result<i64, String> {
    let batch = BatchBuilder::new().producer(PRODUCER, 0, sequence);
    Box::pin(put(addr, of, (batch, b"numbered"), timeout)).await
}

async fn put(
    addr: &BrokerAddress,
    (topic, partition): (&str, u32),
    (mut batch, value): (BatchBuilder, &[u8]),
    timeout: Duration,
) -> Result<i64, String> {
    let words = |error: chronik_client::ClientError| error.to_string();
    batch.push(0, None, Some(value), &[]);
    let request = produce_request(topic, [(partition, batch.build())], Acks::All, timeout);
    let connection = Connection::connect(addr, timeout).await.map_err(words)?;
    let answer = connection.call(request, timeout).await;
    let mut topics = answer.map_err(words)?.responses;
    let answered = topics
        .pop()
        .and_then(|mut topic| topic.partition_responses.pop())
        .ok_or("the response has no partition")?;
    match answered.error_code {
        0 => Ok(answered.base_offset),
        code => Err(format!("error {code}")),
    }
}
