//! Tests that nodes started from copies of voters' data directories form no second majority with the one voter of three
//! that is cut off. The two other voters are paused, which to that voter looks like a partition behind which they keep
//! running.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::harness::wire::cluster::status_response::State;
use crate::harness::{Cluster, Fault, SETTLE_LIMIT, Settings, copy_directory, eventually, fully, touch, within};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

struct Partition {
    cluster: Cluster,
    /// The voter that is cut off.
    alone: usize,
    /// The two others; the leader is first, if it is one of them.
    majority: [usize; 2],
}

impl Partition {
    async fn begin(leader_is_alone: bool, mutant: Option<&str>) -> Self {
        let settings = Settings { request_timeout_ms: Some(2_000), ..Settings::default() };
        let cluster = Cluster::form_each(3, settings, |_, node| {
            node.variables.extend(mutant.map(|name| ("QUORATE_MUTANT", name.into())));
        })
        .await;
        cluster.assert_same_state().await;
        let leader = cluster.leader().await;
        let [first, second] = cluster.others(&[leader])[..] else { panic!("there are two followers") };
        let (alone, majority) = if leader_is_alone { (leader, [first, second]) } else { (first, [leader, second]) };
        for index in majority {
            cluster.nodes[index].inflict(Fault::Pause);
        }
        Self { cluster, alone, majority }
    }

    /// Starts a copy of `original` at other addresses, with these flags. Returns its position.
    async fn start_copy(&mut self, original: usize, flags: &[String]) -> usize {
        let copy = self.cluster.prepare_one_more();
        let nodes = &mut self.cluster.nodes;
        copy_directory(&nodes[original].data, &nodes[copy].data);
        nodes[copy].variables = nodes[original].variables.clone();
        nodes[copy].flags.extend_from_slice(flags);
        assert_eq!(nodes[copy].start().await, "member");
        copy
    }

    async fn await_warning(&self, copy: usize) {
        eventually("the copy says why it waits", SETTLE_LIMIT, async || {
            let status = self.cluster.status(copy).await;
            let warns = status.warning_codes.iter().any(|code| code == "MOVE_UNCONFIRMED");
            let advises = status.warnings.iter().any(|warning| warning.contains("quorate cluster join"));
            if warns && advises { Ok(()) } else { Err(self.cluster.nodes[copy].log()) }
        })
        .await;
    }

