//! Keeps the key of a deleted store from reaching a later store of the same name. Only the keys and grants of a key file can,
//! since the cluster's own keys are bound to ids.

use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, StoreId, StoreName, StoreRef, StoreUlid};
use quorate_state_machine::ClusterKeys;

use crate::Call;
use crate::backend::Backend;

impl Backend {
    /// Why a store must not get `name`, if the key file names it. `own` has the id of the store, and of those that it is a copy of.
    pub(crate) async fn obstacle_to_name(
        &self,
        call: Call,
        name: &StoreName,
        own: &[StoreUlid],
    ) -> Result<Option<Error>, Error> {
        let Some(holder) = self.keyring.get().and_then(|keyring| keyring.file_key_for(name)) else { return Ok(None) };
        let views = self.views()?;
        views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
        // Not left to apply: the other store may be deleted in between.
        if let Some(other) = views.directory().find_store(&StoreRef::Name(name.clone()))? {
            let message = format!("the name {name} is already in use; choose another one");
            return Ok(
                (!own.contains(&other.ulid)).then(|| Error::new(ErrorCode::StoreExists, message).with("name", name))
            );
        }
        let former = ClusterKeys(views.key_values()).former_store(name)?;
        Ok(former.filter(|former| !own.contains(&former.ulid) && !own.contains(&former.origin)).map(|_| {
            let message = format!(
                "a deleted store had the name {name}, and the key file still gives it to {holder}, which would reach the new \
                 store; remove that from every key file, choose another name, or add --reuse-name"
            );
            Error::new(ErrorCode::WrongState, message).with("name", name)
        }))
    }
}
