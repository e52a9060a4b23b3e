//! Assertions about the JSON of `scenario`.

use serde_json::Value;

/// Checks that a scenario failed, and that a violation contains `what`.
pub(crate) fn assert_fails_for(what: &str, envelope: &Value) {
    assert_eq!(envelope["data"]["verdict"], "fail", "{envelope:#}");
    let anomalies = envelope["data"]["scenarios"][0]["anomalies"].as_array();
    let mut texts = anomalies
        .unwrap()
        .iter()
        .filter_map(|anomaly| anomaly["what"].as_str());
    assert!(texts.any(|text| text.contains(what)), "{envelope:#}");
}
