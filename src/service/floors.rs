//! Reads and replaces the floors of a store. A *floor* is the minimum consistency level of queries about an object
//! type. `backend/read_context.rs` applies the floors to requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, Floor, Floors, Revision, TypeName, limits};
use quorate_state_machine::{FloorRefusal, SetFloors};

use crate::Call;
use crate::backend::{Backend, proposal_result};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FloorsAnswer {
    pub floors: Arc<Floors>,
    /// A snapshot at which the floors were in force.
    pub zookie: Zookie,
    /// Whether anybody is suspended in the store.
    pub has_suspensions: bool,
    /// The node's maximum staleness, which no floor can loosen.
    pub ceiling: Duration,
}

pub struct FloorService {
    backend: Arc<Backend>,
}

impl FloorService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    pub fn read_floors(&self, call: Call) -> BoxFuture<'_, Result<FloorsAnswer, Error>> {
        Box::pin(async move {
            let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let floors = self.backend.views()?.floors(read_context.store);
            // They may have been set after the view was taken.
            let zookie = self.backend.zookie(read_context.store, read_context.view.revision().max(floors.version))?;
            let has_suspensions = self.backend.views()?.suspensions().has_any_from(read_context.store, zookie.revision);
            self.backend.await_stable_state(call.deadline).await?;
            Ok(FloorsAnswer { floors, zookie, has_suspensions, ceiling: self.backend.views()?.ceiling() })
        })
    }

    /// Replaces the floors by `floors`, if `version` is still the active one. The zookie names the first state under
    /// them; its revision is their version.
    pub fn set_floors(
        &self,
        call: Call,
        version: Revision,
        floors: BTreeMap<TypeName, Floor>,
    ) -> BoxFuture<'_, Result<Zookie, Error>> {
        Box::pin(async move {
            check(&floors)?;
            let set = SetFloors { store: call.store, replaces: version, floors };
            let set = proposal_result::<SetFloors>(self.backend.propose(call, set.into()).await?)?;
            match set.outcome {
                Ok(()) => Ok(self.backend.receipt(call.store, set.revision, set.repeated)?.zookie),
                Err(FloorRefusal::Changed { current }) => {
                    let message = format!(
                        "the floors were not changed: their version is {current}, but the change is based on {version}; read \
                         them again, and repeat the change"
                    );
                    Err(Error::new(ErrorCode::Conflict, message).with("current_version", current))
                }
                Err(FloorRefusal::TooMany { limit }) => {
                    let message = format!("the floors were not changed: the limit for all stores together is {limit}");
                    Err(Error::new(ErrorCode::ResourceExhausted, message))
                }
            }
        })
    }
}

fn check(floors: &BTreeMap<TypeName, Floor>) -> Result<(), Error> {
    let count = floors.len();
    let max_floors = limits::FLOORS_PER_STORE;
    if count > max_floors {
        let message = format!("the request has {count} floors, but the limit is {max_floors}");
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    for (name, floor) in floors {
        let Floor::MaxStaleness(bound) = floor else { continue };
        if !(1..=u128::from(limits::FLOOR_STALENESS_MS)).contains(&bound.as_millis()) {
            let message =
                format!("the floor of `{name}` allows an age of {bound:?}; use 1ms to 24h, or fully_consistent");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
