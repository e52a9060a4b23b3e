//! The supported Kafka APIs: their versions and messages.
//!
//! There is one row per API, in `client.rs` or `admin.rs`. The fields are those of Kafka's message
//! definitions, in their order:
//!
//! ```text
//! acks:int16                  a number; string, bytes, bool and uuid are the other types
//! records?:bytes              may be null
//! isr_nodes:[]int32           an array
//! brokers:[]{host:string}     an array of structures
//! session_id(7+):int32        exists in version 7 and later ones
//! replica_id(0-14):int32      exists in versions 0 to 14
//! cluster_id(12+, tag 0):...  a tagged field (KIP-482)
//! ```
//! Fields that no supported version has are omitted. The first flexible version (KIP-482) is not
//! listed, because the codec knows it.

mod admin;
mod client;

use kafka_protocol::messages::ApiKey;

use self::admin::ADMIN_APIS;
use self::client::CLIENT_APIS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SupportedApi {
    pub key: ApiKey,
    pub min: i16,
    pub max: i16,
    /// The oldest version in ApiVersions responses. Only Produce lists versions below `min`: old
    /// librdkafka versions turn compression off if version 0 is missing.
    pub advertised_min: i16,
    pub request: &'static str,
    pub response: &'static str,
}

const fn row(key: ApiKey, min: i16, max: i16) -> SupportedApi {
    SupportedApi {
        key,
        min,
        max,
        advertised_min: min,
        request: "",
        response: "",
    }
}

impl SupportedApi {
    const fn advertised_from(mut self, version: i16) -> Self {
        self.advertised_min = version;
        self
    }

    const fn request(mut self, fields: &'static str) -> Self {
        self.request = fields;
        self
    }

    const fn response(mut self, fields: &'static str) -> Self {
        self.response = fields;
        self
    }

    pub fn supports(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// All supported APIs.
pub const SUPPORTED_APIS: &[SupportedApi] = &ALL;

const ALL: [SupportedApi; CLIENT_APIS.len() + ADMIN_APIS.len()] = {
    let mut all = [CLIENT_APIS[0]; CLIENT_APIS.len() + ADMIN_APIS.len()];
    let mut at = 0;
    while at < all.len() {
        all[at] = if at < CLIENT_APIS.len() {
            CLIENT_APIS[at]
        } else {
            ADMIN_APIS[at - CLIENT_APIS.len()]
        };
        at += 1;
    }
    all
};

/// The row of [`SUPPORTED_APIS`] for an API key; `None` if the API is not supported.
pub fn supported_api(key: i16) -> Option<&'static SupportedApi> {
    SUPPORTED_APIS.iter().find(|row| row.key as i16 == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_version_of_the_broker_is_supported_by_the_kafka_protocol_crate() {
        for row in SUPPORTED_APIS {
            let codec = row.key.valid_versions();
            assert!(codec.min <= row.min && row.max <= codec.max, "{row:?}");
            assert!(row.advertised_min <= row.min, "{row:?}");
        }
    }

    #[test]
    fn looking_up_an_api_by_key_finds_every_supported_api_and_no_other() {
        for row in SUPPORTED_APIS {
            assert_eq!(supported_api(row.key as i16), Some(row));
        }
        assert_eq!(supported_api(-1), None);
        assert_eq!(
            supported_api(4),
            None,
            "LeaderAndIsr belongs to ZooKeeper's days"
        );
        assert_eq!(supported_api(i16::MAX), None);
    }

    #[test]
    fn the_broker_advertises_zero_as_the_minimum_produce_api_version() {
        let produce = supported_api(0).unwrap();
        assert_eq!(produce.advertised_min, 0);
        assert!(!produce.supports(2) && produce.supports(3));
        assert!(produce.supports(12) && !produce.supports(13));
    }
}
