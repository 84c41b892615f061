//! Tracks the edges that replicate from this edge (*followers*): their leases, and the log index that each
//! has *confirmed*. A follower answers from no state older than its confirmed index.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use quorate_convert::from_questions;
use quorate_core::enforcement::{EnforcementPoint, Predecessor, Relay};
use quorate_core::model::{Error, ErrorCode, PointName, limits};
use quorate_core::schema::{PointLimits, Question};
use quorate_wire::quorate::v1::{LeaseGranted, PointStatus};

use crate::clock;
use crate::shared::Shared;

#[derive(Debug, Clone)]
pub(super) struct DownstreamEdge {
    pub(super) name: PointName,
    pub(super) version: String,
    pub(super) questions: Arc<[Question]>,
    /// The key that it used.
    pub(super) key: Arc<str>,
    /// The greatest age of the state by which it decides without a lease.
    pub(super) max_staleness: Option<Duration>,
    /// Whether it is in shadow mode by itself.
    pub(super) is_in_shadow_mode: bool,
    /// The jump of its clock that it distrusts; 0 for none.
    pub(super) clock_jump_ms: i64,
}

/// All followers, by instance.
#[derive(Default)]
pub(super) struct Registry {
    pub(super) relay: Relay,
    members: BTreeMap<u64, DownstreamEdge>,
    /// Until when each follower with a `max_staleness` may answer without this edge. Outlasts the follower's registration.
    unleased_until: BTreeMap<u64, Duration>,
    /// The length of this edge's leases.
    lease: Duration,
}

impl Registry {
    pub(super) fn registered(&mut self, registered_at: u64, lease: Duration, now: Duration) {
        self.relay.registered(registered_at, now);
        self.lease = lease;
        self.remove_expired();
    }

    pub(super) fn evicted(&mut self, now: Duration) {
        self.relay.evicted(now);
        self.members.clear();
    }

    pub(super) fn reset(&mut self, now: Duration) {
        self.relay.reset(now);
        self.members.clear();
    }

    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    /// Whether no follower can answer from this edge's data, with or without a lease.
    pub(super) fn is_alone(&self, now: Duration) -> bool {
        self.relay.is_alone(now) && self.unleased_until.values().all(|until| *until <= now)
    }

    /// Notes that a follower may have got a current state.
    fn note_contact(&mut self, instance: u64, now: Duration) {
        let Some(max_staleness) = self.members.get(&instance).and_then(|member| member.max_staleness) else { return };
        let mut until = now.saturating_add(max_staleness).saturating_add(self.lease);
        if self.unleased_until.len() > limits::POINTS {
            // This follower stands for one more.
            until = until.max(self.unleased_until.pop_first().map_or(until, |(_, other)| other));
        }
        let known = self.unleased_until.entry(instance).or_default();
        *known = until.max(*known);
    }

    /// Removes followers that were silent for too long.
    fn remove_expired(&mut self) {
        if self.relay.len() != self.members.len() {
            let relay = &self.relay;
            self.members.retain(|instance, _| relay.registered_at(*instance).is_some());
        }
    }

    pub(super) fn confirmed(&mut self, point: &EnforcementPoint, now: Duration) -> u64 {
        let confirmed = self.relay.confirmed(point.confirmed(), now);
        self.remove_expired();
        confirmed
    }

    /// The shortest lease that is granted, and the length of a lease if none is given.
    pub(super) fn shortest_lease(&self) -> Duration {
        self.lease / 2
    }

    /// Registers an edge, perhaps as a successor. Returns the first index from which it may answer.
    pub(super) fn register(
        &mut self,
        point: &EnforcementPoint,
        instance: u64,
        member: DownstreamEdge,
        successor_of: Option<Predecessor>,
        key_limits: &PointLimits,
        now: Duration,
    ) -> Result<u64, Error> {
        const TAKEN: &str = "another edge has this instance number; choose a random one for each process";
        const NOT_YET: &str = "this edge is not registered by the cluster yet; try again soon";
        if self.members.get(&instance).is_some_and(|known| known.key != member.key) {
            return Err(Error::new(ErrorCode::InvalidArgument, TAKEN));
        }
        if let Some(before) = successor_of
            && self.members.get(&before.instance).is_some_and(|known| known.key == member.key)
            && (before.ended().is_some() || self.relay.is_silent(before.instance, now))
        {
            self.forget(before.instance, now);
        }
        let max_edges = key_limits.most.map_or(usize::MAX, |max_edges| NonZeroU32::get(max_edges) as usize);
        let of_key = self.members.iter().filter(|(known, it)| **known != instance && it.key == member.key).count();
        if of_key >= max_edges || self.members.len() > limits::POINTS {
            let message = format!("the limit of {} edges is reached", max_edges.min(limits::POINTS));
            return Err(Error::new(ErrorCode::ResourceExhausted, message));
        }
        let at = self.relay.register(instance, point.newest(), self.lease, now);
        let at = at.ok_or_else(|| Error::new(ErrorCode::Unavailable, NOT_YET))?;
        self.members.insert(instance, member);
        self.note_contact(instance, now);
        Ok(at)
    }

