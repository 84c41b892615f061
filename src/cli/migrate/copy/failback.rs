//! Keeps the refill of a former primary from losing changes silently, and says what a new copy inherits about zookies.
//!
//! The refill stops while the store has a change that its new primary lacks. The operator has the revocations repeated there,
//! and discards the rest. The zookies of the states with a discarded change are then lost.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, NodeClient};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{counted, note};
use quorate_convert::{RequiredFreshness, Zookie};
use quorate_core::model::{Lineage, Revision};
use quorate_core::mutant::Mutant;
use quorate_validation::text_format::relationship_syntax::wire_object_to_text;
use quorate_wire::quorate::v1::watch_store_response::Change;
use quorate_wire::quorate::v1::{
    CopyOrigin, CopyPosition, GetStoreRequest, IncludedHistory, LostZookies, Suspension, WatchStoreRequest,
    ZookieHistory,
};
use tonic::Code;

use super::uncopied::{self, NetChanges, UncopiedChange};
use crate::retry_budget::retry;
use crate::source::Source;

/// How much of `--from` a copy keeps for its messages.
const ADDRESS_BYTES: usize = 1_000;
const REPEAT: &str = "--repeat-revocations";
const DISCARD: &str = "--discard-uncopied";

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct FailbackArgs {
    /// Before a former primary is refilled, repeat at the source those of its uncopied changes that can only take access away;
    /// needs the scopes `write` and `suspend` there
    #[arg(long)]
    pub(super) repeat_revocations: bool,
    /// Refill a former primary although the source lacks some of its changes; their zookies are refused from then on
    #[arg(long)]
    discard_uncopied: bool,
}

/// A store that is about to be filled, and the store that it is filled from.
pub(crate) struct Refill<'a> {
    pub(crate) source: &'a Source,
    pub(crate) target: &'a Source,
    pub(crate) patience: Duration,
}

