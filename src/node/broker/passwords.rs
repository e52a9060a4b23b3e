//! The passwords of the users: those of the project file, unless an administrator has changed them since (KIP-554).

use chronik_model::security::{Mechanism, Secret};
use chronik_ports::panics::contain_blocking;

use crate::cluster::Cluster;
use crate::metadata::scram::ScramCredential;

enum StoredPassword {
    OfProject(Secret),
    Salted(ScramCredential),
}

/// `None` if the user cannot log in with this mechanism.
pub(super) async fn scram_credential(
    cluster: &Cluster,
    mechanism: Mechanism,
    user: &str,
) -> Option<ScramCredential> {
    await_changes(cluster).await;
    match stored_password(cluster, mechanism, user)? {
        StoredPassword::Salted(credential) => Some(credential),
        StoredPassword::OfProject(password) => {
            contain_blocking(move || ScramCredential::of_password(mechanism, &password)).await
        }
    }
}

/// Whether a Kafka client could log in with this password, by any mechanism of the cluster.
pub(super) async fn is_valid(cluster: &Cluster, user: &str, password: &str) -> bool {
    await_changes(cluster).await;
    for mechanism in cluster.spec().security.options.login_mechanisms() {
        let is_right = match stored_password(cluster, mechanism, user) {
            None => false,
            Some(StoredPassword::OfProject(stored)) => stored.matches(password.as_bytes()),
            Some(StoredPassword::Salted(credential)) => {
                let password = Secret(password.to_owned());
                let salting = contain_blocking(move || credential.is_of(mechanism, &password));
                salting.await.unwrap_or(false)
            }
        };
        if is_right {
            return true;
        }
    }
    false
}

/// Another node may just have changed a user. Without a majority, the local state decides.
async fn await_changes(cluster: &Cluster) {
    Box::pin(cluster.confirm_metadata()).await;
}

fn stored_password(cluster: &Cluster, mechanism: Mechanism, user: &str) -> Option<StoredPassword> {
    let image = cluster.image();
    if let Some(changed) = image
        .scram_users
        .get(user)
        .and_then(|changes| changes.get(&mechanism))
    {
        return changed.clone().map(StoredPassword::Salted);
    }
    let password = cluster.spec().security.password_of(user.as_bytes())?;
    Some(StoredPassword::OfProject(password.clone()))
}
