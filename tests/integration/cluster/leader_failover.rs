//! Tests leader failover. A leader that is stopped hands leadership over before it exits. A leader that is killed is
//! replaced before the election timeout, because followers can tell an ended process from an unresponsive one.

use std::time::{Duration, Instant};

use crate::harness::{Client, Cluster, Load, Settings, longest_gap, say, touch};

/// Without a hand-over by the leader, nobody can write for at least this long.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(6);

fn settings() -> Settings {
    let least = ELECTION_TIMEOUT.as_millis().to_string();
    let most = "8000".to_owned();
    let flags = ["--election-timeout-min-ms", &least, "--election-timeout-max-ms", &most];
    Settings { flags: flags.map(str::to_owned).to_vec(), ..Settings::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_stopped_costs_no_election() {
    let mut cluster = Cluster::form_with(3, settings()).await;
    for round in 0..2 {
        let leader = cluster.leader().await;
        let others = cluster.others(&[leader]);
        let clients: Vec<Client> = others.iter().map(|index| cluster.client(*index)).collect();
        let mut load = Load::start(&clients, 3);
        load.progress(30).await;
        let writer = clients[0].clone();
        let (status, gap) = longest_gap(writer, cluster.nodes[leader].stop()).await;
        assert!(status.success(), "{status:?}");
        load.progress(30).await;
        load.stop().await;
        say(&format!("a stop of the leader: longest time between two acknowledged writes {gap:?}; {}", load.summary()));
        assert_eq!(load.unknown(), 0, "{}", load.summary());
        assert!(gap < ELECTION_TIMEOUT / 2, "round {round}: no write was acknowledged for {gap:?}");
        load.verify(&clients[1]).await;
        assert_eq!(cluster.nodes[leader].start().await, "member");
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_the_election_timeout() {
    let mut cluster = Cluster::form_with(3, settings()).await;
    for round in 0..3 {
        let leader = cluster.leader().await;
        cluster.assert_same_state().await;
        let others = cluster.others(&[leader]);
        let writer = cluster.client(others[round % 2]);
        let followed = async {
            cluster.nodes[leader].kill();
            cluster.leader_among(&others).await
        };
        let (_, gap) = longest_gap(writer, followed).await;
        say(&format!("a kill of the leader: longest time between two acknowledged writes {gap:?}"));
        assert!(gap < ELECTION_TIMEOUT / 2, "round {round}: no write was acknowledged for {gap:?}");
        assert_eq!(cluster.nodes[leader].start().await, "member");
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_voter_stops_without_waiting_for_a_successor() {
    let mut cluster = Cluster::form_with(1, settings()).await;
    cluster.add_learner().await;
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    let begun = Instant::now();
    assert!(cluster.nodes[0].stop().await.success());
    let took = begun.elapsed();
    assert!(took < ELECTION_TIMEOUT, "it took {took:?}");
}
