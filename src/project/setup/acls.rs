//! Brings the ACLs of a running cluster to the state of a project file.

use super::{ProjectSetup, SetupError};

impl ProjectSetup<'_> {
    /// Creates the ACLs of the file, and deletes those that an earlier version of the file had. `reset` also deletes those
    /// that clients have created. An ACL that stays is never missing in between, so running clients are not denied.
    pub(super) async fn set_acls(&mut self) -> Result<(), SetupError> {
        let wanted = &self.project.acls;
        if !self.has_authorizer {
            if self.project.has_acls {
                self.note("the cluster was started without ACLs, so those of the file apply only after `down` and `up`".into());
            }
            return Ok(());
        }
        // After an interruption, the next run must know of each ACL that this one may have created.
        self.state.acls.extend(wanted.iter().cloned());
        self.dir.save_project_state(&self.state)?;
        self.run_admin("set the ACLs", async |admin| {
            let controller = admin.controller().await?;
            let present = controller.acls().await?;
            let obsolete: Vec<_> = present
                .difference(wanted)
                .filter(|acl| self.may_delete || self.state.acls.contains(acl))
                .cloned()
                .collect();
            // Even if none is missing, this waits until all nodes have the change of an attempt that has timed out.
            controller
                .create_acls(&wanted.iter().cloned().collect::<Vec<_>>())
                .await?;
            if !obsolete.is_empty() {
                controller.delete_acls(&obsolete).await?;
            }
            Ok(())
        })
        .await?;
        self.state.acls.clone_from(wanted);
        Ok(())
    }
}
