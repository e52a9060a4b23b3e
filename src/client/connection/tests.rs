//! Tests the connection against a peer whose bytes the test writes.

use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, DeleteTopicsRequest,
};
use kafka_protocol::protocol::Encodable;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::*;
use crate::BrokerProfile;

const SOON: Duration = Duration::from_secs(5);

/// Returns a client connection and the broker's end of it.
async fn pair() -> (Connection, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let addr = BrokerProfile::anonymous().at(addr);
    let (client, accepted) = tokio::join!(Connection::connect(&addr, SOON), listener.accept());
    (client.unwrap(), accepted.unwrap().0)
}

/// Reads one request and returns its api key, version and correlation id.
async fn request(stream: &mut TcpStream) -> (i16, i16, i32) {
    let length = stream.read_i32().await.unwrap();
    let mut frame = vec![0; usize::try_from(length).unwrap()];
    stream.read_exact(&mut frame).await.unwrap();
    let mut frame = Bytes::from(frame);
    (frame.get_i16(), frame.get_i16(), frame.get_i32())
}

/// An ApiVersions response, identified by its throttle time.
fn answer(correlation: i32, throttle_time_ms: i32) -> BytesMut {
    let mut body = BytesMut::new();
    body.put_i32(correlation);
    ApiVersionsResponse::default()
        .with_throttle_time_ms(throttle_time_ms)
        .encode(&mut body, ApiVersionsRequest::VERSION)
        .unwrap();
    let mut frame = BytesMut::new();
    frame.put_i32(body.len() as i32);
    frame.put(body);
    frame
}

fn ask() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
}

#[tokio::test]
async fn pipelined_requests_each_get_their_own_response() {
    let (client, mut broker) = pair().await;
    let mut answers = Vec::new();
    for _ in 0..3 {
        answers.push(client.send(ask()).await.unwrap());
    }
    let mut reply = BytesMut::new();
    for throttle in [10, 20, 30] {
        let (key, version, correlation) = request(&mut broker).await;
        assert_eq!((key, version), (ApiKey::ApiVersions as i16, 3));
        reply.put(answer(correlation, throttle));
    }
    // All three responses, in pieces that end inside a length field and inside a body.
    for piece in reply.chunks(5) {
        broker.write_all(piece).await.unwrap();
        broker.flush().await.unwrap();
    }
    for (waiting, throttle) in answers.into_iter().zip([10, 20, 30]) {
        assert_eq!(waiting.await.unwrap().throttle_time_ms, throttle);
    }
    assert!(client.close_reason().is_none());
}

#[tokio::test]
async fn a_response_with_a_wrong_correlation_id_fails_all_requests_on_the_connection() {
    let (client, mut broker) = pair().await;
    let first = client.send(ask()).await.unwrap();
    let second = client.send(ask()).await.unwrap();
    let (_, _, correlation) = request(&mut broker).await;
    broker.write_all(&answer(correlation + 1, 0)).await.unwrap();
    assert!(matches!(first.await, Err(ClientError::Malformed { .. })));
    assert!(matches!(second.await, Err(ClientError::Malformed { .. })));
    let third = client.call(ask(), SOON).await;
    assert!(matches!(third, Err(ClientError::Malformed { .. })));
}

#[tokio::test]
async fn the_client_reports_an_invalid_frame_length_as_a_malformed_response() {
    for length in [-1, 3, i32::MAX] {
        let (client, mut broker) = pair().await;
        broker.write_all(&length.to_be_bytes()).await.unwrap();
        let answer = client.call(ask(), SOON).await;
        assert!(
            matches!(answer, Err(ClientError::Malformed { .. })),
            "{length}"
        );
    }
}

#[tokio::test]
async fn an_unsolicited_response_closes_the_connection() {
    let (client, mut broker) = pair().await;
    broker.write_all(&answer(99, 0)).await.unwrap();
    let answer = client.call(ask(), SOON).await;
    assert!(matches!(answer, Err(ClientError::Malformed { .. })));
}

#[tokio::test]
async fn a_closed_connection_fails_all_pending_requests() {
    let (client, mut broker) = pair().await;
    let first = client.send(ask()).await.unwrap();
    let second = client.send(ask()).await.unwrap();
    request(&mut broker).await;
    drop(broker);
    assert!(matches!(first.await, Err(ClientError::Closed { .. })));
    assert!(matches!(second.await, Err(ClientError::Closed { .. })));
    assert!(matches!(
        client.try_send(ask()),
        Err(ClientError::Closed { .. })
    ));
}

#[tokio::test]
async fn a_late_response_to_a_timed_out_request_is_not_returned_for_the_next_request() {
    let (client, mut broker) = pair().await;
    let late = client.call(ask(), Duration::from_millis(20)).await;
    assert!(matches!(late, Err(ClientError::Timeout { .. })));
    let next = client.send(ask()).await.unwrap();
    for throttle in [1, 2] {
        let (_, _, correlation) = request(&mut broker).await;
        broker
            .write_all(&answer(correlation, throttle))
            .await
            .unwrap();
    }
    assert_eq!(next.await.unwrap().throttle_time_ms, 2);
}

