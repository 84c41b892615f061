//! The harness's client for administrative calls: node status, leadership transfer, membership, regions with local
//! reads, floors (minimum consistency levels of object types) and schema versions.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::{Code, Request, Status};

use super::client::{Client, ClientError};
use super::regions::name_of;
use super::wire::authzed::api::v1 as api;
use super::wire::quorate::v1 as own;
use super::wire::quorate::v1::cluster_service_client::ClusterServiceClient;
use super::wire::quorate::v1::consistency_service_client::ConsistencyServiceClient;
use super::wire::quorate::v1::floor::Least;
use super::wire::quorate::v1::schema_version_service_client::SchemaVersionServiceClient;
use super::wire::quorate::v1::status_response::State;
use super::wire::quorate::v1::{
    DemoteRequest, FinishRolloutRequest, GetFloorsRequest, KeepSchemaRequest, PromoteRequest, ReleaseSchemaRequest,
    RemoveRequest, RetireSchemaRequest, SetFloorsRequest, SetLocalReadsRequest, StartRolloutRequest, StatusRequest,
    StepRolloutRequest, StopRolloutRequest, TransferLeaderRequest,
};
use crate::history::{Answer, Floor, Floors, FloorsInForce, RolloutBy, VersionChange};
use crate::oracle::Rules;

/// Time limit: a change of the members waits until the log is replicated.
const TIMEOUT: Duration = Duration::from_secs(10);

fn patient<T>(message: T) -> Request<T> {
    let mut rpc = Client::rpc(message);
    rpc.set_timeout(TIMEOUT);
    rpc
}

impl Client {
    /// Makes the leader hand over to the voter with this id, or with 0 to any voter. Returns the new leader's id, and
    /// whether it already led.
    pub async fn transfer(&self, to: u64) -> Result<(u64, bool), Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        let asked = admin.transfer_leader(patient(TransferLeaderRequest { to }));
        let done = within(asked).await?.into_inner();
        Ok((done.leader_id, !done.changed))
    }

    /// Removes a voter's vote. Returns whether it had one.
    pub async fn demote(&self, node_id: u64) -> Result<bool, Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        Ok(within(admin.demote(patient(DemoteRequest { node_id }))).await?.into_inner().changed)
    }

    /// Removes a member for good.
    pub async fn remove(&self, node_id: u64) -> Result<(), Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        within(admin.remove(patient(RemoveRequest { node_id }))).await.map(drop)
    }

    /// Gives a learner a vote. Returns whether it had none.
    pub async fn promote(&self, node_id: u64) -> Result<bool, Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        Ok(within(admin.promote(patient(PromoteRequest { node_id }))).await?.into_inner().changed)
    }

    /// Gives local reads to these regions, and to no others. Returns whether that changed anything.
    pub async fn set_local_reads(&self, regions: &[usize]) -> Result<bool, Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        let regions = regions.iter().copied().map(name_of).collect();
        Ok(within(admin.set_local_reads(patient(SetLocalReadsRequest { regions }))).await?.into_inner().changed)
    }
}

async fn within<T>(asked: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::new(Code::DeadlineExceeded, "no answer in time");
    tokio::time::timeout(TIMEOUT, asked).await.map_err(late)?
}

// Reads and replaces the floors of a cluster.

impl Client {
    /// Sets `floors` in place of `replaces`, which must be in force; `None` if the cluster never had any.
    pub(super) async fn set_floors(
        &self,
        floors: &Floors,
        replaces: Option<&FloorsInForce>,
    ) -> Result<Answer, ClientError> {
        let message = SetFloorsRequest {
            expected_version: replaces.map_or(0, |known| known.since),
            floors: floors.iter().map(|(kind, floor)| to_wire(kind, floor)).collect(),
        };
        let response = ConsistencyServiceClient::new(self.channel.clone()).set_floors(self.timed(message)).await?;
        Ok(Answer::written(self.index(response.get_ref().set_at.as_ref())?))
    }

    pub async fn floors(&self) -> Result<FloorsInForce, Status> {
        let rpc = self.timed(GetFloorsRequest {});
        let found = ConsistencyServiceClient::new(self.channel.clone()).get_floors(rpc).await?.into_inner();
        let floors: Option<Floors> = found.floors.iter().map(from_wire).collect();
        let floors = floors.ok_or_else(|| Status::data_loss("a floor that says nothing"))?;
        Ok(FloorsInForce { since: found.version, floors })
    }
}

fn to_wire(kind: &str, floor: &Floor) -> own::Floor {
    let least = match floor {
        Floor::Full => Least::FullyConsistent(true),
        Floor::Stale(ms) => Least::MaxStaleness(prost_types::Duration {
            seconds: i64::try_from(ms / 1000).unwrap_or(i64::MAX),
            // Less than 1000 times a million, which fits.
            nanos: i32::try_from(ms % 1000 * 1_000_000).unwrap_or_default(),
        }),
    };
    own::Floor { object_type: kind.to_owned(), least: Some(least) }
}

