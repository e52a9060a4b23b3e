//! The requests that a broker refuses because of its ACLs, or because it lacks a feature.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::acl::Denial;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    Denied(Box<Denial>),
    Unsupported(MissingFeature),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingFeature {
    ShareGroups,
    Quotas,
    Oauth,
    Kerberos,
    /// A version that Kafka 4 has removed too (KIP-896).
    OldVersion {
        api: String,
        version: i16,
    },
    /// An API that the broker does not offer, or a newer version than it offers.
    Request {
        api: String,
        version: i16,
    },
}

impl Refusal {
    /// Whether it fails the verdict. Each limit on refusals counts these separately, so that others cannot take their place.
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Denied(denial) if !denial.is_administrative)
    }

    /// What the user can do. The advice is here and not in `cli`, because the log of a node has it too.
    pub fn remedies(&self) -> Vec<String> {
        match self {
            Self::Denied(denial) => denial.remedies(),
            Self::Unsupported(feature) => vec![feature.remedy().to_owned()],
        }
    }
}

impl MissingFeature {
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::ShareGroups | Self::Quotas | Self::Request { .. } => {
                "start the cluster with --engine kafka, which runs Apache Kafka without SASL, TLS and ACLs"
            }
            Self::Oauth | Self::Kerberos => "let the client use PLAIN or SCRAM in your tests",
            Self::OldVersion { .. } => {
                "upgrade the client to the protocol of Kafka 2.1, or start the cluster with --engine kafka and Kafka 3"
            }
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(denial) => denial.fmt(f),
            Self::Unsupported(feature) => write!(
                f,
                "a client needs {feature}, which chronik-dev does not support"
            ),
        }
    }
}

impl fmt::Display for MissingFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShareGroups => f.write_str("share groups (KIP-932)"),
            Self::Quotas => f.write_str("quotas"),
            Self::Oauth => f.write_str("OAuth (OAUTHBEARER)"),
            Self::Kerberos => f.write_str("Kerberos (GSSAPI)"),
            Self::OldVersion { api, version } => write!(f, "the old version {version} of {api}"),
            Self::Request { api, version } => write!(f, "version {version} of {api}"),
        }
    }
}
