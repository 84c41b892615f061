//! Tests that an output's standby judges the target by its position, and not by its lock.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_reports_a_target_that_the_holder_of_the_lock_does_not_update() {
    let bench = Bench::new().await;
    bench.write("copy.toml", "name = \"copy\"");
    let target = bench.path("copy.jsonl").display().to_string();
    let mut first = bench.spawn(bench.command("run", "copy.toml", &target, &["--once"]));
    assert!(first.wait().await.expect("it runs").success(), "{}", bench.log());
    let lock = std::fs::File::open(bench.path("copy.jsonl.position.lock")).expect("the output has made it");
    lock.lock().expect("the output has ended");
    let logged = async |text: &str| {
        let has_text = async || if bench.log().contains(text) { Ok(()) } else { Err(bench.log()) };
        eventually(text, SETTLE_LIMIT, has_text).await;
    };

    let _standby = bench.spawn(bench.command("run", "copy.toml", &target, &[]));
    logged("this one takes over when it stops\n").await;
    let stored = std::fs::read(bench.path("copy.jsonl.position")).expect("readable");
    let mut position: Value = serde_json::from_slice(&stored).expect("JSON");
    position["current_at"] = (position["current_at"].as_u64().expect("a time") - 31_000).into();
    bench.write("copy.jsonl.position", &position.to_string());
    logged("has not succeeded for over 30s: another session has held the lock").await;
}
