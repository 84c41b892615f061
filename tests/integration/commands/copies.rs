//! Tests read-only copies of a store in another cluster: their one ordered stream, their position, and their maximum silence.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::wire::authzed::{WatchRequest, ZedToken};
use crate::harness::{
    Cluster, KEY, Proxy, Ran, SCHEMA, Settings, binary, copy_directory, eventually, put_back, run_command, touch,
};

const LIMIT: Duration = Duration::from_secs(60);
const PLAN: &str = "document:plan";

/// A primary and a copy, each of one node.
struct Regions {
    primary: Cluster,
    copy: Cluster,
    home: TempDir,
}

/// A migration that follows, and does not outlive its test.
struct Following(Child);

impl Drop for Following {
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[track_caller]
fn done(ran: Ran) -> Ran {
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran
}

#[track_caller]
fn failed(ran: &Ran, words: &str) {
    assert!(ran.code != Some(0) && ran.err.contains(words), "{words}: {ran:?}");
}

impl Regions {
    async fn start(primary_level: Option<u32>) -> Self {
        let primary = Cluster::form_each(1, Settings::default(), |_, node| node.max_level = primary_level).await;
        let copy = Cluster::form_beside(&primary, 1).await;
        let regions = Self { primary, copy, home: TempDir::new().unwrap() };
        regions.change(&format!("relationship touch {PLAN}#viewer@user:ann {PLAN}#viewer@user:bob")).await;
        regions
    }

