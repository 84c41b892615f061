//! Lists the suspensions of a subject (blocks that deny it everything) that were ended early or shortened, each with
//! the author of that change, as far as history is kept.

use std::cmp::Reverse;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::AnswerTypes;
use quorate_core::model::{Error, Revision, Suspension, SuspensionScope, TupleFilter, WriteRecord};
use quorate_state_machine::TrailRecord;

use super::HistoryService;
use super::deletions::named_resource;
use super::later_writes::previous;
use crate::backend::ReadPath;
use crate::{Call, Consistency};

const MAX_LIFTED: usize = 250;

/// A suspension that would still hold, and the change that ended it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiftedSuspension {
    pub scope: SuspensionScope,
    pub at: Revision,
    /// Who made the change, if the trail knows.
    pub record: Option<WriteRecord>,
    /// Whether the change gave it an earlier end, instead of resuming the subject.
    pub is_shortened: bool,
}

impl HistoryService {
    /// Lists the lifted suspensions of the resource of `filter`, the latest first, and says whether there are more.
    pub fn list_lifted(
        &self,
        call: Call,
        consistency: Consistency,
        filter: TupleFilter,
    ) -> BoxFuture<'_, Result<(Vec<LiftedSuspension>, bool), Error>> {
        Box::pin(async move {
            let subject = named_resource(&filter)?;
            let types = AnswerTypes::Types([&subject.object_type].into_iter().collect());
            let read_context = self.backend.context_with_floors(call, &consistency, types, ReadPath::Local).await?;
            let views = Arc::clone(self.backend.views()?);
            let list = move || {
                let history = views.suspensions();
                let covering =
                    SuspensionScope::covering(call.store).into_iter().flat_map(|scope| history.of_scope(scope));
                let own: Vec<&Arc<Suspension>> = covering.filter(|it| it.subject == subject).collect();
                let mut lifted = Vec::new();
                for ended in own.iter().filter(|it| it.terms.until.is_none_or(|end| end > read_context.now)) {
                    let Some(at) = ended.to.filter(|at| *at <= read_context.zookie.revision) else { continue };
                    let successor = own.iter().find(|it| it.from == at);
                    if successor.is_none_or(|successor| ended.terms.outlasts(&successor.terms)) {
                        let is_shortened = successor.is_some();
                        lifted.push(LiftedSuspension { scope: ended.scope, at, record: None, is_shortened });
                    }
                }
                lifted.sort_by_key(|it| Reverse(it.at));
                let is_truncated = lifted.len() > MAX_LIFTED;
                lifted.truncate(MAX_LIFTED);
                for it in &mut lifted {
                    let change = TrailRecord::read(views.key_values(), previous(it.at), it.at, 1)?.pop();
                    it.record = change.map(|(_, change)| WriteRecord { time: change.time, author: change.author });
                }
                Ok((lifted, is_truncated))
            };
            self.backend.pool.run(call.deadline, list).await
        })
    }
}
