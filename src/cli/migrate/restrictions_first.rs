//! Loads a store that answers queries in two passes over the input. The first writes the relationships that can take access away,
//! as one job. The second writes the rest, which only grants, and so may stop anywhere.

use indicatif::ProgressBar;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::{LoadJobs, StoreOrder};
use quorate_cli_common::output::progress;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;

use super::destination::Destination;
use super::updates::changes;

pub(super) struct RestrictionsFirst {
    order: StoreOrder,
    /// Whether the store has relationships, which a caveat or an expiration of the input may narrow.
    is_in_use: bool,
    jobs: LoadJobs,
    bar: ProgressBar,
}

impl RestrictionsFirst {
    /// `None` if the order does not matter, or the cluster has no jobs.
    pub(super) async fn if_needed(destination: &Destination) -> Result<Option<Self>, Failure> {
        let Some(order) = destination.needed_order().await? else { return Ok(None) };
        let is_in_use = destination.content().await?.1.is_some();
        let is_needed = is_in_use || order.has_restrictions();
        Ok(is_needed.then(|| Self { order, is_in_use, jobs: destination.load_jobs(), bar: progress(None) }))
    }

    /// Whether a later run may skip what this one has written. A user may be deleted in between: that run would skip her ban, but
    /// write her grants.
    pub(super) fn may_skip(&self) -> bool {
        !self.order.has_restrictions()
    }

    /// Whether the first pass writes the relationship.
    pub(super) fn has(&self, relationship: &Relationship) -> bool {
        let Relationship { optional_caveat, optional_expires_at, .. } = relationship;
        self.order.may_restrict_as(relationship)
            || self.is_in_use && (optional_caveat.is_some() || optional_expires_at.is_some())
    }

    /// Waits for more input, however long that takes.
    pub(super) async fn while_waiting<T>(&self, input: impl Future<Output = T>) -> Result<T, Failure> {
        Ok(self.jobs.restrictions().while_waiting(input).await?)
    }

    /// Stages those of `relationships` that belong to the first pass.
    pub(super) async fn stage(&self, relationships: Vec<Relationship>) -> Result<(), Failure> {
        self.bar.inc(relationships.len() as u64);
        self.bar.set_message(format!("staging the restrictions among {} relationships", self.bar.position()));
        let touch = |it| RelationshipUpdate { operation: Operation::Touch.into(), relationship: Some(it) };
        for part in changes(relationships.into_iter().filter(|it| self.has(it)).map(touch).collect()) {
            self.jobs.restrictions().stage(part.updates).await?;
        }
        Ok(())
    }

    /// Writes a part of the second pass, and returns the zookie.
    pub(super) async fn write_grants(&self, updates: Vec<RelationshipUpdate>) -> Result<String, Failure> {
        Ok(self.jobs.write_grants(updates).await?)
    }

    /// Runs the second pass of `first`, or the only one, and ends the jobs.
    pub(super) async fn second_pass(
        first: Option<&Self>,
        pass: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let Some(Self { jobs, .. }) = first else { return pass.await };
        let ended = jobs.while_loading(pass).await;
        jobs.close().await;
        ended?
    }

    /// Publishes what `staging` stages, unless that fails. Returns the zookie.
    pub(super) async fn publish_after(
        &self,
        staging: impl Future<Output = Result<(), Failure>>,
        interrupt: &mut Interrupt,
    ) -> Result<String, Failure> {
        let publish = async {
            self.jobs.begin().await?;
            staging.await?;
            Ok::<_, Failure>(self.jobs.restrictions().publish(&self.bar).await?)
        };
        let publish = Box::pin(async { self.jobs.while_loading(publish).await? });
        let published = interrupt.unless_interrupted(publish).await;
        self.bar.finish_and_clear();
        let stopped = || Failure::with_exit(interrupt.exit(), "stopped").hint("repeat the command to continue");
        match published.unwrap_or_else(|| Err(stopped())) {
            Ok(published) => Ok(published.map(|published| published.zookie).unwrap_or_default()),
            Err(failure) => {
                self.jobs.close().await;
                Err(failure.and("this run has written no grant"))
            }
        }
    }
}