#[tokio::test]
async fn try_send_returns_busy_when_the_request_queue_is_full() {
    let (client, broker) = pair().await;
    let mut answers = Vec::new();
    let full = loop {
        match client.try_send(ask()) {
            Ok(answer) => answers.push(answer),
            Err(error) => break error,
        }
        assert!(answers.len() <= 3 * QUEUE);
    };
    assert!(matches!(full, ClientError::Busy { .. }));
    assert!(!client.has_room());
    drop(broker);
}

#[tokio::test]
async fn the_client_reports_an_undecodable_response_body_as_a_malformed_response() {
    let (client, mut broker) = pair().await;
    let waiting = client.send(ask()).await.unwrap();
    let (_, _, correlation) = request(&mut broker).await;
    let mut frame = BytesMut::new();
    frame.put_i32(5);
    frame.put_i32(correlation);
    frame.put_u8(0);
    broker.write_all(&frame).await.unwrap();
    assert!(matches!(waiting.await, Err(ClientError::Malformed { .. })));
}

#[tokio::test]
async fn connecting_to_a_port_without_a_listener_fails_with_connection_refused() {
    // The kernel never assigns this port, so no other test can listen on it.
    let addr = ([127, 0, 0, 1], 1).into();
    let refused = Connection::connect(&BrokerProfile::anonymous().at(addr), SOON)
        .await
        .unwrap_err();
    assert!(matches!(refused, ClientError::Refused { .. }));
}

/// Opens a connection to a broker that knows only version 0 of ApiVersions, and offers DeleteTopics up to
/// version 3. Returns the version in which the client then sends DeleteTopics.
async fn negotiated(profile: BrokerProfile) -> i16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = profile.at(listener.local_addr().unwrap());
    let broker = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let offered = ApiVersion::default()
            .with_api_key(ApiKey::DeleteTopics as i16)
            .with_max_version(3);
        for (version, code) in [(3, 35), (0, 0)] {
            let (_, asked, correlation) = request(&mut stream).await;
            assert_eq!(asked, version);
            let mut body = BytesMut::new();
            body.put_i32(correlation);
            let response = ApiVersionsResponse::default().with_api_keys(vec![offered.clone()]);
            response.with_error_code(code).encode(&mut body, 0).unwrap();
            stream.write_i32(body.len() as i32).await.unwrap();
            stream.write_all(&body).await.unwrap();
        }
        stream
    };
    let (connection, mut stream) = tokio::join!(Connection::open(&addr, SOON), broker);
    let connection = connection.unwrap();
    let _pending = connection
        .send(DeleteTopicsRequest::default())
        .await
        .unwrap();
    request(&mut stream).await.1
}

#[tokio::test]
async fn the_client_uses_the_brokers_highest_api_version_up_to_a_configured_cap() {
    assert_eq!(negotiated(BrokerProfile::anonymous()).await, 3);
    let capped = BrokerProfile {
        max_versions: [(ApiKey::DeleteTopics as i16, 2)].into(),
        ..BrokerProfile::anonymous()
    };
    assert_eq!(negotiated(capped).await, 2);
}

#[tokio::test]
async fn eof_in_the_middle_of_a_response_is_reported_as_a_closed_connection() {
    let (client, mut broker) = pair().await;
    let waiting = client.send(ask()).await.unwrap();
    let (_, _, correlation) = request(&mut broker).await;
    broker
        .write_all(&answer(correlation, 0)[..6])
        .await
        .unwrap();
    drop(broker);
    assert!(matches!(waiting.await, Err(ClientError::Closed { .. })));
}

#[tokio::test]
async fn the_client_omits_require_stable_if_the_broker_only_supports_offset_fetch_v6() {
    let (mut client, mut broker) = pair().await;
    client.highest.insert(ApiKey::OffsetFetch as i16, 6);
    let fetch = crate::group::offsets::fetch_request("g", "t", &[0]);
    let _pending = client.send(fetch.with_require_stable(true)).await.unwrap();
    assert_eq!(request(&mut broker).await.1, 6);
}

#[derive(Debug)]
struct NoObservation;

impl ResponseObserver for NoObservation {
    fn observe(&self, _: SocketAddr, _: &RequestKind, _: Result<&ResponseKind, &ClientError>) {}
}

#[tokio::test]
async fn a_protocol_checking_client_refuses_to_call_an_api_the_broker_does_not_advertise() {
    let (mut client, _broker) = pair().await;
    client.observer = Some(Arc::new(NoObservation));
    let refused = client.try_send(DeleteTopicsRequest::default()).unwrap_err();
    assert!(refused.to_string().ends_with("does not list DeleteTopics"));
    client.offered.insert(ApiKey::DeleteTopics as i16);
    assert!(client.try_send(DeleteTopicsRequest::default()).is_ok());
}