fn from_wire(floor: &own::Floor) -> Option<(String, Floor)> {
    let least = match floor.least.as_ref()? {
        Least::FullyConsistent(_) => Floor::Full,
        Least::MaxStaleness(age) => {
            Floor::Stale(u64::try_from(age.seconds).ok()? * 1000 + u64::try_from(age.nanos).ok()? / 1_000_000)
        }
    };
    Some((floor.object_type.clone(), least))
}

// What a node reports of itself.

/// The status that a node reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id in the cluster.
    pub id: u64,
    pub term: u64,
    /// Whether it claims to lead.
    pub leads: bool,
    /// Whether it says that it is fenced.
    pub is_fenced: bool,
    /// The last index in its log.
    pub last_logged: u64,
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// The last index that it has applied.
    pub applied: u64,
    /// Its chain hash at that index.
    pub hash: String,
    /// The last index that its newest snapshot covers.
    pub snapshot: u64,
    /// The last index that it has purged from its log.
    pub purged: u64,
    /// The oldest index that it can read.
    pub oldest: u64,
    /// The ids of all members, by their client addresses.
    pub members: BTreeMap<String, u64>,
    pub version: String,
    /// The lineage of its cluster.
    pub lineage: u64,
    /// `None` while no region has local reads.
    pub local_reads: Option<LeaseStatus>,
}

/// What a node reports of its read lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Whether it has one that it can use.
    pub is_held: bool,
    /// Whether it should have one, and has none.
    pub is_missing: bool,
    /// How many reads its process has answered under one.
    pub reads: u64,
}

impl Client {
    /// The status that the node reports.
    pub async fn status(&self) -> Result<NodeStatus, Status> {
        let rpc = self.timed(StatusRequest {});
        let status = ClusterServiceClient::new(self.channel.clone()).status(rpc).await?.into_inner();
        Ok(NodeStatus {
            id: status.node_id,
            term: status.term,
            leads: status.state() == State::Leader,
            is_fenced: status.state() == State::Fenced,
            last_logged: status.last_log_index,
            committed: status.committed_index,
            applied: status.applied_index,
            hash: status.state_hash,
            snapshot: status.snapshot_index,
            purged: status.purged_index,
            oldest: status.oldest_index,
            members: status.members.into_iter().map(|member| (member.client_address, member.node_id)).collect(),
            version: status.version,
            lineage: u64::from_str_radix(&status.lineage, 16).unwrap_or_default(),
            local_reads: status.local_reads.map(|reported| LeaseStatus {
                is_held: reported.lease_ms.is_some(),
                is_missing: reported.lease_missing_ms.is_some(),
                reads: reported.reads_by_lease,
            }),
        })
    }
}

// Changes the versions of the schema beside the active one.

impl Client {
    /// Makes a change. The answer names the version that it is about.
    pub(super) async fn change_version(&self, change: &VersionChange) -> Result<Answer, ClientError> {
        let mut versions = SchemaVersionServiceClient::new(self.channel.clone());
        let (name, zookie) = match change.clone() {
            VersionChange::Keep { version } => {
                let message = KeepSchemaRequest { schema: Rules::version(version).text() };
                let kept = versions.keep_schema(self.timed(message)).await?.into_inner();
                (kept.version, kept.zookie)
            }
            VersionChange::Release { name } => {
                let message = ReleaseSchemaRequest { version: name.clone() };
                (name, versions.release_schema(self.timed(message)).await?.into_inner().zookie)
            }
            VersionChange::Retire { name } => {
                let message = RetireSchemaRequest { version: name.clone() };
                (name, versions.retire_schema(self.timed(message)).await?.into_inner().zookie)
            }
            VersionChange::Start { name, by, share } => {
                let by = match by {
                    RolloutBy::Subject => own::RolloutBy::Subject,
                    RolloutBy::Resource => own::RolloutBy::Resource,
                };
                let message = StartRolloutRequest { version: name.clone(), by: by.into(), share };
                (name, versions.start_rollout(self.timed(message)).await?.into_inner().zookie)
            }
            VersionChange::Step { share } => {
                let stepped = versions.step_rollout(self.timed(StepRolloutRequest { share })).await?.into_inner();
                (stepped.version, stepped.zookie)
            }
            VersionChange::Finish => {
                let finished = versions.finish_rollout(self.timed(FinishRolloutRequest {})).await?.into_inner();
                (finished.version, finished.zookie)
            }
            VersionChange::Back => {
                let stopped = versions.stop_rollout(self.timed(StopRolloutRequest {})).await?.into_inner();
                (stopped.version, stopped.zookie)
            }
        };
        Ok(Answer::Version { index: self.index(Some(&api::ZedToken { token: zookie }))?, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floors_are_read_as_they_were_written() {
        for floor in [Floor::Full, Floor::Stale(1), Floor::Stale(2_500)] {
            let kind = "till".to_owned();
            assert_eq!(from_wire(&to_wire(&kind, &floor)), Some((kind.clone(), floor)));
        }
        assert_eq!(from_wire(&own::Floor::default()), None);
    }
}
