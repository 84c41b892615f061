//! Determines which snapshot a call reads, from its consistency mode and from the time in `quorate-at`, if any.
//!
//! Invariant: a call is exempt from floors (the minimum consistency levels of object types) only if it names one exact
//! snapshot, by a time or by a zookie.

use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, Revision, TimestampMs};
use quorate_state_machine::FeatureLevel;

use super::Backend;
use crate::consistency::requirement;
use crate::{Call, Consistency};

impl Backend {
    /// The requirement on the view of a call that asks for `consistency`.
    pub(crate) async fn requirement(&self, call: Call, consistency: &Consistency) -> Result<Requirement, Error> {
        const TWO_STATES: &str = "the zookie of the request does not name the state at quorate-at; omit one of them";
        const OLDER: &str = "at_exact_snapshot names an older state than quorate-zookie asks for; omit one of them";
        const NO_STATE: &str =
            "quorate-past needs the state that it is about: add quorate-at, or use at_exact_snapshot";
        let views = self.views()?;
        let own = match consistency {
            // The call has these zookies already, and knows those of a copy's primary.
            Consistency::AtLeastAsFresh(_) if call.zookie_version.is_some() && call.is_full => {
                Requirement::FullyConsistent
            }
            Consistency::AtLeastAsFresh(_) if call.zookie_version.is_some() => {
                Requirement::AtLeastAsFresh(call.at_least)
            }
            _ => requirement(consistency, |zookie| views.zookie_origin(zookie))?,
        };
        let mut asked = call.strengthen(own);
        if let Some(time) = call.past.at {
            // Boxed, or this rare future would enlarge the future of every check.
            let then = Requirement::AtExactSnapshot(Box::pin(self.revision_at(call, time)).await?);
            // The zookie of an earlier answer about the same time makes sure that both are of one state.
            let has_zookie = matches!(consistency, Consistency::AtLeastAsFresh(_) | Consistency::AtExactSnapshot(_));
            if has_zookie && asked != then {
                return Err(Error::new(ErrorCode::InvalidArgument, TWO_STATES));
            }
            asked = then;
        }
        let refusal = match asked {
            Requirement::AtExactSnapshot(revision) if revision >= call.at_least => return Ok(asked),
            Requirement::AtExactSnapshot(_) if call.past.at.is_some() => TWO_STATES,
            Requirement::AtExactSnapshot(_) => OLDER,
            _ if call.past.is_declared => NO_STATE,
            _ => return Ok(asked),
        };
        Err(Error::new(ErrorCode::InvalidArgument, refusal))
    }

    /// The revision of the state that the call's store had at `time`.
    async fn revision_at(&self, call: Call, time: TimestampMs) -> Result<Revision, Error> {
        self.require_level(call.deadline, FeatureLevel::PROVENANCE, "queries by time need").await?;
        let views = self.views()?;
        // A node that has applied a later entry has all that came before, unless that entry's time is yet to be repaired.
        if views.log_time() <= time || views.log_time() >= views.now() {
            views.view(call.store, Requirement::FullyConsistent, call.deadline).await?;
        }
        let now = views.now();
        if time > now {
            let time = time.to_rfc3339();
            let now = now.to_rfc3339();
            let message = format!("{time} is in the future: it is {now} on this node; name an earlier time");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let changes = self.changes()?;
        self.pool.run(call.deadline, move || changes.revision_at(call.store, time)).await
    }
}
