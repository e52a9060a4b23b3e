//! The settings of the authorizer, which applies the ACLs.

use super::Settings;
use crate::acl::Principal;

const SUPER_USERS: &str = "super.users";
const ALLOW_WITHOUT_ACL: &str = "allow.everyone.if.no.acl.found";

impl Settings {
    pub const AUTHORIZER: &str = "authorizer.class.name";
    pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    /// The settings that decide who may do what.
    pub const AUTHORIZER_KEYS: [&str; 3] = [Self::AUTHORIZER, SUPER_USERS, ALLOW_WITHOUT_ACL];

    /// Gives the [`Self::AUTHORIZER_KEYS`] their defaults.
    pub fn reset_authorizer(&mut self) {
        self.0
            .retain(|key, _| !Self::AUTHORIZER_KEYS.contains(&key.as_str()));
    }

    /// Whether the brokers apply ACLs.
    pub fn has_authorizer(&self) -> bool {
        self.get(Self::AUTHORIZER)
            .is_some_and(|class| !class.is_empty())
    }

    /// Whether `super.users` names the principal.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.get(SUPER_USERS)
            .is_some_and(|list| list.split(';').any(|user| user.trim() == principal.0))
    }

    /// Whether everyone may use a resource that has no ACL.
    pub fn allows_without_acl(&self) -> bool {
        self.flag(ALLOW_WITHOUT_ACL, false)
    }
}
