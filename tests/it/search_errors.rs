//! The search port rejects invalid requests, and gives the reason.

use std::net::SocketAddr;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::search::{all_found, get, orders, post};
use crate::support::cluster::{NODES, SOON};

#[tokio::test]
async fn an_invalid_search_is_rejected_with_a_reason() {
    let cluster = orders().await;
    let addr = cluster.search(NODES[1]);
    assert_invalid_requests_rejected(addr).await;
    let output = cluster.try_run("search nope x").await;
    assert_eq!((output.code, output.error_code()), (Some(5), "NO_TOPIC"));
    for query in ["search orders (x", "search orders --sort _score"] {
        let output = cluster.try_run(query).await;
        assert_eq!(
            (output.code, output.error_code()),
            (Some(2), "QUERY"),
            "{query}"
        );
    }
    assert_foreign_and_incomplete_requests_rejected(addr).await;
    all_found(addr).await;
}

/// Path, body, expected status and expected error type.
const WRONG: &str = r#"
/nope/_search | {} | 404 | index_not_found_exception
/orders/_search | {"wat": 1} | 400 | parsing_exception
/orders/_search?wat=1 | {} | 400 | illegal_argument_exception
/orders/_search | {"sort": ["_score"]} | 400 | illegal_argument_exception
/orders/_search | {"size": 10001} | 400 | illegal_argument_exception
/orders/_search | {"query": {"regexp": {"user.name": "(a{1000}){1000}"}}} | 400 | parsing_exception
/orders/_search | {"aggs": {"a": {"histogram": {"field": "amount", "interval": 0.00001}}}} | 400 | illegal_argument_exception
/orders/_update/1 | {} | 400 | illegal_argument_exception
"#;

async fn assert_invalid_requests_rejected(addr: SocketAddr) {
    for line in WRONG.lines().filter(|line| !line.is_empty()) {
        let [path, body, status, kind] = line.split(" | ").collect::<Vec<_>>().try_into().unwrap();
        let body = serde_json::from_str(body).unwrap();
        let (answered, answer) = post(addr, path, &body).await.unwrap();
        assert_eq!(answered.to_string(), status, "{line}: {answer}");
        assert_eq!(answer["error"]["type"], kind, "{line}: {answer}");
        assert_eq!(
            answer["error"]["root_cause"][0]["type"], kind,
            "{line}: {answer}"
        );
    }
    for (path, name) in [
        ("/_nodes", "[_nodes]"),
        ("/_msearch", "[_msearch]"),
        ("/_all/_msearch", "[_msearch]"),
        ("/orders/_doc/0-1", "[_doc]"),
        ("/orders/_mapping", "[_mapping]"),
        ("/_cat/indices", "[_cat]"),
        ("/orders", "[GET /orders]"),
    ] {
        let (status, answer) = get(addr, path).await;
        let reason = answer["error"]["reason"].as_str().unwrap();
        assert!(status == 400 && reason.starts_with(name), "{answer}");
    }
    let parens = format!("{}a{}", "(".repeat(1000), ")".repeat(1000));
    let deep = json!({ "query": { "query_string": { "query": parens } } });
    let (status, answer) = post(addr, "/orders/_search", &deep).await.unwrap();
    assert_eq!(
        (status, &answer["error"]["type"]),
        (400, &json!("parsing_exception")),
        "{answer}"
    );
    let large = json!({ "x": "y".repeat(10 << 20) });
    // The node may close the connection before the client has sent 10 MiB and reads the response.
    if let Ok((status, answer)) = post(addr, "/orders/_search", &large).await {
        assert_eq!(status, 413, "{answer}");
    }
}

async fn assert_foreign_and_incomplete_requests_rejected(addr: SocketAddr) {
    let ask = |headers: &str| {
        format!("GET /orders/_search HTTP/1.1\r\n{headers}Connection: close\r\n\r\n")
    };
    let foreign = "Host: localhost\r\nOrigin: http://evil.example\r\n";
    for headers in [
        "Host: evil.example\r\n",
        "Host: localhost.evil.example\r\n",
        foreign,
        "",
    ] {
        let answer = send_raw(addr, &ask(headers)).await;
        let status = answer.split_whitespace().nth(1).unwrap_or_default();
        assert!(matches!(status, "403" | "400"), "{headers}: {answer}");
    }
    let half_head = "GET /orders/_search HTTP/1.1\r\nHost: loc";
    let half_body =
        "POST /orders/_search HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{";
    let (to_head, to_body) = tokio::join!(send_raw(addr, half_head), send_raw(addr, half_body));
    assert!(!to_head.contains("200 OK"), "{to_head}");
    assert!(to_body.contains("408"), "{to_body}");
}

/// Sends `request` and returns everything received. The node must close the connection.
pub(crate) async fn send_raw(addr: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let ended = tokio::time::timeout(SOON * 6, stream.read_to_end(&mut answer)).await;
    ended.expect("the node closes").ok();
    String::from_utf8_lossy(&answer).into_owned()
}