impl Refill<'_> {
    /// What the copy inherits, if the target keeps its data, or has none of its own.
    pub(crate) async fn origin(&self, addresses: &str) -> Result<CopyOrigin, Failure> {
        let (theirs, ours) = self.histories().await?;
        Ok(inherit(theirs, &ours, addresses))
    }

    /// The same before the target loses its data. Fails unless `args` say what becomes of its uncopied changes.
    pub(crate) async fn settle(&self, addresses: &str, args: FailbackArgs) -> Result<CopyOrigin, Failure> {
        let (theirs, ours) = self.histories().await?;
        if let Some(text) = ahead_of(&ours, &theirs) {
            unlisted(text, args)?;
        }
        let discarded_after = match own_changes_after(&ours, &theirs) {
            Some(after) => self.settle_changes(after, args).await?,
            None => None,
        };
        let mut origin = inherit(theirs, &ours, addresses);
        if let Some(after) = discarded_after {
            // The cluster ends the open range at the entry that closes the store.
            let ends = ours.replaced.iter().map(|it| (it.lineage, it.through)).chain([(ours.lineage, u64::MAX)]);
            let ends = ends.filter(|(_, through)| *through > after);
            origin.lost.extend(ends.map(|(lineage, through)| LostZookies { lineage, after, through }));
        }
        Ok(origin)
    }

    /// Refuses to refill a former primary in a way that keeps no record of discarded changes.
    pub(crate) async fn refuse_former_primary(&self) -> Result<(), Failure> {
        let (theirs, ours) = match self.histories().await {
            Err(error) if matches!(error.code(), Code::Unimplemented | Code::PermissionDenied) => return Ok(()),
            histories => histories?,
        };
        if theirs.copied.iter().all(|it| it.lineage != ours.lineage) {
            return Ok(());
        }
        Err(Failure::new("the source was a copy of this cluster, and may lack the last changes of this store")
            .hint("nothing was changed; run `quorate store read-only` here first, and the command lists those changes"))
    }

    /// Those of the source and of the target. An earlier version has none.
    async fn histories(&self) -> Result<(ZookieHistory, ZookieHistory), CallError> {
        let history = async |side: Connection| -> Result<ZookieHistory, CallError> {
            let get = async |node: NodeClient| {
                let mut request = tonic::Request::new(GetStoreRequest {});
                RequiredFreshness { is_full: true, ..Default::default() }.add_to(request.metadata_mut());
                node.stores().get_store(request).await
            };
            Ok(retry(&side, self.patience, get).await?.zookie_history.unwrap_or_default())
        };
        Ok((history(self.source.connection()).await?, history(self.target.connection()).await?))
    }

    /// Returns the index after which the target's states have a change that is discarded, if there is one.
    async fn settle_changes(&self, after: IncludedHistory, args: FailbackArgs) -> Result<Option<u64>, Failure> {
        let (Some(own), Some(theirs)) = (self.target.head().await?, self.source.head().await?) else { return Ok(None) };
        let newest = Zookie::decode(&own.token).map_err(|error| Failure::new(error.to_string()))?;
        let Some(changes) = self.changes(after, newest).await? else {
            let text = format!(
                "the source has this store's changes only up to index {}, and this cluster no longer has the history since",
                after.through
            );
            return unlisted(text, args).map(|()| Some(after.through));
        };
        let mut lacking =
            changes.lacking_at((self.target, &own.schema), (self.source, &theirs.schema), self.patience).await?;
        if args.repeat_revocations {
            let revocations: Vec<_> = lacking.extract_if(.., |it| it.revocation.is_some()).collect();
            let count = counted(revocations.len() as u64, "revocation", "revocations");
            list("repeating at the source", &revocations);
            let revocations = revocations.into_iter().filter_map(|it| it.revocation).collect();
            let repeated = uncopied::repeat(revocations, &self.source.connection(), self.patience).await;
            repeated.map_err(|failure| failure.at("repeating the revocations at the source"))?;
            note(format_args!("repeated {count} at the source"));
        }
        let Some(first) = lacking.first().map(|change| change.index) else { return Ok(None) };
        if args.discard_uncopied || Mutant::FailbackIsSilent.is_on() {
            list("discarding", &lacking);
            return Ok(Some(first.saturating_sub(1).max(after.through)));
        }
        Err(stop(&lacking))
    }

    /// The target's changes from `after` to `newest`; `None` if it no longer knows them.
    async fn changes(&self, after: IncludedHistory, newest: Zookie) -> Result<Option<NetChanges>, Failure> {
        let zookie = Zookie { revision: Revision::new(after.through), ..newest }.encode();
        let request = WatchStoreRequest {
            after: Some(CopyPosition { zookie, history_hash: after.history_hash }),
            ..WatchStoreRequest::default()
        };
        let is_unknown = |reason: Option<String>, code: Code| {
            code == Code::OutOfRange
                || matches!(reason.as_deref(), Some("REVISION_EXPIRED" | "ZOOKIE_FROM_FUTURE" | "WRONG_STATE"))
        };
        let streams = self.target.streams();
        let opened =
            retry(&streams, self.patience, async |node| node.stores().watch_store(request.clone()).await).await;
        let mut stream = match opened {
            Err(error) if is_unknown(error.reason(), error.code()) => return Ok(None),
            opened => opened?,
        };
        let mut changes = NetChanges::default();
        loop {
            let message = match stream.message().await.map_err(CallError::in_stream) {
                Err(error) if is_unknown(error.reason(), error.code()) => return Ok(None),
                message => message?.ok_or_else(|| Failure::new("the list of this store's changes has broken off"))?,
            };
            let position = Zookie::decode(&message.position.unwrap_or_default().zookie);
            let index = position.map_err(|error| Failure::new(error.to_string()))?.revision.index();
            match message.change {
                Some(Change::Relationships(written)) => {
                    written.updates.into_iter().try_for_each(|update| changes.update(index, update))?;
                }
                Some(Change::Schema(schema)) => {
                    // A rollout makes it another schema than any active one.
                    changes.write_schema(index, schema.text + &schema.rollout.unwrap_or_default().text);
                }
                Some(Change::Suspensions(changed)) => {
                    for it in changed.subjects {
                        let in_force = it.suspensions.into_iter().map(|terms| Suspension {
                            subject: it.subject.clone(),
                            store: if terms.all_stores { String::new() } else { "this".to_owned() },
                            origin: terms.origin,
                            reason: terms.reason,
                            until: terms.until,
                            ..Suspension::default()
                        });
                        changes.suspend(index, wire_object_to_text(it.subject.clone()), in_force.collect());
                    }
                }
                Some(Change::FloorsVersion(_) | Change::Progress(_)) | None => {}
            }
            if !message.has_more && index >= newest.revision.index() {
                return Ok(Some(changes));
            }
        }
    }
}

/// How far a store's data includes each other cluster.
fn reach(history: &ZookieHistory) -> BTreeMap<u64, IncludedHistory> {
    let mut reach: BTreeMap<u64, IncludedHistory> = history.replaced.iter().map(|it| (it.lineage, *it)).collect();
    reach.extend(history.copied.iter().map(|it| (it.lineage, *it)));
    reach
}

fn inherit(theirs: ZookieHistory, ours: &ZookieHistory, addresses: &str) -> CopyOrigin {
    let included = reach(&theirs).into_values().filter(|it| it.lineage != ours.lineage && it.lineage != theirs.lineage);
    let addresses = addresses[..addresses.floor_char_boundary(ADDRESS_BYTES)].to_owned();
    CopyOrigin { addresses, included: included.collect(), lost: theirs.lost }
}

/// The state of the target after which the source may lack its changes: what the source has copied of it, or else its promotion.
fn own_changes_after(ours: &ZookieHistory, theirs: &ZookieHistory) -> Option<IncludedHistory> {
    if ours.is_following {
        return None;
    }
    let known = reach(theirs);
    // A restored cluster has the indexes of the one that it replaces.
    let before_restore = ours.replaced.iter().filter(|own| own.through > 0).filter_map(|own| {
        let copied = theirs.copied.iter().rfind(|it| it.lineage == own.lineage)?;
        Some(IncludedHistory { through: copied.through.min(own.through), history_hash: 0, ..*own })
    });
    let promotion = IncludedHistory { lineage: ours.lineage, through: ours.promoted_at, history_hash: 0 };
    // A first primary may have been read-only for a while, and has then been promoted without ever being a copy.
    let is_first_primary = ours.copied.is_empty() && known.contains_key(&ours.lineage);
    let promotion = Some(promotion).filter(|it| it.through > 0 && !is_first_primary);
    before_restore.chain(promotion).chain(known.get(&ours.lineage).copied()).max_by_key(|it| it.through)
}