    /// Notes that an edge does not answer from states before `index` any more.
    pub(super) fn confirm(&mut self, point: &EnforcementPoint, instance: u64, index: u64) {
        // No follower can have a newer state than this edge has sent.
        self.relay.confirm(instance, index.min(point.newest()));
    }

    /// Grants the renewal with this number, if possible.
    pub(super) fn grant(
        &mut self,
        point: &EnforcementPoint,
        instance: u64,
        at: u64,
        number: u64,
        shared: &Shared,
        now: Duration,
    ) -> Option<LeaseGranted> {
        self.note_contact(instance, now);
        if shared.is_outdated() {
            // Followers of earlier builds do not look at the age of their state.
            return None;
        }
        let own = point.lease_left(now);
        if own < self.shortest_lease() {
            // The previous lease already ends together with this edge's own.
            return None;
        }
        let lease = self.relay.grant(instance, at, own, now)?;
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX - 1);
        let fresh = shared.staleness.latest();
        let (fresh_index, age_ms) = fresh.map_or((0, 0), |fresh| (fresh.index, millis(fresh.age(now)) + 1));
        let lease_ms = u32::try_from(millis(lease)).unwrap_or_default();
        let (ceiling_ms, clock_ms) = (millis(shared.ceiling()), clock::cluster_clock_ms());
        Some(LeaseGranted { number, lease_ms, fresh_index, age_ms, ceiling_ms, clock_ms })
    }

    pub(super) fn record_clock_jump(&mut self, instance: u64, clock_jump_ms: i64) {
        if let Some(member) = self.members.get_mut(&instance) {
            member.clock_jump_ms = clock_jump_ms;
        }
    }

    pub(super) fn forget(&mut self, instance: u64, now: Duration) {
        self.relay.forget(instance, now);
        self.members.remove(&instance);
        self.unleased_until.remove(&instance);
    }

    /// The followers as operators see them, sorted by name.
    pub(super) fn list(&self, now: Duration) -> Vec<PointStatus> {
        let status = |(instance, member): (&u64, &DownstreamEdge)| {
            let (confirmed, left) = self.relay.known(*instance, now);
            PointStatus {
                name: member.name.to_string(),
                instance: *instance,
                version: member.version.clone(),
                questions: from_questions(&member.questions),
                registered_at: self.relay.registered_at(*instance).unwrap_or_default(),
                confirmed,
                lease_left_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
                fenced: false,
                node: 0,
                shadow: member.is_in_shadow_mode,
                clock_jump_ms: member.clock_jump_ms,
                max_staleness_ms: member
                    .max_staleness
                    .map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            }
        };
        let mut all: Vec<PointStatus> = self.members.iter().map(status).collect();
        all.sort_by(|a, b| (&a.name, a.instance).cmp(&(&b.name, b.instance)));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_needs_no_lease_counts_until_its_state_is_too_old_or_it_leaves() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3600));
        let follower = DownstreamEdge {
            name: PointName::new("shop").expect("valid"),
            version: String::new(),
            questions: Arc::new([]),
            key: "key".into(),
            max_staleness: Some(hour),
            is_in_shadow_mode: false,
            clock_jump_ms: 0,
        };
        let mut registry = Registry { members: BTreeMap::from([(7, follower)]), lease: second, ..Registry::default() };
        registry.note_contact(7, Duration::ZERO);
        registry.evicted(second);
        assert_eq!((registry.count(), registry.is_alone(hour), registry.is_alone(2 * hour)), (0, false, true));
        registry.forget(7, hour);
        assert!(registry.is_alone(hour));
    }
}