    fn command(&self, cluster: &Cluster, line: &str) -> Command {
        let mut command = binary();
        command.args(line.split_whitespace()).args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]);
        command.env("QUORATE_FROM", &self.primary.nodes[0].client_address).env("QUORATE_FROM_KEY", KEY);
        command.env_remove("QUORATE_MAX_SILENCE").current_dir(self.home.path());
        command
    }

    /// Runs a command at the primary.
    async fn change(&self, line: &str) -> Ran {
        done(run_command(self.command(&self.primary, line), LIMIT).await)
    }

    async fn at_copy(&self, line: &str) -> Ran {
        run_command(self.command(&self.copy, line), LIMIT).await
    }

    async fn migrate(&self, flags: &str) -> Ran {
        self.at_copy(&format!("migrate from-spicedb {flags}")).await
    }

    fn follow(&self, flags: &str) -> Following {
        let mut command = self.command(&self.copy, &format!("migrate from-spicedb --follow {flags}"));
        Following(command.stdout(Stdio::null()).spawn().unwrap())
    }

    async fn fill(&self) {
        done(self.at_copy("store read-only default --max-silence off").await);
        done(self.migrate("").await);
    }

    fn save(&self, name: &str, text: &str) {
        std::fs::write(self.home.path().join(name), text).unwrap();
    }

    /// Whether `user` views the plan at a cluster; the error's message if there is no answer.
    async fn views_at(&self, cluster: &Cluster, user: &str) -> Result<bool, String> {
        let answer = cluster.client(0).check(&format!("{PLAN}#view@user:{user}"), crate::harness::fully()).await;
        answer.map(|answer| answer.allowed).map_err(|status| status.message().to_owned())
    }

    async fn views(&self, user: &str) -> Result<bool, String> {
        self.views_at(&self.copy, user).await
    }

    /// Waits for an answer of the copy, or for an error with these words.
    async fn until(&self, user: &str, expected: Result<bool, &str>) {
        eventually(&format!("{user}: {expected:?}"), LIMIT, async || match (self.views(user).await, expected) {
            (Ok(found), Ok(wanted)) if found == wanted => Ok(()),
            (Err(found), Err(wanted)) if found.contains(wanted) => Ok(()),
            (found, _) => Err(found),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_removed_relations_rollouts_and_suspensions_in_order() {
    let regions = Regions::start(None).await;
    let wider = SCHEMA
        .replace("relation owner", "relation reader: user\nrelation owner")
        .replace("view = ", "view = reader + ");
    regions.save("wider.zed", &wider);
    regions.save("schema.zed", SCHEMA);
    regions.fill().await;
    let before = done(regions.at_copy("store show --json").await).json()["copy"]["position"]["index"].as_u64();
    for line in [
        "schema write wider.zed",
        "relationship touch document:plan#reader@user:eve",
        "subject suspend user:ann --reason stolen --all-stores",
        "relationship delete document:plan#reader@user:eve",
        "schema write schema.zed",
        "floor set document=fully-consistent",
    ] {
        regions.change(line).await;
    }
    // The copy knows its position, and needs no state file.
    done(regions.migrate("--state other.json").await);
    assert!(done(regions.at_copy("store show --json").await).json()["copy"]["position"]["index"].as_u64() > before);
    done(regions.at_copy("migrate verify").await);
    regions.at_copy("subject resume user:ann").await;
    assert_eq!([regions.views("ann").await, regions.views("bob").await], [Ok(false), Ok(true)]);

    let users: Vec<String> = (0..24).map(|number| format!("u{number}")).collect();
    regions
        .primary
        .client(0)
        .write(users.iter().map(|user| touch(&format!("{PLAN}#viewer@user:{user}"))))
        .await
        .unwrap();
    regions.save("narrow.zed", &SCHEMA.replace("view = viewer + owner", "view = owner"));
    let kept = regions.change("schema write narrow.zed --candidate --json").await.json();
    let start = |by| format!("schema rollout start {} --by {by} --share 50%", kept["version"].as_str().unwrap());
    let resume = "subject resume user:ann --all-stores";
    for line in [&start("subject"), "schema rollout back", resume, &start("resource"), "schema rollout finish"] {
        regions.change(line).await;
        done(regions.migrate("").await);
        done(regions.at_copy("migrate verify").await);
        for user in users.iter().map(String::as_str).chain(["ann"]) {
            assert_eq!(regions.views(user).await, regions.views_at(&regions.primary, user).await, "{line}: {user}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_refuses_another_store_and_a_primary_that_was_rolled_back() {
    let mut regions = Regions::start(None).await;
    let (data, kept) = (regions.primary.nodes[0].data.clone(), regions.home.path().join("volume"));
    regions.primary.nodes[0].stop().await;
    copy_directory(&data, &kept);
    regions.primary.nodes[0].start().await;
    regions.primary.leader().await;
    regions.change(&format!("relationship delete {PLAN}#viewer@user:bob")).await;
    regions.fill().await;

    regions.save("schema.zed", SCHEMA);
    regions.change("store create other").await;
    regions.change("schema write schema.zed --store other").await;
    failed(&regions.migrate("--from-store other").await, "follows another store");
    failed(&regions.migrate("--keep --state new.json").await, "--keep cannot add");
    done(regions.at_copy("store create other").await);
    failed(&regions.migrate("--store other").await, "migration into another store");

    regions.primary.nodes[0].stop().await;
    put_back(&kept, &data);
    regions.primary.nodes[0].start().await;
    regions.primary.leader().await;
    // First the primary has not reached the copy's index, and then it has other entries there.
    for round in 0..2 {
        failed(&regions.migrate("").await, "was rolled back");
        for number in 0..20 {
            regions.primary.client(0).write([touch(&format!("{PLAN}#viewer@user:u{round}-{number}"))]).await.unwrap();
        }
    }
    assert_eq!([regions.views("bob").await, regions.views("u0-0").await], [Ok(false), Ok(false)]);
    done(regions.migrate("--replace --state new.json").await);
    assert_eq!(regions.views("u0-0").await, Ok(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failback_needs_the_sources_removed_and_finds_a_revocation_before_any_promotion() {
    let regions = Regions::start(None).await;
    regions.save("hr.toml", "source = \"hr\"\nrelations = [\"document#owner\"]\n");
    regions.save("hr.jsonl", "");
    regions.change("connect run hr.toml --source hr.jsonl --once").await;
    regions.fill().await;
    done(regions.at_copy("store promote default").await);
    let revoked = regions.change(&format!("relationship delete {PLAN}#viewer@user:bob --json")).await.json();

    let read_only = "store read-only default --max-silence off";
    let refill = async |flags: &str| {
        let from = &regions.copy.nodes[0].client_address;
        let line = format!("migrate from-spicedb --from {from} --replace --state back.json {flags}");
        run_command(regions.command(&regions.primary, &line), LIMIT).await
    };
    for _ in 0..2 {
        regions.change(read_only).await;
        failed(&refill("").await, &format!("delete {PLAN}#viewer@user:bob"));
        regions.change("store promote default").await;
    }
    regions.change(read_only).await;
    failed(&refill("--repeat-revocations").await, "--keep-relationships");
    assert_eq!(regions.views_at(&regions.primary, "ann").await, Ok(true), "the store is still open");

    for line in ["store promote default", "connect sources remove hr --keep-relationships", read_only] {
        regions.change(line).await;
    }
    done(refill("").await);
    // An output takes a new snapshot only if the call itself fails.
    let before = ZedToken { token: revoked["zookie"].as_str().unwrap().to_owned() };
    let watch = WatchRequest { optional_start_cursor: Some(before), ..WatchRequest::default() };
    let refused = regions.primary.client(0).watches.watch(watch).await.expect_err("it would show the refill");
    assert!(refused.message().contains("its history begins at"), "{refused}");
    for cluster in [&regions.primary, &regions.copy] {
        assert_eq!(
            (regions.views_at(cluster, "ann").await, regions.views_at(cluster, "bob").await),
            (Ok(true), Ok(false))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_in_the_cluster_of_its_primary_never_allows_with_the_zookie_of_an_uncopied_revocation() {
    let regions = Regions::start(None).await;
    for line in ["store create twin", "store read-only twin --max-silence off", "migrate from-spicedb --store twin"] {
        regions.change(line).await;
    }
    let revoked = regions.change(&format!("relationship delete {PLAN}#viewer@user:bob --json")).await.json();
    let check = format!("permission check {PLAN} view user:bob --store twin");
    let line = format!("{check} --zookie {}", revoked["zookie"].as_str().unwrap());
    let with_zookie = async || run_command(regions.command(&regions.primary, &line), LIMIT).await;
    failed(&with_zookie().await, "this copy has only got to");
    regions.change("store promote twin").await;
    failed(&with_zookie().await, "former primary");
    regions.change(&check).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_that_keeps_relationships_continues() {
    let regions = Regions::start(None).await;
    done(regions.at_copy(&format!("relationship touch {PLAN}#viewer@user:own")).await);
    done(regions.at_copy("store read-only default --max-silence off").await);
    done(regions.migrate("--keep").await);
    regions.change(&format!("relationship delete {PLAN}#viewer@user:bob")).await;
    done(regions.migrate("").await);
    assert_eq!((regions.views("own").await, regions.views("bob").await), (Ok(true), Ok(false)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_fails_queries_while_it_is_silent_and_its_migration_outlasts_the_outage() {
    let mut regions = Regions::start(None).await;
    failed(&regions.at_copy("store read-only default").await, "--max-silence");
    done(regions.at_copy("store read-only default --max-silence 5s").await);
    let link = Proxy::to(&regions.primary.nodes[0].client_address).await;
    // Nothing listens at the first address once its proxy is gone.
    let gone = Proxy::to(&regions.primary.nodes[0].client_address).await;
    let mut following = regions.follow(&format!("--patience 1s --from {},{}", gone.address, link.address));
    regions.until("bob", Ok(true)).await;
    drop(gone);
    regions.change(&format!("relationship touch {PLAN}#viewer@user:eve")).await;
    regions.until("eve", Ok(true)).await;
    // On a busy machine, the migration may seem to have stalled for a moment.
    for (line, words) in [
        ("cluster status", "store default is at index"),
        ("migrate from-spicedb --state second.json", "another migration"),
    ] {
        eventually(line, LIMIT, async || {
            let ran = regions.at_copy(line).await;
            let said = if ran.code == Some(0) { &ran.out } else { &ran.err };
            if said.contains(words) { Ok(()) } else { Err(ran) }
        })
        .await;
    }

    link.cut();
    regions.change(&format!("relationship delete {PLAN}#viewer@user:bob")).await;
    regions.until("ann", Err("maximum silence")).await;
    assert!(regions.at_copy("cluster status --json").await.out.contains("COPY_STALLED"));
    link.mend();
    regions.until("ann", Ok(true)).await;
    assert_eq!((regions.views("bob").await, following.0.try_wait().unwrap()), (Ok(false), None));

    drop(following);
    regions.copy.nodes[0].kill();
    regions.copy.nodes[0].start().await;
    regions.until("ann", Err("maximum silence")).await;
    done(regions.at_copy("store promote default").await);
    assert_eq!(regions.views("ann").await, Ok(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_an_older_primary_gets_a_position_after_the_upgrade_if_it_is_equal() {
    let mut regions = Regions::start(Some(16)).await;
    regions.change("subject suspend user:ann --reason stolen").await;
    done(regions.at_copy("store read-only default --max-silence off").await);
    assert!(done(regions.migrate("").await).err.contains("warning: both clusters need feature level 17"));
    let shown = done(regions.at_copy("store show --json").await).json();
    assert!(shown["copy"]["position"].is_null() && shown["copy"]["age_seconds"].is_number(), "{shown}");
    std::fs::copy(regions.home.path().join("quorate-migration.json"), regions.home.path().join("old.json")).unwrap();

    let node = &mut regions.primary.nodes[0];
    node.stop().await;
    node.max_level = None;
    node.start().await;
    regions.primary.leader().await;
    regions.change("cluster upgrade").await;
    regions.change("subject resume user:ann").await;
    let adopted = done(regions.migrate("--json").await);
    assert!(adopted.err.contains("gets a position") && !adopted.err.contains("deleted"), "{adopted:?}");
    assert!(done(regions.at_copy("store show").await).out.contains("position  index"));
    assert_eq!(regions.views("ann").await, Ok(true));

    // A former copy that has taken writes must not continue from an old state file.
    done(regions.at_copy("store promote default").await);
    done(regions.at_copy(&format!("relationship delete {PLAN}#viewer@user:bob")).await);
    done(regions.at_copy("store read-only default --max-silence off").await);
    failed(&regions.migrate("--state old.json").await, "differs from its primary");
    assert_eq!(regions.views("bob").await, Ok(false));
}
