//! Tests fencing (a fenced node neither votes nor answers), which ensures that only one process acts as each member.
//! The cases: copied volumes, volumes reset to an old disk image, swapped volumes, and two clusters behind one list of
//! addresses.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::wire::cluster::status_response::State;
use crate::harness::{
    Cluster, Fault, KEY, Ran, SETTLE_LIMIT, Settings, copy_directory, delete, eventually, fully, metric, minimize,
    put_back, run, run_at, touch,
};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

/// Waits until the node says that it is fenced, and returns its warnings.
async fn fenced(cluster: &Cluster, index: usize) -> String {
    eventually("the node is fenced", SETTLE_LIMIT, async || {
        let status = cluster.status(index).await;
        if status.state() == State::Fenced { Ok(status.warnings.join("\n")) } else { Err(status) }
    })
    .await
}

/// Waits until the node gives a fully consistent answer.
async fn allows(cluster: &Cluster, index: usize, check: &str) -> bool {
    eventually("an answer", SETTLE_LIMIT, async || cluster.client(index).check(check, fully()).await).await.allowed
}

/// Prepares a node at other addresses with a copy of the directory of a stopped one. Returns its position.
fn copy_of(cluster: &mut Cluster, original: usize) -> usize {
    let copy = cluster.prepare_one_more();
    copy_directory(&cluster.nodes[original].data, &cluster.nodes[copy].data);
    copy
}

async fn restart(cluster: &mut Cluster, index: usize) {
    cluster.nodes[index].kill();
    assert_eq!(cluster.nodes[index].start().await, "member");
}

/// Makes a separate cluster from the directory of a stopped node.
async fn clone_cluster(data: &Path) -> Ran {
    run(&["recover", "--data-dir", data.to_str().unwrap(), "--clone", "--open"], SETTLE_LIMIT).await
}

/// Makes a new cluster from the directory of a stopped node.
async fn recover(data: &Path, lineage: &str) -> Ran {
    run(&["recover", "--data-dir", data.to_str().unwrap(), "--abandon-cluster", lineage, "--open"], SETTLE_LIMIT).await
}

/// A cluster in which only two nodes have a revocation, and an image of one of them from before it.
struct Revocation {
    cluster: Cluster,
    leader: usize,
    /// It has acknowledged the revocation, and is down.
    witness: usize,
    /// It has been down since before the revocation.
    absent: usize,
    image: PathBuf,
}

