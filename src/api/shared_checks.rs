//! The checks of a bulk call that the node makes to itself for AuthZEN. They travel beside the message, in an extension of the
//! request: a message would need a copy of a shared context for each check.

use std::sync::Arc;

use quorate_convert::to_check_items;
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Error, Language};
use quorate_gate::bulk_check_request;
use quorate_service::CheckItem;

#[derive(Debug, Clone)]
pub(crate) struct SharedChecks(pub(crate) Arc<[CheckItem]>);

impl SharedChecks {
    /// The checks, with their names validated as those in a message are.
    pub(crate) fn validated(&self, language: Language) -> Result<Vec<CheckItem>, Error> {
        let names = self.0.iter().map(|check| CheckItem { context: CaveatContext::new(), ..check.clone() });
        let mut checks = to_check_items(language, &bulk_check_request(&names.collect::<Vec<_>>(), None).items)?;
        for (check, shared) in checks.iter_mut().zip(self.0.iter()) {
            check.context = shared.context.clone();
        }
        Ok(checks)
    }
}