    /// Ends the two others, and lets a server with this `answer` take their peer addresses. Then starts their directories at
    /// new addresses, and returns those positions.
    async fn move_and_leave_behind(&mut self, answer: &'static str) -> Vec<usize> {
        for index in self.majority {
            self.cluster.nodes[index].kill();
            let listener = TcpListener::bind(&self.cluster.nodes[index].peer_address).await.unwrap();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    // The caller may be gone.
                    let _ = stream.read(&mut [0; 1024]).await;
                    let _ = stream.write_all(answer.as_bytes()).await;
                }
            });
        }
        let mut moved = Vec::new();
        for original in self.majority {
            moved.push(self.start_copy(original, &[]).await);
        }
        moved
    }

    /// Neither the lone voter nor a copy has a majority. When the partition ends, the copies are fenced.
    async fn assert_no_second_majority(&self, copies: &[usize]) {
        let cluster = &self.cluster;
        for &index in copies.iter().chain([&self.alone]) {
            let client = cluster.client(index);
            let written = client.write([touch("document:other#viewer@user:tom")]).await;
            let checked = client.check(CHECK, fully()).await;
            assert!(written.is_err() && checked.is_err(), "{}", cluster.nodes[index].log());
        }
        for index in self.majority {
            cluster.nodes[index].inflict(Fault::Resume);
        }
        for &copy in copies {
            eventually("the copy is fenced", SETTLE_LIMIT, async || match cluster.status(copy).await.state() {
                State::Fenced => Ok(()),
                _ => Err(cluster.nodes[copy].log()),
            })
            .await;
        }
        for original in 0..3 {
            self.await_write(original).await;
        }
    }

    async fn await_write(&self, index: usize) {
        eventually("a write", SETTLE_LIMIT, async || {
            let written = self.cluster.client(index).write([touch(GRANT)]).await;
            written.map_err(|status| (status, self.cluster.nodes[index].log()))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_a_leader_and_its_follower_make_no_second_majority() {
    let mut partition = Partition::begin(false, None).await;
    let mut copies = Vec::new();
    for original in partition.majority {
        copies.push(partition.start_copy(original, &[]).await);
    }
    for &copy in &copies {
        partition.await_warning(copy).await;
    }
    partition.assert_no_second_majority(&copies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_moves_no_member_to_a_copy() {
    let mut partition = Partition::begin(true, None).await;
    let copy = partition.start_copy(partition.majority[0], &[]).await;
    partition.await_warning(copy).await;
    partition.assert_no_second_majority(&[copy]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_leader_that_keeps_its_address_makes_no_second_majority() {
    let mut partition = Partition::begin(false, None).await;
    let leader = partition.majority[0];
    let flag = format!("--peer-advertise={}", partition.cluster.nodes[leader].peer_address);
    let copy = partition.start_copy(leader, &[flag]).await;
    // Each attempt takes the time limit of a request. Together they outlast the copy's first survey, and an election.
    for _ in 0..3 {
        partition.cluster.client(copy).check(CHECK, fully()).await.expect_err("no majority confirms it");
    }
    partition.assert_no_second_majority(&[copy]).await;
}

/// Here the two are on machines that are gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_change_that_looks_like_a_copy_is_confirmed_by_a_join() {
    let mut partition = Partition::begin(false, None).await;
    let moved = partition.start_copy(partition.majority[1], &[]).await;
    partition.await_warning(moved).await;
    let cluster = &partition.cluster;
    let (client, peers) = (cluster.client(moved), vec![cluster.nodes[partition.alone].peer_address.clone()]);
    within("a join", 3 * SETTLE_LIMIT, client.join(peers, false)).await.unwrap();
    for index in [partition.alone, moved] {
        partition.await_write(index).await;
    }
    let status = cluster.status(moved).await;
    assert!(status.members.iter().any(|member| member.peer_address == cluster.nodes[moved].peer_address), "{status:?}");
    assert!(status.warning_codes.iter().all(|code| code != "MOVE_UNCONFIRMED"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_address_with_a_web_server_is_not_silent() {
    let mut partition = Partition::begin(false, None).await;
    let moved = partition.move_and_leave_behind("HTTP/1.1 400 Bad Request\r\n\r\n").await;
    for index in moved.into_iter().chain([partition.alone]) {
        partition.await_write(index).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_error_at_an_old_address_counts_as_silence_and_causes_a_warning() {
    let mut partition = Partition::begin(false, None).await;
    let moved = partition.move_and_leave_behind("HTTP/1.1 503 Service Unavailable\r\n\r\n").await;
    let Partition { cluster, alone, .. } = &partition;
    for index in moved {
        partition.await_warning(index).await;
        eventually("it names the move and the remedy", SETTLE_LIMIT, async || {
            let warnings = cluster.status(*alone).await.warnings;
            let parts = [&cluster.nodes[index].peer_address, "quorate cluster join"];
            if warnings.iter().any(|it| parts.iter().all(|part| it.contains(part))) { Ok(()) } else { Err(warnings) }
        })
        .await;
    }
    cluster.client(*alone).write([touch(GRANT)]).await.expect_err("no majority counts");
}

/// Nodes with the deliberate bug do what the tests above forbid.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_joins_a_minority_is_caught() {
    let mut partition = Partition::begin(false, Some("copy-joins-minority")).await;
    partition.start_copy(partition.majority[0], &[]).await;
    partition.await_write(partition.alone).await;
}