impl Revocation {
    async fn prepare() -> Self {
        let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
        let mut cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
        cluster.client(0).write([touch(GRANT)]).await.unwrap();
        cluster.assert_same_state().await;
        let leader = cluster.leader().await;
        let [witness, absent] = cluster.others(&[leader])[..] else { panic!("there are two followers") };
        assert!(cluster.nodes[witness].stop().await.success());
        let image = cluster.nodes[witness].data.with_extension("image");
        copy_directory(&cluster.nodes[witness].data, &image);
        assert_eq!(cluster.nodes[witness].start().await, "member");
        assert!(allows(&cluster, witness, CHECK).await);
        assert!(cluster.nodes[absent].stop().await.success());
        eventually("the revocation", SETTLE_LIMIT, async || cluster.client(leader).write([delete(GRANT)]).await).await;
        assert!(!allows(&cluster, witness, CHECK).await);
        let leader = cluster.leader().await;
        let witness = cluster.others(&[leader, absent])[0];
        assert!(image.starts_with(cluster.nodes[witness].data.parent().unwrap()), "the leader is the same");
        cluster.nodes[witness].kill();
        Self { cluster, leader, witness, absent, image }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_all_volumes_leave_their_originals_alone() {
    let mut cluster = Cluster::form(3).await;
    for node in &mut cluster.nodes {
        node.kill();
    }
    let copies = [0, 1, 2].map(|original| copy_of(&mut cluster, original));
    for node in &mut cluster.nodes {
        assert_eq!(node.start().await, "member");
    }
    for copy in copies {
        let warning = fenced(&cluster, copy).await;
        assert!(warning.contains("is a copy") && warning.contains("quorate recover"), "{warning}");
        cluster.client(copy).write([touch(GRANT)]).await.expect_err("a copy takes no write");
        cluster.client(copy).check(CHECK, minimize()).await.expect_err("a copy answers nothing");
    }
    let addresses: Vec<String> = cluster.nodes[..3].iter().map(|node| node.peer_address.clone()).collect();
    for original in 0..3 {
        assert!(!allows(&cluster, original, CHECK).await);
        let members = cluster.status(original).await.members;
        assert_eq!(members.into_iter().map(|member| member.peer_address).collect::<Vec<_>>(), addresses);
    }

    // It stays a copy while its original is down.
    cluster.nodes[0].kill();
    restart(&mut cluster, copies[0]).await;
    assert_eq!(cluster.status(copies[0]).await.state(), State::Fenced);
    assert_eq!(cluster.nodes[0].start().await, "member");

    cluster.nodes[copies[0]].kill();
    let recovered = clone_cluster(&cluster.nodes[copies[0]].data).await;
    assert!(recovered.code == Some(0) && recovered.out.contains("is a copy"), "{recovered:?}");
    assert_eq!(cluster.nodes[copies[0]].start().await, "member");
    eventually("a cluster of its own", SETTLE_LIMIT, async || cluster.client(copies[0]).write([touch(GRANT)]).await)
        .await;
    assert!(!allows(&cluster, 0, CHECK).await);
    let codes = cluster.status(0).await.warning_codes;
    assert!(!codes.contains(&"OTHER_CLUSTER".to_owned()), "{codes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_needs_no_recovery_but_can_be_cloned() {
    let mut cluster = Cluster::form(1).await;
    cluster.client(0).write([touch(GRANT)]).await.unwrap();
    let lineage = cluster.status(0).await.lineage;
    assert!(cluster.nodes[0].stop().await.success());
    let refused = recover(&cluster.nodes[0].data, &lineage).await;
    assert!(refused.code == Some(1) && refused.err.contains("start it"), "{refused:?}");
    let copy = copy_of(&mut cluster, 0);
    let cloned = clone_cluster(&cluster.nodes[copy].data).await;
    assert_eq!(cloned.code, Some(0), "{cloned:?}");
    assert_eq!(cluster.nodes[copy].start().await, "member");
    assert_ne!(cluster.status(copy).await.lineage, lineage);
    assert!(allows(&cluster, copy, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_only_node_can_become_a_cluster() {
    let mut cluster = Cluster::form(1).await;
    let lineage = cluster.status(0).await.lineage;
    assert!(cluster.nodes[0].stop().await.success());
    let copy = copy_of(&mut cluster, 0);
    for node in &mut cluster.nodes {
        assert_eq!(node.start().await, "member");
    }
    fenced(&cluster, copy).await;
    cluster.client(copy).write([touch(GRANT)]).await.expect_err("it leads itself, but is a copy");
    let refused = cluster.client(copy).remove(1).await.expect_err("it changes no members");
    assert!(refused.message().contains("is fenced"), "{refused:?}");
    cluster.nodes[copy].kill();
    let recovered = recover(&cluster.nodes[copy].data, &lineage).await;
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_advertises_the_address_of_its_original_is_a_copy() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let original = cluster.others(&[leader])[0];
    assert!(cluster.nodes[original].stop().await.success());
    let copy = copy_of(&mut cluster, original);
    assert_eq!(cluster.nodes[original].start().await, "member");
    // The copy lacks what its original has acknowledged since, like an old image.
    eventually("a write", SETTLE_LIMIT, async || cluster.client(original).write([delete(GRANT)]).await).await;
    cluster.assert_same_state().await;
    let address = cluster.nodes[original].peer_address.clone();
    cluster.nodes[copy].flags.push(format!("--peer-advertise={address}"));
    assert_eq!(cluster.nodes[copy].start().await, "member");
    cluster.client(copy).write([touch(GRANT)]).await.expect_err("a copy takes no write");
    eventually("it knows that it is a copy", SETTLE_LIMIT, async || {
        let warning = fenced(&cluster, copy).await;
        if warning.contains("is a copy") && !warning.contains("cluster remove") { Ok(()) } else { Err(warning) }
    })
    .await;
    assert!(!allows(&cluster, original, CHECK).await);
    let members = cluster.status(leader).await.members;
    assert!(members.iter().all(|member| member.client_address != cluster.nodes[copy].client_address), "{members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_original_that_returns_after_its_copy_took_over_is_the_copy() {
    let mut cluster = Cluster::form(3).await;
    assert!(cluster.nodes[2].stop().await.success());
    let successor = copy_of(&mut cluster, 2);
    assert_eq!(cluster.nodes[successor].start().await, "member");
    eventually("it takes part", SETTLE_LIMIT, async || cluster.client(successor).write([touch(GRANT)]).await).await;
    eventually("its address is stored", SETTLE_LIMIT, async || {
        let members = cluster.status(successor).await.members;
        if members[2].peer_address == cluster.nodes[successor].peer_address { Ok(()) } else { Err(members) }
    })
    .await;
    cluster.assert_same_state().await;
    assert_eq!(cluster.nodes[2].start().await, "member");
    let warning = fenced(&cluster, 2).await;
    assert!(warning.contains(&cluster.nodes[successor].peer_address), "{warning}");
    assert!(allows(&cluster, successor, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_was_left_behind_never_advises_to_remove_the_member() {
    let mut cluster = Cluster::form(3).await;
    assert!(cluster.nodes[2].stop().await.success());
    let leader = cluster.leader_among(&[0, 1]).await;
    let successor = copy_of(&mut cluster, 2);
    assert_eq!(cluster.nodes[successor].start().await, "member");
    let address = cluster.nodes[successor].peer_address.clone();
    // It takes a write only once its address is stored.
    eventually("a write", SETTLE_LIMIT, async || cluster.client(successor).write([touch(GRANT)]).await).await;
    eventually("it has acknowledged all", SETTLE_LIMIT, async || {
        let members = cluster.status(leader).await.members;
        let has_all = |at: usize| members[2].matched_index >= members[at].matched_index;
        if members[2].peer_address == address && has_all(0) && has_all(1) { Ok(()) } else { Err(members) }
    })
    .await;
    cluster.nodes[successor].kill();
    let is_copy = async |cluster: &Cluster| {
        let warning = fenced(cluster, 2).await;
        let is_copy = warning.contains("is a copy") && warning.contains(&address);
        if is_copy && !warning.contains("cluster remove") { Ok(()) } else { Err(warning) }
    };
    assert_eq!(cluster.nodes[2].start().await, "member");
    is_copy(&cluster).await.unwrap();

    // An operator who takes the new machine for lost learns what this directory lacks; and then the member returns.
    let lifted = run_at(&cluster, 2, &["cluster", "unfence", "--accept-risk"]).await;
    assert_eq!(lifted.code, Some(0), "{lifted:?}");
    assert!(fenced(&cluster, 2).await.contains("reset to an earlier state"));
    assert_eq!(cluster.nodes[successor].start().await, "member");
    eventually("it knows that it is a copy", SETTLE_LIMIT, async || is_copy(&cluster).await).await;
    assert!(allows(&cluster, successor, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swapped_volumes_and_another_name_for_an_address_make_no_copy() {
    let mut cluster = Cluster::form(3).await;
    for index in [1, 2] {
        assert!(cluster.nodes[index].stop().await.success());
    }
    let [one, other] = [1, 2].map(|index| cluster.nodes[index].data.clone());
    let aside = one.with_extension("aside");
    for (from, to) in [(&one, &aside), (&other, &one), (&aside, &other)] {
        fs::rename(from, to).unwrap();
    }
    for index in [1, 2] {
        assert_eq!(cluster.nodes[index].start().await, "member");
    }
    for index in 0..3 {
        eventually("a write", SETTLE_LIMIT, async || cluster.client(index).write([touch(GRANT)]).await).await;
    }
    cluster.assert_same_state().await;

    let alias = cluster.nodes[0].peer_address.replace("127.0.0.1", "localhost");
    cluster.nodes[0].flags.push(format!("--peer-advertise={alias}"));
    restart(&mut cluster, 0).await;
    eventually("the other name is known", SETTLE_LIMIT, async || {
        let members = cluster.status(1).await.members;
        if members[0].peer_address == alias { Ok(()) } else { Err(members) }
    })
    .await;
    assert!(allows(&cluster, 0, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_image_stays_fenced_when_the_leader_that_found_it_is_gone() {
    let Revocation { mut cluster, leader, witness, absent, image } = Revocation::prepare().await;
    put_back(&image, &cluster.nodes[witness].data);
    assert_eq!(cluster.nodes[witness].start().await, "member");
    let warning = fenced(&cluster, witness).await;
    assert!(warning.contains("reset to an earlier state"), "{warning}");
    assert_eq!(metric(&cluster.nodes[witness], "quorate_role{role=\"fenced\"}").await, 1.0);
    eventually("the fence is on disk", SETTLE_LIMIT, async || {
        if cluster.nodes[witness].log().contains("this node is fenced") { Ok(()) } else { Err("not yet") }
    })
    .await;

    cluster.nodes[leader].kill();
    restart(&mut cluster, witness).await;
    assert_eq!(cluster.nodes[absent].start().await, "member");
    eventually("it is asked for its vote, and refuses", SETTLE_LIMIT, async || {
        if cluster.nodes[absent].log().contains("this node is fenced") { Ok(()) } else { Err("not yet") }
    })
    .await;
    assert_eq!(cluster.nodes[leader].start().await, "member");
    assert!(!allows(&cluster, absent, CHECK).await);
    cluster.client(witness).check(CHECK, minimize()).await.expect_err("it answers nothing");
    let status = run_at(&cluster, absent, &["cluster", "status", "--check"]).await;
    assert!(status.code == Some(1) && status.out.contains("#a-node-is-fenced"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_is_lifted_only_with_its_risk_and_the_node_catches_up() {
    let Revocation { mut cluster, witness, image, .. } = Revocation::prepare().await;
    put_back(&image, &cluster.nodes[witness].data);
    assert_eq!(cluster.nodes[witness].start().await, "member");
    fenced(&cluster, witness).await;
    let shown = run_at(&cluster, witness, &["cluster", "unfence"]).await;
    assert!(shown.code == Some(2) && shown.out.contains("revoked access comes back"), "{shown:?}");
    assert_eq!(cluster.status(witness).await.state(), State::Fenced);
    let lifted = run_at(&cluster, witness, &["cluster", "unfence", "--accept-risk", "--json"]).await;
    assert!(lifted.code == Some(0) && lifted.json()["changed"] == true, "{lifted:?}");
    assert!(!allows(&cluster, witness, CHECK).await);
    restart(&mut cluster, witness).await;
    assert!(!allows(&cluster, witness, CHECK).await);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_with_a_lost_write_keeps_it() {
    let Revocation { mut cluster, leader, witness, absent, image } = Revocation::prepare().await;
    let lineage = cluster.status(leader).await.lineage;
    // Nobody is left who could notice the old image.
    cluster.client(leader).snapshot().await.unwrap();
    cluster.nodes[leader].kill();
    put_back(&image, &cluster.nodes[witness].data);
    for index in [witness, absent] {
        assert_eq!(cluster.nodes[index].start().await, "member");
    }
    assert!(allows(&cluster, absent, CHECK).await, "two of three have lost the revocation");

    assert_eq!(cluster.nodes[leader].start().await, "member");
    let warning = fenced(&cluster, leader).await;
    assert!(warning.contains("Keep its data directory") && !warning.contains("cluster remove"), "{warning}");
    for node in &mut cluster.nodes {
        node.kill();
    }
    let recovered = recover(&cluster.nodes[leader].data, &lineage).await;
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    assert_eq!(cluster.nodes[leader].start().await, "member");
    assert!(!allows(&cluster, leader, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_compare_their_hashes_by_themselves() {
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    for node in &cluster.nodes {
        eventually("comparisons", SETTLE_LIMIT, async || {
            let compared = metric(node, "quorate_hash_comparisons_total").await;
            if compared >= 2.0 { Ok(()) } else { Err(compared) }
        })
        .await;
        assert_eq!(metric(node, "quorate_members_differing").await, 0.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_behind_one_list_of_addresses_are_named() {
    let mut cluster = Cluster::form(3).await;
    cluster.assert_same_state().await;
    let old = cluster.status(0).await.lineage;
    assert!(cluster.nodes[0].stop().await.success());
    assert_eq!(clone_cluster(&cluster.nodes[0].data).await.code, Some(0));
    assert_eq!(cluster.nodes[0].start().await, "member");
    let new = eventually("the node warns of the old cluster", SETTLE_LIMIT, async || {
        let status = cluster.status(0).await;
        if status.warnings.iter().any(|warning| warning.contains(&old)) { Ok(status.lineage) } else { Err(status) }
    })
    .await;
    let endpoints: Vec<&str> = cluster.nodes.iter().rev().map(|node| node.client_address.as_str()).collect();
    let endpoints = endpoints.join(",");
    let ran =
        run(&["cluster", "status", "--check", "--json", "--endpoint", &endpoints, "--key", KEY], SETTLE_LIMIT).await;
    let said = ran.json();
    let problem = said["problems"].as_array().unwrap().iter().find(|problem| problem["code"] == "TWO_CLUSTERS");
    let message = problem.and_then(|problem| problem["message"].as_str()).unwrap_or_default();
    assert!(ran.code == Some(1) && message.contains(&old) && message.contains(&new), "{ran:?}");
    eventually("a clone fences nobody", SETTLE_LIMIT, async || cluster.client(1).write([touch(GRANT)]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_cluster_is_fenced_by_its_successor_and_by_its_own_members() {
    let mut cluster = Cluster::form(3).await;
    cluster.client(0).write([touch(GRANT)]).await.unwrap();
    cluster.assert_same_state().await;
    let old = cluster.status(0).await.lineage;
    for node in &mut cluster.nodes {
        node.kill();
    }
    assert_eq!(recover(&cluster.nodes[0].data, &old).await.code, Some(0));
    for index in [0, 1] {
        assert_eq!(cluster.nodes[index].start().await, "member");
    }
    fenced(&cluster, 1).await;
    eventually("the successor serves", SETTLE_LIMIT, async || cluster.client(0).write([touch(GRANT)]).await).await;

    // The last member hears of the successor only from the fenced one, which has kept its fence over a restart.
    cluster.nodes[0].kill();
    restart(&mut cluster, 1).await;
    assert_eq!(cluster.nodes[2].start().await, "member");
    fenced(&cluster, 2).await;
    let warnings = cluster.status(2).await.warnings;
    assert!(warnings.iter().any(|warning| warning.contains("was abandoned")), "{warnings:?}");
    cluster.client(2).write([touch(GRANT)]).await.expect_err("it is fenced");

    for index in [1, 2] {
        let lifted = run_at(&cluster, index, &["cluster", "unfence", "--accept-risk"]).await;
        assert_eq!(lifted.code, Some(0), "{lifted:?}");
    }
    eventually("an operator can go back", SETTLE_LIMIT, async || cluster.client(1).write([touch(GRANT)]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_node_keeps_its_log_and_learns_of_its_removal() {
    let Revocation { mut cluster, leader, witness, absent, image } = Revocation::prepare().await;
    put_back(&image, &cluster.nodes[witness].data);
    assert_eq!(cluster.nodes[witness].start().await, "member");
    fenced(&cluster, witness).await;
    let refused = cluster.client(witness).snapshot().await.expect_err("a snapshot would purge its log");
    assert!(refused.message().contains("is fenced"), "{refused:?}");
    let status = run_at(&cluster, witness, &["cluster", "status"]).await;
    assert!(status.out.contains("the asked node is fenced"), "{status:?}");

    assert_eq!(cluster.nodes[absent].start().await, "member");
    let id = cluster.status(witness).await.node_id;
    eventually("the removal", SETTLE_LIMIT, async || cluster.client(leader).remove(id).await).await;
    let warnings = eventually("it knows that it was removed", SETTLE_LIMIT, async || {
        let status = cluster.status(witness).await;
        if status.state() == State::Removed { Ok(status.warnings.join("\n")) } else { Err(status) }
    })
    .await;
    assert!(warnings.contains("was removed") && !warnings.contains("cluster remove"), "{warnings}");
    let lifted = run_at(&cluster, witness, &["cluster", "unfence", "--accept-risk"]).await;
    assert!(lifted.code == Some(1) && lifted.err.contains("was removed"), "{lifted:?}");
}

/// No node has an acknowledgement of the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_followers_remember_enough_to_fence_an_old_image_of_their_leader() {
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let image = cluster.nodes[leader].data.with_extension("image");
    cluster.nodes[leader].inflict(Fault::Pause);
    copy_directory(&cluster.nodes[leader].data, &image);
    cluster.nodes[leader].inflict(Fault::Resume);
    eventually("a write", SETTLE_LIMIT, async || cluster.client(leader).write([delete(GRANT)]).await).await;
    cluster.assert_same_state().await;
    // Two rounds with both other members, of which the second began after the write.
    let follower = &cluster.nodes[cluster.others(&[leader])[0]];
    let before = metric(follower, "quorate_hash_comparisons_total").await;
    eventually("comparisons", SETTLE_LIMIT, async || {
        let compared = metric(follower, "quorate_hash_comparisons_total").await - before;
        if compared >= 4.0 { Ok(()) } else { Err(compared) }
    })
    .await;
    cluster.nodes[leader].kill();
    put_back(&image, &cluster.nodes[leader].data);
    assert_eq!(cluster.nodes[leader].start().await, "member");
    let warning = fenced(&cluster, leader).await;
    assert!(warning.contains("reset to an earlier state"), "{warning}");
}

/// The copy stands for one in a network of its own: it does not reach its original, and nobody calls it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_cannot_reach_its_original_forwards_no_write() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let original = cluster.others(&[leader])[0];
    cluster.assert_same_state().await;
    // Paused, the original answers no query of the copy, which has all that it has acknowledged.
    cluster.nodes[original].inflict(Fault::Pause);
    let copy = copy_of(&mut cluster, original);
    let address = cluster.nodes[original].peer_address.clone();
    cluster.nodes[copy].flags.push(format!("--peer-advertise={address}"));
    assert_eq!(cluster.nodes[copy].start().await, "member");
    cluster.client(copy).write([touch(GRANT)]).await.expect_err("a copy takes no write");
    assert!(!allows(&cluster, leader, CHECK).await);
    cluster.nodes[original].inflict(Fault::Resume);
    eventually("it knows that it is a copy", SETTLE_LIMIT, async || {
        let warning = fenced(&cluster, copy).await;
        if warning.contains("is a copy") { Ok(()) } else { Err(warning) }
    })
    .await;
    assert!(!allows(&cluster, original, CHECK).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_without_its_synced_end_starts_no_node_but_can_be_recovered() {
    let mut cluster = Cluster::form(1).await;
    let lineage = cluster.status(0).await.lineage;
    cluster.client(0).write([touch(GRANT)]).await.unwrap();
    // A log knows that it has such a record from its second start on.
    restart(&mut cluster, 0).await;
    assert!(cluster.nodes[0].stop().await.success());
    let data = cluster.nodes[0].data.clone();
    fs::remove_file(data.join("log/SYNCED")).unwrap();
    let shown = run(&["recover", "--data-dir", data.to_str().unwrap()], SETTLE_LIMIT).await;
    assert!(shown.code == Some(2) && shown.out.contains("may be missing"), "{shown:?}");
    cluster.nodes[0].spawn();
    assert!(!cluster.nodes[0].ended().await.success(), "a look at the directory does not make it whole");
    assert!(cluster.nodes[0].log().contains("quorate recover"));
    let recovered = recover(&data, &lineage).await;
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    assert_eq!(cluster.nodes[0].start().await, "member");
    assert!(allows(&cluster, 0, CHECK).await);
}