/// Says so if the target has more of a common former primary than the source.
fn ahead_of(ours: &ZookieHistory, theirs: &ZookieHistory) -> Option<String> {
    let known = reach(theirs);
    let latest: BTreeMap<u64, u64> = ours.copied.iter().map(|it| (it.lineage, it.through)).collect();
    latest.into_iter().filter(|(lineage, _)| *lineage != theirs.lineage).find_map(|(lineage, through)| {
        let there = known.get(&lineage)?.through;
        (there < through).then(|| {
            format!(
                "this store has the changes of its former primary {} up to index {through}, and the source only up to {there}",
                Lineage(lineage)
            )
        })
    })
}

/// Fails for changes that cannot be listed, unless they are to be discarded.
fn unlisted(text: String, args: FailbackArgs) -> Result<(), Failure> {
    if args.discard_uncopied {
        note(format_args!("warning: {text}; the later ones are discarded"));
        return Ok(());
    }
    Err(Failure::new(format!("{text}, so the refill may lose revocations")).because("UNCOPIED_CHANGES").hint(format!(
        "nothing was changed; find the differences with `quorate migrate verify`, repeat the revocations at the source, and \
         add {DISCARD}"
    )))
}

fn line(change: &UncopiedChange) -> String {
    let kind = if change.revocation.is_some() { "revocation" } else { "other" };
    format!("{kind:<10}  {}", change.text)
}

fn list(what: &str, changes: &[UncopiedChange]) {
    changes.iter().for_each(|change| note(format_args!("{what}: {}", line(change))));
}

fn stop(lacking: &[UncopiedChange]) -> Failure {
    list("never copied", lacking);
    let count = counted(lacking.len() as u64, "change", "changes");
    let hint = match lacking.iter().filter(|change| change.revocation.is_some()).count() {
        0 => format!("repeat at the source what should stay, and add {DISCARD} for the rest"),
        all if all == lacking.len() => format!("add {REPEAT} to repeat them at the source"),
        _ => format!("add {REPEAT} to repeat the revocations at the source, and {DISCARD} to discard the rest"),
    };
    Failure::new(format!("the source lacks {count} of this store, which the refill would lose"))
        .because("UNCOPIED_CHANGES")
        .hint(format!("this store was not changed; {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(lineage: u64, replaced: &[(u64, u64)], copied: &[(u64, u64)], promoted_at: u64) -> ZookieHistory {
        let included = |all: &[(u64, u64)]| {
            all.iter().map(|&(lineage, through)| IncludedHistory { lineage, through, history_hash: 0 }).collect()
        };
        ZookieHistory {
            lineage,
            replaced: included(replaced),
            copied: included(copied),
            promoted_at,
            ..Default::default()
        }
    }

    #[test]
    fn a_store_is_listed_from_the_last_state_that_the_source_can_have() {
        let successor = history(2, &[], &[(1, 40)], 7);
        for (ours, theirs, expected) in [
            (history(1, &[], &[], 0), &successor, Some(40)),
            (history(1, &[], &[], 55), &successor, Some(40)),
            (history(1, &[], &[(2, 5)], 30), &successor, Some(40)),
            // Promoted once more, while the source went on as a primary.
            (history(1, &[], &[(2, 9)], 60), &successor, Some(60)),
            (history(3, &[(1, 35)], &[], 0), &successor, Some(35)),
            (history(3, &[(1, 45)], &[], 0), &successor, Some(40)),
            (history(3, &[], &[], 0), &successor, None),
            (ZookieHistory { is_following: true, ..history(1, &[], &[(2, 9)], 0) }, &successor, None),
            // The source was recovered from one of its learners.
            (history(1, &[], &[], 0), &history(4, &[(1, 20)], &[], 0), Some(20)),
        ] {
            assert_eq!(own_changes_after(&ours, theirs).map(|it| it.through), expected, "{ours:?}");
        }
    }

    #[test]
    fn a_copy_that_got_further_than_the_promoted_one_is_noticed_and_inherits_its_position() {
        let promoted = history(2, &[], &[(1, 40)], 7);
        for (position, is_ahead) in [(39, false), (40, false), (41, true)] {
            let sibling = history(3, &[], &[(1, position)], 0);
            assert_eq!(ahead_of(&sibling, &promoted).is_some(), is_ahead);
            assert_eq!(inherit(promoted.clone(), &sibling, "").included, promoted.copied);
        }
        assert_eq!(ahead_of(&promoted, &history(1, &[], &[], 0)), None);
        assert_eq!(inherit(promoted, &history(1, &[], &[], 0), "").included, []);
    }
}
