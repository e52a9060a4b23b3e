//! `_msearch`: several searches in one request, each with a header line and a body line.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use serde_json::Value;

use super::api_request::{ApiRequest, parse_json};
use super::error::ErrorResponse;
use super::parse::{
    Params, RequestObject, TOPICS, invalid, list_contains, search_params, search_request,
    shorten_and_escape, string_list,
};
use super::search::{SearchTarget, run};
use super::topics::MissingTopicsPolicy;
use super::{Reply, SearchApi, now_ms, took};

const MOST: usize = 100;
const AT_ONCE: usize = 4;
/// Time limit for all searches of a request together.
const DEADLINE: Duration = Duration::from_secs(10);
/// Maximum size of a response.
const MAX_BYTES: usize = 16 << 20;
/// The keys of a header line that have the same meaning as a parameter of `_search`.
const OPTIONS: &str = "ignore_unavailable, allow_no_indices, expand_wildcards, preference, \
                       request_cache, search_type, ccs_minimize_roundtrips, \
                       allow_partial_search_results";

/// `GET|POST /{topics}/_msearch`: runs several searches and returns their responses in order. Fails on an invalid
/// parameter or a malformed body. The error of a single search becomes part of the response.
pub async fn msearch(api: &SearchApi, request: &ApiRequest) -> Reply {
    const KNOWN: &str = "max_concurrent_searches, max_concurrent_shard_requests, \
                         ccs_minimize_roundtrips, search_type, rest_total_hits_as_int";
    let begun = Instant::now();
    let params = Params::parse(request.query_string(), &[KNOWN, TOPICS])?;
    let plain_total = params.flag("rest_total_hits_as_int", false)?;
    let until = begun + DEADLINE;
    let searches = pairs(&request.body)?.into_iter();
    let responses = searches.map(|search| one(api, request, (search, plain_total), until));
    let mut responses = stream::iter(responses).buffered(AT_ONCE);
    let mut texts = String::new();
    while let Some(response) = responses.next().await {
        let text = match response {
            Ok(text) if texts.len() + text.len() > MAX_BYTES => {
                Err(ErrorResponse::illegal_argument(format!(
                    "the responses of this request are larger than {} MiB together",
                    MAX_BYTES >> 20
                )))
            }
            response => response,
        };
        if !texts.is_empty() {
            texts.push(',');
        }
        texts.push_str(&text.unwrap_or_else(|error| error.body().to_string()));
    }
    let took = took(begun);
    let text = format!("{{\"took\":{took},\"responses\":[{texts}]}}");
    Ok(request.reply_with_text(text))
}

/// Splits the body into pairs of header and body.
fn pairs(body: &[u8]) -> Result<Vec<(Value, Value)>, ErrorResponse> {
    let lines: Vec<&[u8]> = body.split(|byte| *byte == b'\n').collect();
    // Skips the empty part after the last line break. Other empty lines are valid headers: they
    // select the topics in the URL path.
    let lines = match lines.split_last() {
        Some((last, lines)) if last.iter().all(u8::is_ascii_whitespace) => lines,
        _ => &lines[..],
    };
    if lines.is_empty() || !lines.len().is_multiple_of(2) {
        return invalid("each search needs two lines, a header and a body");
    }
    if lines.len() / 2 > MOST {
        let reason = format!("a request can have at most {MOST} searches");
        return Err(ErrorResponse::illegal_argument(reason));
    }
    let pair = |pair: &[&[u8]]| Ok((parse_json(pair[0])?, parse_json(pair[1])?));
    lines.chunks_exact(2).map(pair).collect()
}

async fn one(
    api: &SearchApi,
    request: &ApiRequest,
    ((header, body), plain_total): ((Value, Value), bool),
    until: Instant,
) -> Result<String, ErrorResponse> {
    let (names, params) = target(&header)?;
    let mut search = search_request(&body, &params, now_ms())?;
    search.plain_total = plain_total;
    let until = until.min(Instant::now() + search.deadline);
    let target = SearchTarget {
        names: names.as_deref().or(request.topics()),
        missing: MissingTopicsPolicy::from_params(&params)?,
        style: request.json_format(),
        status: Some(200),
    };
    run(api, target, search, until).await
}

/// The topics and the parameters in a header.
fn target(header: &Value) -> Result<(Option<String>, Params), ErrorResponse> {
    let mut line = form_urlencoded::Serializer::new(String::new());
    let mut names = None;
    if !header.is_null() {
        for (key, value) in RequestObject::with_any_keys("msearch", header)?.entries() {
            if let "index" | "indices" = key {
                names = Some(string_list(key, value)?.join(","));
            } else if list_contains(OPTIONS, key) {
                let text = value.as_str().map(str::to_owned);
                line.append_pair(key, &text.unwrap_or_else(|| value.to_string()));
            } else {
                return invalid(format!(
                    "[msearch] unknown key [{}]",
                    shorten_and_escape(key)
                ));
            }
        }
    }
    Ok((names, search_params(&line.finish())?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_msearch_request_is_parsed_as_pairs_of_a_header_line_and_a_body_line() {
        let body = b"{\"index\":\"a\"}\n{\"size\":1}\n\n{}\n";
        let pairs = pairs(body).unwrap();
        assert_eq!(pairs.len(), 2);
        assert_eq!(target(&pairs[0].0).unwrap().0.as_deref(), Some("a"));
        assert_eq!(pairs[1].0, Value::Null);
    }

    #[test]
    fn a_multi_search_request_is_rejected_if_a_header_line_has_no_body_line() {
        for body in [&b""[..], b"\n", b"{}\n", b"{}\n{}\n{}\n", b"{\n{}\n"] {
            assert!(pairs(body).is_err(), "{body:?}");
        }
        let many = b"{}\n{}\n".repeat(MOST + 1);
        assert!(pairs(&many).is_err());
        assert!(target(&json!({ "routing": "x" })).is_err());
    }
}
