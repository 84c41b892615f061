//! Finds the relationships that only one side of a migration has, up to a limit, and checks them again until the sides
//! agree.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use quorate_cli_common::failure::Failure;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::{Relationship, RelationshipFilter, SubjectFilter};

use super::fingerprint::{Fingerprint, bucket, hash, text};
use crate::destination::types_of;
use crate::initial_copy::prefetch;
use crate::verify::Sides;

/// The maximum number of buckets that are read again, and of relationships that are kept meanwhile.
const MAX_BUCKETS: usize = 256;
const MAX_KEPT: usize = 500_000;
/// The maximum number of differences that are checked again individually.
const MAX_ASKED: usize = 1000;
/// The time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The differences between both sides.
#[derive(Debug, Default)]
pub(super) struct Differences {
    pub(super) only_source: Vec<String>,
    pub(super) only_here: Vec<String>,
    /// Whether there are more differences than were examined.
    pub(super) more: bool,
    /// The number of differences that disappeared when they were checked again.
    pub(super) settled: usize,
}

/// A relationship that only one side returned.
struct Candidate {
    text: String,
    relationship: Relationship,
}

impl Differences {
    pub(super) fn is_empty(&self) -> bool {
        self.only_source.is_empty() && self.only_here.is_empty() && !self.more
    }

    /// Finds the relationships that make the fingerprints of both sides differ.
    pub(super) async fn find(
        sides: &Sides<'_>,
        there: &Fingerprint,
        here: &Fingerprint,
        retry_timeout: Duration,
    ) -> Result<Self, Failure> {
        let mut buckets = there.differing(here);
        if buckets.is_empty() {
            return Ok(Self::default());
        }
        let mut found = Self { more: buckets.len() > MAX_BUCKETS, ..Self::default() };
        buckets.truncate(MAX_BUCKETS);
        let of_source = members(sides, true, &buckets, retry_timeout).await?;
        let of_here = members(sides, false, &buckets, retry_timeout).await?;
        let (Some(mut of_source), Some(mut of_here)) = (of_source, of_here) else {
            return Ok(Self { more: true, ..found });
        };
        of_source.retain(|text, _| of_here.remove(text).is_none());
        let mut candidates: Vec<Candidate> =
            of_source.into_iter().chain(of_here).map(|(text, relationship)| Candidate { text, relationship }).collect();
        candidates.sort_by(|one, other| one.text.cmp(&other.text));
        found.more |= candidates.len() > MAX_ASKED;
        candidates.truncate(MAX_ASKED);
        found.settle(sides, candidates).await?;
        Ok(found)
    }

    /// Asks both sides for each candidate, until they agree or the time limit passes.
    async fn settle(&mut self, sides: &Sides<'_>, mut candidates: Vec<Candidate>) -> Result<(), Failure> {
        let deadline = Instant::now() + sides.settle;
        let asked = candidates.len();
        loop {
            self.only_source.clear();
            self.only_here.clear();
            let mut left = Vec::new();
            for candidate in candidates {
                let there = find(sides, true, &candidate).await?;
                let here = find(sides, false, &candidate).await?;
                if there == here {
                    continue;
                }
                self.only_source.extend(there);
                self.only_here.extend(here);
                left.push(candidate);
            }
            // Both sides may have returned the same relationship with different caveats or expirations.
            for found in [&mut self.only_source, &mut self.only_here] {
                found.sort();
                found.dedup();
            }
            self.settled = asked - left.len();
            if left.is_empty() || Instant::now() > deadline {
                return Ok(());
            }
            candidates = left;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Reads the relationships of one side that belong to `buckets`, by their texts; `None` if there are too many.
async fn members(
    sides: &Sides<'_>,
    is_source: bool,
    buckets: &[usize],
    retry_timeout: Duration,
) -> Result<Option<HashMap<String, Relationship>>, Failure> {
    let side = if is_source { sides.source } else { sides.here };
    let head = side.head().await.map_err(|error| sides.explain(is_source, error))?;
    let Some(head) = head else { return Ok(Some(HashMap::new())) };
    let mut pages = prefetch(side.export(&head.token, &types_of(&head.schema)?, None).or_later(), retry_timeout);
    let mut found = HashMap::new();
    while let Some(page) = pages.recv().await {
        for relationship in page.map_err(|error| sides.explain(is_source, error))?.relationships {
            let text = text(&relationship);
            if buckets.binary_search(&bucket(hash(&text))).is_ok() {
                found.insert(text, relationship);
            }
        }
        if found.len() > MAX_KEPT {
            return Ok(None);
        }
    }
    Ok(Some(found))
}

/// Finds the current relationship of one side with the same resource, relation and subject as `candidate`.
async fn find(sides: &Sides<'_>, is_source: bool, candidate: &Candidate) -> Result<Option<String>, Failure> {
    let relationship = &candidate.relationship;
    let resource = relationship.resource.clone().unwrap_or_default();
    let subject = relationship.subject.clone().unwrap_or_default();
    let object = subject.object.unwrap_or_default();
    let filter = RelationshipFilter {
        resource_type: resource.object_type,
        optional_resource_id: resource.object_id,
        optional_relation: relationship.relation.clone(),
        optional_subject_filter: Some(SubjectFilter {
            subject_type: object.object_type,
            optional_subject_id: object.object_id,
            // Empty: only a subject without a relation.
            optional_relation: Some(RelationFilter { relation: subject.optional_relation }),
        }),
        ..RelationshipFilter::default()
    };
    let side = if is_source { sides.source } else { sides.here };
    match side.find(filter, 1).await {
        Ok(found) => Ok(found.first().map(text)),
        // Only the other side has this type or relation.
        Err(error) if error.code() == tonic::Code::FailedPrecondition => Ok(None),
        Err(error) => Err(sides.explain(is_source, error)),
    }
}
