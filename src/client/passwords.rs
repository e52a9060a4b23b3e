//! Lets the brokers check the logins of search and of the browser page, because only the brokers know the current users.

use std::time::Duration;

use chronik_model::acl::Principal;
use chronik_model::security::{
    Credentials, LoginError, PasswordCheck, PendingLogin, Secret, Security,
};
use chronik_model::{NodePorts, Settings};

use crate::admin::BrokerAddresses;
use crate::bootstrap::connect_any;
use crate::{BrokerProfile, Connection};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A broker closes the connection for a login above 16 KiB, which would look like a broker that is down.
const MAX_CREDENTIAL_BYTES: usize = 8 << 10;

#[derive(Debug)]
pub struct BrokerPasswords {
    brokers: BrokerAddresses,
    /// Without the token, so that a new connection is not logged in yet.
    before_login: BrokerProfile,
    token: Secret,
}

impl BrokerPasswords {
    pub fn new(nodes: &[NodePorts], security: &Security, settings: &Settings) -> Self {
        let profile = BrokerProfile::of_node(security, settings);
        Self {
            brokers: BrokerAddresses::direct(nodes, &profile),
            before_login: BrokerProfile {
                token: None,
                ..profile
            },
            token: security.token.clone(),
        }
    }

    /// Asks a broker that knows the controller, if there is one. An isolated broker may still know a deleted user.
    async fn ask(&self, Credentials { user, password }: &Credentials) -> Result<(), LoginError> {
        if user.contains('\0') || user.len() + password.0.len() > MAX_CREDENTIAL_BYTES {
            return Err(LoginError::Refused);
        }
        let (current, _) = connect_any(self.brokers.all(), CALL_TIMEOUT)
            .await
            .map_err(unavailable)?;
        let connection = Connection::connect(&self.before_login.at(current.addr()), CALL_TIMEOUT)
            .await
            .map_err(unavailable)?;
        let message = format!(
            "{}\0{}\0{}",
            self.token.0,
            Principal::user(user),
            password.0
        );
        let is_accepted = connection
            .log_in(message, CALL_TIMEOUT)
            .await
            .map_err(unavailable)?;
        is_accepted.then_some(()).ok_or(LoginError::Refused)
    }
}

impl PasswordCheck for BrokerPasswords {
    fn check<'a>(&'a self, credentials: &'a Credentials) -> PendingLogin<'a> {
        Box::pin(self.ask(credentials))
    }
}

fn unavailable(cause: impl std::error::Error) -> LoginError {
    LoginError::Unavailable(cause.to_string())
}
