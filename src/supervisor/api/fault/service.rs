//! What `run` and `crash-test` do to the user's service, its input and its dependencies.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceFault {
    Kill,
    /// SIGTERM.
    Stop,
    /// The service has exited by itself.
    Exit,
    SecondInstance,
    /// The test joins the group of the service.
    ExtraMember,
    Pause,
    Resume,
    BadInput,
    /// Inputs are deleted before the service has fetched them.
    ExpiredInput,
    /// With the dependency's own port.
    Dependency(u16, DependencyFault),
}

/// A number counts the messages that the service has sent for its latest input, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DependencyFault {
    HoldMessage(u32),
    HoldResponse(u32),
    FailMessage(u32),
    LoseResponse(u32),
    /// One SQL statement gets a deadlock error, or one HTTP request gets status 503.
    RejectStatement,
    /// Each statement of one shape gets the error of [`Self::RejectStatement`], until [`Self::Up`].
    RejectRepeatedly,
    RejectAll,
    /// A client that requires TLS then fails to connect once.
    DeclineTls,
    HoldAll,
    Down,
    Up,
}

impl fmt::Display for ServiceFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Dependency(port, fault) = self {
            return write!(f, "{fault} port {port}");
        }
        f.write_str("app-")?;
        self.serialize(f)
    }
}

impl fmt::Display for DependencyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HoldMessage(number) => write!(f, "hold message {number} to"),
            Self::HoldResponse(number) => write!(f, "hold response {number} from"),
            Self::FailMessage(number) => write!(f, "fail message {number} to"),
            Self::LoseResponse(number) => write!(f, "lose response {number} from"),
            Self::RejectStatement => f.write_str("error response from"),
            Self::RejectRepeatedly => f.write_str("lasting error response from"),
            Self::RejectAll => f.write_str("error for all messages to"),
            Self::DeclineTls => f.write_str("decline TLS to"),
            Self::HoldAll => f.write_str("hold all messages to"),
            Self::Down => f.write_str("cut off"),
            Self::Up => f.write_str("restore"),
        }
    }
}
