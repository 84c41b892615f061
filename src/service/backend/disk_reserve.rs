//! Refuses writes that can only grant access, while the voters' disks are nearly full or a store is at its limit of
//! relationships. The remaining space (the *disk reserve*) is kept for writes that revoke access.
//!
//! A new relationship can also revoke access, as a ban or an attribute does, so the decision needs the schema. In doubt
//! a write is accepted: a refused revocation is worse than a few more bytes.
//!
//! The incomplete copy of a move or a restore decides nothing, so no write to that copy is urgent, and none may use the reserve.

use std::collections::HashSet;
use std::ops::ControlFlow;

use quorate_consistency::{Requirement, is_incomplete_copy};
use quorate_core::model::{Effect, Error, ErrorCode, StoreId, Tuple, TupleFilter, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_raft::DiskShortage;
use quorate_state_machine::{
    Applied, ChangeCopy, CommandBody, CopyChange, CopyContent, GuardedUndo, JobChange, MovedState, OpenfgaChange,
    PrescannedChange, ReleaseChange, SetTuples, StoreAlteration, StoreSize, SuspensionChange, TupleChange,
};

use super::{Backend, ReadContext};
use crate::Call;
use crate::schema_cache::ReadySchema;

impl Backend {
    /// Refuses `body` if it only grants access, or adds data to an incomplete copy. If it repeats a write that took effect,
    /// returns the outcome from then.
    pub(super) async fn check_reserve(
        &self,
        call: Call,
        body: &CommandBody,
        shortage: DiskShortage,
    ) -> Result<Option<Applied>, Error> {
        let consequence = if self.fills_copy(call, body).await? {
            "a move or a restore cannot add to its copy. Make room on the disks and repeat the command, or cancel the move \
             with --abandon"
        } else {
            let Some(tuples) = added_tuples(body) else { return Ok(None) };
            let read_context = self.read_context(call, Requirement::FullyConsistent).await?;
            let replaced = set_of(body).map(|set| set.filter.clone());
            if !self.pool.run(call.deadline, move || only_grant(&read_context, &tuples, replaced.as_ref())).await? {
                return Ok(None);
            }
            "writes that only grant access are refused. Checks go on, and so does whatever takes access away or frees space; \
             make room on the disks"
        };
        let message = format!("nothing was written: {shortage}, so {consequence}");
        let refused =
            Error::new(ErrorCode::ResourceExhausted, message).with("limit_of", "disk").with_effect(Effect::None);
        self.replay_or_refuse(call, body, refused).await.map(Some)
    }

    /// Whether `body` adds data to an incomplete copy.
    async fn fills_copy(&self, call: Call, body: &CommandBody) -> Result<bool, Error> {
        let Some(store) = body.store().filter(|_| adds_data(body)) else { return Ok(false) };
        let views = self.views()?;
        if !is_incomplete_copy(views.directory(), views.key_values(), store)? {
            return Ok(false);
        }
        // This node may lack the entry that completed the copy, and must not refuse a ban for that reason.
        views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
        Ok(is_incomplete_copy(views.directory(), views.key_values(), store)?)
    }

    /// The number of relationships that the store of `body` has room for, if `body` may add more; and its limit.
    pub(super) fn lack_of_room(&self, body: &CommandBody) -> Result<Option<(u64, u64)>, Error> {
        let Some(store) = body.store() else { return Ok(None) };
        let size = StoreSize::cached(self.views()?.key_values(), store)?;
        let Some((limit, count)) = size.limit.zip(size.relationships()) else { return Ok(None) };
        let jobs = self.views()?.jobs(store)?.unwrap_or_default();
        let staged: u64 = jobs.open().map(|job| u64::try_from(job.growth).unwrap_or(0)).sum();
        let room = Some((limit.saturating_sub(count.saturating_add(staged)), limit));
        Ok(room.filter(|(room, _)| added_tuples(body).is_some_and(|tuples| tuples.len() as u64 > *room)))
    }

    /// The same as [`Self::check_reserve`], if `body` adds more relationships than its store has `room` for.
    pub(super) async fn check_limit(
        &self,
        call: Call,
        body: &CommandBody,
        (room, limit): (u64, u64),
    ) -> Result<Option<Applied>, Error> {
        let Some(tuples) = added_tuples(body) else { return Ok(None) };
        let read_context = self.read_context(call, Requirement::FullyConsistent).await?;
        let replaced = set_of(body).map(|set| set.filter.clone());
        let exceeds = move || {
            let (stored, mut new) = (read_context.view.tuples(), 0);
            for tuple in &tuples {
                new += u64::from(stored.lookup(&tuple.key)?.is_none());
            }
            Ok(new > room && only_grant(&read_context, &tuples, replaced.as_ref())?)
        };
        if !self.pool.run(call.deadline, exceeds).await? {
            return Ok(None);
        }
        let message = format!(
            "nothing was written: the store would exceed its limit of {limit} relationships, so writes that only grant access \
             are refused. Delete relationships, or raise the limit with `quorate store limit`"
        );
        let refused = Error::new(ErrorCode::ResourceExhausted, message).with("limit_of", "relationships");
        self.replay_or_refuse(call, body, refused.with_effect(Effect::None)).await.map(Some)
    }

    /// The outcome of `body` when it was sent before; `refused` if it is a new write.
    async fn replay_or_refuse(&self, call: Call, body: &CommandBody, refused: Error) -> Result<Applied, Error> {
        let earlier = self.recall(call, body.keyed().map(|(_, request)| request)).await?;
        earlier.filter(|earlier| earlier.repeated || !body.may_reuse_key()).ok_or(refused)
    }
}

/// Whether a write was refused because it only grants, and the disks or its store are full.
pub(crate) fn is_lack_of_space(error: &Error) -> bool {
    error.details.iter().any(|(name, value)| *name == "limit_of" && ["disk", "relationships"].contains(&value.as_str()))
}

/// Whether a command brings data to its store. Deletions do not, nor do the small settings that a move needs in order to end.
fn adds_data(body: &CommandBody) -> bool {
    match body {
        CommandBody::WriteTuples(write)
        | CommandBody::Prescanned(PrescannedChange { change: TupleChange::Write(write), .. }) => {
            write.updates.iter().any(|update| update.kind != UpdateKind::Delete)
        }
        CommandBody::Modelled(OpenfgaChange::WriteTuples(write) | OpenfgaChange::WriteDated { write, .. }) => {
            !write.writes.is_empty()
        }
        CommandBody::Modelled(_) | CommandBody::WriteSchema(_) | CommandBody::Ingest(_) => true,
        CommandBody::ChangeJob(job) => match &job.change {
            JobChange::Stage(stage) => stage.updates.iter().any(|update| update.kind != UpdateKind::Delete),
            change => matches!(change, JobChange::Rows { .. }),
        },
        CommandBody::ChangeReleases(releases) => !matches!(releases.change, ReleaseChange::Retire { .. }),
        CommandBody::ChangeCopy(ChangeCopy { change: CopyChange::Step(step), .. }) => {
            let adds = |update: &TupleUpdate| update.kind != UpdateKind::Delete;
            matches!(&step.content, CopyContent::Tuples { updates, .. } if updates.iter().any(adds))
        }
        CommandBody::ChangeCounter(counter) => counter.filter.is_some(),
        CommandBody::ChangeSuspensions(suspensions) | CommandBody::KeyedSuspensions { change: suspensions, .. } => {
            matches!(suspensions.change, SuspensionChange::Suspend(_) | SuspensionChange::Extend(_))
        }
        CommandBody::AlterStore(alter) => match &alter.change {
            StoreAlteration::Receive { state: MovedState::RowData(changes), .. } => {
                changes.iter().any(|(_, value)| value.is_some())
            }
            change => matches!(change, StoreAlteration::Receive { .. }),
        },
        _ => set_of(body).is_some_and(|set| !set.write.updates.is_empty()),
    }
}

fn set_of(body: &CommandBody) -> Option<&SetTuples> {
    match body {
        CommandBody::SetTuples(set)
        | CommandBody::Prescanned(PrescannedChange { change: TupleChange::Set(set), .. }) => Some(set),
        _ => None,
    }
}

/// The tuples of a command that writes some, and names none to delete.
fn added_tuples(body: &CommandBody) -> Option<Vec<Tuple>> {
    let of_updates = |updates: &[TupleUpdate]| -> Option<Vec<Tuple>> {
        updates.iter().map(|update| (update.kind != UpdateKind::Delete).then(|| update.tuple.clone())).collect()
    };
    let tuples = match body {
        CommandBody::WriteTuples(write)
        | CommandBody::Prescanned(PrescannedChange { change: TupleChange::Write(write), .. }) => {
            of_updates(&write.updates)
        }
        CommandBody::UndoTuples(undo) | CommandBody::GuardedUndo(GuardedUndo { undo, .. }) => {
            of_updates(&undo.write.updates)
        }
        CommandBody::Modelled(OpenfgaChange::WriteTuples(write) | OpenfgaChange::WriteDated { write, .. }) => {
            write.deletes.is_empty().then(|| write.writes.clone())
        }
        CommandBody::ChangeJob(job) => match &job.change {
            JobChange::Stage(stage) => of_updates(&stage.updates),
            _ => None,
        },
        // A connector's batch cannot be skipped: the revocations behind it would wait.
        _ => set_of(body).and_then(|set| of_updates(&set.write.updates)),
    };
    tuples.filter(|tuples| !tuples.is_empty())
}

/// Whether writing `tuples` takes access from nobody, under any version of the schema that is in use. The write also
/// deletes the other tuples that `replaced` matches.
fn only_grant(read_context: &ReadContext, tuples: &[Tuple], replaced: Option<&TupleFilter>) -> Result<bool, Error> {
    for ready in read_context.versions_in_use()? {
        if may_revoke(&ready, tuples) {
            return Ok(false);
        }
    }
    // A relationship that exists is narrowed by another condition, or by an earlier end.
    let stored = read_context.view.tuples();
    for Tuple { key, qualifiers: new } in tuples.iter().filter(|tuple| !tuple.qualifiers.is_empty()) {
        let Some(old) = stored.lookup(key)? else { continue };
        let ends_earlier = new.expires_at.is_some_and(|end| old.expires_at.is_none_or(|before| end < before));
        if ends_earlier || (new.caveat.is_some() && new.caveat != old.caveat) {
            return Ok(false);
        }
    }
    let Some(replaced) = replaced else { return Ok(true) };
    let (remaining, mut deletes): (HashSet<_>, _) = (tuples.iter().map(|tuple| &tuple.key).collect(), false);
    stored.scan(replaced, None, &mut |row| {
        deletes = !remaining.contains(&row.tuple.key);
        if deletes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(!deletes)
}

/// Whether one of `tuples` can take access away under a version of the schema.
fn may_revoke(ready: &ReadySchema, tuples: &[Tuple]) -> bool {
    if Mutant::FullDiskRefusesBans.is_on() {
        return false;
    }
    ready.may_restrict(tuples)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{IdempotencyKey, Language, NodeId, Qualifiers, TimestampMs, limits};

    use super::*;
    use crate::testing::{TestNode, call, key, update};
    use crate::{SetRelation, Undo, UndoResult, WriteTuples};

    const SCHEMA: &str = "use expiration
        use attributes
        definition user {}
        definition team { relation member: user }
        definition gang { relation member: user | gang#member }
        definition org { relation admin: user
            relation blocked: gang#member }
        definition doc {
            attribute level: int
            relation viewer: user | user with expiration | team#member
            relation banned: user
            relation org: org
            relation owner: org
            relation signer: org
            permission view = (viewer + owner->admin) - (banned + org->blocked)
            permission sign = signer.all(admin)
        }";

    #[test]
    fn may_revoke_distinguishes_restrictions_from_grants() {
        let schema = quorate_core::schema::read(Language::Spicedb, SCHEMA).expect("valid");
        let schema = ReadySchema::new(None, SCHEMA.into(), schema);
        let revokes = |text: &str| may_revoke(&schema, &[Tuple::unqualified(key(text))]);
        for relation in ["doc:a#banned", "doc:a#org", "org:a#blocked", "gang:a#member", "doc:a#signer", "doc:a#level"] {
            assert!(revokes(&format!("{relation}@user:b")), "{relation}");
        }
        for relation in ["doc:a#viewer", "doc:a#owner", "org:a#admin", "team:a#member"] {
            assert!(!revokes(&format!("{relation}@user:b")), "{relation}");
        }
        assert!(!Mutant::FullDiskRefusesBans.during(|| revokes("doc:a#banned@user:b")));
    }

    #[tokio::test]
    async fn below_the_reserve_only_grants_are_refused() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let write = async |updates: Vec<TupleUpdate>, name: Option<&str>| {
            let key = name.map(|name| IdempotencyKey::new(name).expect("valid"));
            services.tuples.write_tuples(call(), WriteTuples { updates, key, ..WriteTuples::default() }).await
        };
        let grant = |user: &str| update(UpdateKind::Touch, &format!("doc:a#viewer@user:{user}"));
        let until = |user: &str, year: u64| {
            let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs((year - 1970) * 31_557_600_000)) };
            TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple { key: grant(user).tuple.key, qualifiers } }
        };
        let first = write(vec![grant("tom"), grant("ann")], Some("first")).await.expect("there is room");
        *node.shortage.lock() = Some(DiskShortage { nodes: [1, 3].map(NodeId).into() });

        let again = write(vec![grant("tom"), grant("ann")], Some("first")).await.expect("it took effect");
        assert!(again.replayed && again.zookie == first.zookie);
        for updates in [
            vec![until("tom", 2200)],
            vec![update(UpdateKind::Create, "doc:a#banned@user:eve")],
            vec![grant("bob"), update(UpdateKind::Delete, "doc:a#viewer@user:ann")],
        ] {
            write(updates, None).await.expect("it can take access away");
        }
        let before = node.applied();
        for (updates, name) in
            [(vec![grant("new")], None), (vec![until("new", 2200)], Some("second")), (vec![until("tom", 2201)], None)]
        {
            let error = write(updates, name).await.expect_err("it only grants");
            assert!(error.code == ErrorCode::ResourceExhausted && error.message.contains("nodes 1, 3"), "{error:?}");
        }
        assert_eq!(node.applied(), before);
    }

    #[tokio::test]
    async fn below_the_reserve_a_relation_is_set_only_if_it_loses_a_subject() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let set = async |users: &[&str]| {
            let updates = users.iter().map(|user| update(UpdateKind::Touch, &format!("doc:a#viewer@user:{user}")));
            let write = WriteTuples { updates: updates.collect(), ..WriteTuples::default() };
            let viewers = key("doc:a#viewer@user:anybody");
            let request = SetRelation { resource: viewers.resource, relation: viewers.relation, write };
            services.tuples.set_relation(call(), request).await.map(drop).map_err(|error| error.code)
        };
        assert_eq!(set(&["ann", "tom"]).await, Ok(()));
        *node.shortage.lock() = Some(DiskShortage { nodes: [NodeId(1)].into() });
        assert_eq!(set(&["ann", "tom", "new"]).await, Err(ErrorCode::ResourceExhausted));
        assert_eq!(set(&["ann", "new"]).await, Ok(()));
        assert_eq!(set(&[]).await, Ok(()));
        assert_eq!(set(&["ann"]).await, Err(ErrorCode::ResourceExhausted));
    }

    #[tokio::test]
    async fn an_undo_or_import_goes_on_to_the_parts_that_take_access_away() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let write = async |updates: Vec<TupleUpdate>| {
            services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await
        };
        let viewers = |kind| ["a", "b", "c"].map(|user| update(kind, &format!("doc:a#viewer@user:{user}"))).to_vec();
        write(viewers(UpdateKind::Touch)).await.expect("there is room");
        // Its undo deletes one viewer before it restores three, though the write has them in the other order.
        let mistake =
            [viewers(UpdateKind::Delete), vec![update(UpdateKind::Touch, "doc:a#viewer@user:thief")]].concat();
        let zookie = write(mistake).await.expect("there is room").zookie.encode();
        let undo = async || {
            let mut request = Undo { zookie: zookie.clone(), ..Undo::default() };
            let mut results = Vec::new();
            loop {
                match services.history.undo(call(), request.clone()).await {
                    Ok(part) => {
                        results.extend(part.tuples.into_iter().map(|undone| undone.result));
                        request.cursor = part.cursor;
                    }
                    Err(error) => return (results, Some(error.code)),
                }
                if request.cursor.is_none() {
                    return (results, None);
                }
            }
        };
        *node.shortage.lock() = Some(DiskShortage { nodes: [NodeId(1)].into() });
        assert_eq!(undo().await, (vec![UndoResult::Deleted], Some(ErrorCode::ResourceExhausted)));

        let ban = "doc:b#banned@user:eve";
        let grants = (0..limits::IMPORT_ENTRY_TUPLES).map(|n| format!("doc:b#viewer@user:{n}"));
        let stream: Vec<Tuple> = grants.chain([ban.to_owned()]).map(|text| Tuple::unqualified(key(&text))).collect();
        let error =
            services.tuples.import_tuples(call(), futures::stream::iter([Ok(stream)])).await.expect_err("no room");
        assert!(is_lack_of_space(&error) && error.message.contains("1 later"), "{error:?}");
        let again = write(vec![update(UpdateKind::Create, ban)]).await.expect_err("the ban was imported");
        assert_eq!(again.code, ErrorCode::AlreadyExists);

        *node.shortage.lock() = None;
        let rest = [vec![UndoResult::AsBefore], vec![UndoResult::Restored; 3]].concat();
        assert_eq!(undo().await, (rest, None));
    }
}
