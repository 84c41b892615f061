//! Tests restoring one store from a backup into the running cluster. The restored store must deny every subject that
//! was suspended (blocked from all access) at the restored time, or is suspended today.

mod same_store;

use std::fs;

use serde_json::Value;

use super::{ANN, LIMIT, Place, TOM, now, shipped, write};
use crate::harness::wire::cluster::CreateStoreRequest;
use crate::harness::wire::cluster::store_service_client::StoreServiceClient;
use crate::harness::{Cluster, KEY, Ran, SCHEMA, Settings, eventually, exactly, filter, run_at};

const MODEL: &str =
    "model\n  schema 1.1\ntype user\ntype document\n  relations\n    define viewer: [user]\n    define view: viewer\n";

async fn ran(cluster: &Cluster, line: &str) -> Ran {
    run_at(cluster, 0, &Vec::from_iter(line.split(' '))).await
}

async fn done(cluster: &Cluster, line: &str) -> Ran {
    let ran = ran(cluster, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

/// Those of the users who may view the plan.
async fn viewers(cluster: &Cluster, store: &str) -> Vec<&'static str> {
    let mut allowed = Vec::new();
    for user in ["tom", "ann", "max", "eve", "late"] {
        let check = ran(
            cluster,
            &format!("permission check document:plan view user:{user} --consistency full --store {store}"),
        )
        .await;
        assert!(matches!(check.code, Some(0 | 3)), "{check:?}");
        allowed.extend((check.code == Some(0)).then_some(user));
    }
    allowed
}

/// Tom is revoked in the morning, Max suspended at noon, and Eve later. Returns the time of noon.
async fn a_day(cluster: &Cluster, place: &Place, language: &str) -> String {
    let (file, text) = if language == "openfga" { ("model.fga", MODEL) } else { ("schema.zed", SCHEMA) };
    let file = place.home.path().join(file);
    fs::write(&file, text).expect("writable");
    done(cluster, &format!("store create acme --language {language}")).await;
    let change = async |line: &str| done(cluster, &format!("{line} --store acme")).await;
    change(&format!("schema write {}", file.display())).await;
    change(&format!("relationship touch {TOM} {ANN} document:plan#viewer@user:max document:plan#viewer@user:eve"))
        .await;
    change(&format!("relationship delete {TOM}")).await;
    change("subject suspend user:max --reason theft").await;
    change("floor set document=fully-consistent").await;
    let noon = now().await;
    change("subject resume user:max").await;
    change("subject suspend user:eve --reason theft").await;
    change("relationship touch document:plan#viewer@user:late").await;
    noon
}

async fn restore(cluster: &Cluster, place: &Place, noon: &str, name: &str) -> Value {
    let said =
        done(cluster, &format!("store restore acme --from {} --at {noon} --as {name} --json", place.address)).await;
    assert!(!said.err.contains("warning"), "{said:?}");
    assert_eq!(viewers(cluster, name).await, ["ann"]);
    assert!(done(cluster, &format!("floor list --store {name}")).await.out.contains("document"));
    assert!(!done(cluster, "store list").await.out.contains("incomplete"));
    said.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_restored_from_a_backup_taken_after_its_deletion() {
    for language in ["spicedb", "openfga"] {
        let cluster = Cluster::form(1).await;
        let place = Place::directory();
        let noon = a_day(&cluster, &place, language).await;
        done(&cluster, &format!("backup create --to {}", place.address)).await;
        done(&cluster, "store delete acme --yes").await;
        let early = format!("store restore acme --from {} --at {noon} --as early", place.address);
        let refused = ran(&cluster, &early).await;
        assert!(refused.code == Some(1) && refused.err.contains("ends before the store's deletion"), "{refused:?}");
        assert!(done(&cluster, &format!("{early} --without-later-suspensions")).await.err.contains("warning"));
        fs::remove_dir_all(&place.address).expect("it is there");
        done(&cluster, &format!("store create acme --language {language}")).await;
        done(&cluster, &format!("backup create --to {}", place.address)).await;
        let read =
            done(&cluster, &format!("relationship read --all --store acme --at {noon} --backup {}", place.address))
                .await;
        assert!(read.out.lines().count() == 3 && read.out.contains(ANN), "{read:?}");
        let refused = ran(&cluster, &format!("store restore acme --from {} --at {noon}", place.address)).await;
        assert!(refused.code == Some(1) && refused.err.contains("--as"), "{refused:?}");
        assert_eq!(restore(&cluster, &place, &noon, "then").await["relationships"], 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_restored_from_a_continuous_backup() {
    let cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    let early = now().await;
    let noon = a_day(&cluster, &place, "spicedb").await;
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    restore(&cluster, &place, &noon, "beside").await;
    assert_eq!(viewers(&cluster, "acme").await, ["ann", "max", "late"]);
    done(&cluster, "store delete acme --yes").await;
    shipper.stop().await;
    let refused = ran(&cluster, &format!("store restore acme --from {} --at {early}", place.address)).await;
    assert!(refused.code == Some(1) && refused.err.contains("no store acme at that time"), "{refused:?}");
    restore(&cluster, &place, &noon, "acme").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_restored_with_its_last_suspensions_after_its_history_is_collected() {
    let flags = ["--history-retain-ms=3000", "--history-retain-entries=1"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    let noon = a_day(&cluster, &place, "spicedb").await;
    // This one begins after the base, and ends before its log.
    done(&cluster, &format!("backup create --to {}", place.address)).await;
    done(&cluster, "store delete acme --yes").await;
    let later = write(&cluster, 0, TOM).await;
    eventually("the end of that history", LIMIT, async || {
        write(&cluster, 0, ANN).await;
        cluster.client(0).read(filter("document"), exactly(&later)).await.err().ok_or("it is kept")
    })
    .await;
    shipper.stop().await;
    restore(&cluster, &place, &noon, "in-the-last-log").await;

    let shipper = place.ship(&cluster, &["--full-every", "1s"]);
    shipper.writes_bases(2).await;
    shipper.stop().await;
    restore(&cluster, &place, &noon, "in-an-earlier-log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_has_moved_away_and_back_is_restored_with_its_last_suspensions() {
    let (cluster, other) = (Cluster::form(1).await, Cluster::form(1).await);
    let (continuous, single) = (Place::directory(), Place::directory());
    let shipper = continuous.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    a_day(&cluster, &single, "spicedb").await;
    let move_to = |to: &Cluster| format!("store move acme --to {} --switch true --yes", to.nodes[0].client_address);
    let before_the_moves = now().await;
    done(&cluster, &move_to(&other)).await;
    done(&cluster, "store delete acme --yes").await;
    done(&other, &move_to(&cluster)).await;
    let then = now().await;
    let back_up = format!("backup create --to {}", single.address);
    done(&cluster, &back_up).await;
    done(&cluster, "subject suspend user:ann --reason theft --store acme").await;
    done(&cluster, "store delete acme --yes").await;
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    shipper.stop().await;

    let restore =
        |from: &Place, name| format!("store restore acme --from {} --at {then} --as {name} --json", from.address);
    // That backup has only the first deletion of the id.
    let refused = ran(&cluster, &restore(&single, "early")).await;
    assert!(refused.code == Some(1) && refused.err.contains("ends before the store's deletion"), "{refused:?}");
    done(&cluster, &back_up).await;
    for (from, name) in [(&continuous, "continuous"), (&single, "single")] {
        assert_eq!(done(&cluster, &restore(from, name)).await.json()["sealed"], false, "{name}");
        assert_eq!(viewers(&cluster, name).await, ["max", "late"], "{name}");
    }
    let earlier = format!("store restore acme --from {} --at {before_the_moves} --as first", single.address);
    done(&cluster, &earlier).await;
    done(&cluster, "store unseal first --force").await;
    assert_eq!(viewers(&cluster, "first").await, ["max", "late"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_store_with_the_same_id_does_not_stand_for_the_deleted_one() {
    let (cluster, other) = (Cluster::form(1).await, Cluster::form(1).await);
    let place = Place::directory();
    let noon = a_day(&cluster, &place, "spicedb").await;
    let move_to = |to: &Cluster| format!("store move acme --to {} --switch true --yes", to.nodes[0].client_address);
    done(&cluster, &move_to(&other)).await;
    done(&cluster, "store delete acme --yes").await;
    done(&other, "subject resume user:eve --store acme").await;
    done(&other, &move_to(&cluster)).await;
    done(&cluster, &format!("backup create --to {}", place.address)).await;
    // Only the deleted store has Eve's suspension.
    assert_eq!(restore(&cluster, &place, &noon, "beside").await["sealed"], false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_deletion_in_an_earlier_cluster_does_not_stand_for_the_last_one() {
    let mut cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    let noon = a_day(&cluster, &place, "spicedb").await;
    write(&cluster, 0, TOM).await;
    let evening = now().await;
    done(&cluster, "store delete acme --yes").await;
    shipper.stop().await;
    let old = cluster.status(0).await.lineage;
    place.restore(&mut cluster, &["--at", &evening]).await;
    done(&cluster, "subject suspend user:ann --reason theft --store acme").await;
    done(&cluster, "store delete acme --yes").await;
    let again = format!("store restore acme --from {} --at {noon}", place.address);
    let refused = ran(&cluster, &again).await;
    assert!(refused.code == Some(1) && refused.err.contains("only a backup of another cluster"), "{refused:?}");
    done(&cluster, &format!("backup create --to {} --replace-cluster {old}", place.address)).await;
    done(&cluster, &again).await;
    assert_eq!(viewers(&cluster, "acme").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_is_still_being_restored_refuses_queries() {
    let cluster = Cluster::form(1).await;
    let home = tempfile::tempdir().unwrap();
    let schema = home.path().join("schema.zed");
    fs::write(&schema, SCHEMA).unwrap();
    let mut stores = StoreServiceClient::connect(format!("http://{}", cluster.nodes[0].client_address)).await.unwrap();
    let mut request = tonic::Request::new(CreateStoreRequest { incomplete: true, ..CreateStoreRequest::default() });
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().unwrap());
    let id = stores.create_store(request).await.unwrap().into_inner().store.unwrap().id;
    done(&cluster, &format!("schema write {} --store {id}", schema.display())).await;
    done(&cluster, &format!("relationship touch {TOM} --store {id}")).await;
    for query in [
        "check document:plan view user:tom",
        "lookup-resources document view user:tom",
        "filter document view user:tom",
    ] {
        let refused = ran(&cluster, &format!("permission {query} --store {id}")).await;
        assert!(refused.code == Some(1) && refused.err.contains("still being restored"), "{refused:?}");
    }
}
