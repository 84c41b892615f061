//! Tests `quorate watch`: no change is missed or repeated, even if the serving node dies or the command is restarted.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::harness::{Cluster, KEY, SETTLE_LIMIT, binary, eventually, run_at, touch, within};

struct Watching {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watching {
    fn start(endpoints: &str, more: &[&str]) -> Self {
        let mut command = binary();
        command.args(["watch", "--json", "--endpoint", endpoints, "--resource-type", "document"]).args(more);
        command.env("QUORATE_KEY", KEY).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
        let lines = BufReader::new(child.stdout.take().expect("it was piped")).lines();
        Self { child, lines }
    }

    /// The next relationship that is reported, and the zookie after it.
    async fn next(&mut self) -> (String, String) {
        let line = within("the next change", SETTLE_LIMIT, self.lines.next_line()).await.expect("it can be read");
        let said: Value = serde_json::from_str(&line.expect("it goes on")).expect("a line is JSON");
        let zookie = said["zookie"].as_str().expect("a zookie").to_owned();
        (said["updates"][0]["relationship"]["resource"].as_str().expect("a resource").to_owned(), zookie)
    }

    /// Waits for the next checkpoint.
    async fn checkpoint(&mut self) {
        loop {
            let line = within("a checkpoint", SETTLE_LIMIT, self.lines.next_line()).await.expect("it can be read");
            let said: Value = serde_json::from_str(&line.expect("it goes on")).expect("a line is JSON");
            if said["checkpoint"] == true {
                return;
            }
        }
    }

    /// Sends Ctrl-C. Returns the exit status and the last output.
    async fn end(mut self) -> (ExitStatus, String) {
        let pid = Pid::from_raw(i32::try_from(self.child.id().expect("it runs")).expect("ids of processes are small"));
        kill(pid, Signal::SIGINT).expect("it runs");
        let mut said = String::new();
        let mut errors = self.child.stderr.take().expect("it was piped");
        within("the end", Duration::from_secs(20), errors.read_to_string(&mut said)).await.expect("it can be read");
        (self.child.wait().await.expect("a child can be waited for"), said)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_goes_on_at_another_node_and_where_an_earlier_one_ended() {
    let mut cluster = Cluster::form(3).await;
    let follower = cluster.others(&[cluster.leader().await])[0];
    let other = cluster.others(&[follower])[0];
    let endpoints = [follower, other].map(|index| cluster.nodes[index].client_address.clone()).join(",");
    let write = async |cluster: &Cluster, id: &str| {
        let tuple = format!("document:{id}#viewer@user:tom");
        eventually("a write", SETTLE_LIMIT, async || cluster.client(other).write([touch(&tuple)]).await).await
    };
    let before = write(&cluster, "first").await;
    let mut watching = Watching::start(&endpoints, &["--zookie", &before.token]);
    write(&cluster, "second").await;
    assert_eq!(watching.next().await.0, "document:second");
    cluster.nodes[follower].kill();
    write(&cluster, "third").await;
    write(&cluster, "fourth").await;
    assert_eq!(watching.next().await.0, "document:third");
    let (resource, zookie) = watching.next().await;
    assert_eq!(resource, "document:fourth");
    let (status, said) = watching.end().await;
    assert!(status.success() && said.contains("--zookie"), "{status}: {said}");

    write(&cluster, "fifth").await;
    // The time limit is for calls, not for the watch, which lasts longer: checkpoints are a second apart.
    let mut watching = Watching::start(&endpoints, &["--zookie", &zookie, "--checkpoints", "--timeout", "500ms"]);
    assert_eq!(watching.next().await.0, "document:fifth");
    watching.checkpoint().await;
    write(&cluster, "sixth").await;
    watching.checkpoint().await;
    let (_, said) = watching.end().await;
    assert!(!said.contains("interrupted"), "{said}");
    let mut all = Watching::start(&endpoints, &["--existing", "--resource-id", "first"]);
    assert_eq!(all.next().await.0, "document:first");
    all.checkpoint().await;
    all.end().await;

    // What is wrong with the command is an error, and no reason to try again.
    let damaged = run_at(&cluster, other, &["watch", "--zookie", "damaged", "--json"]).await;
    let error: Value = serde_json::from_str(damaged.err.lines().next().unwrap_or_default()).expect("an error as JSON");
    assert_eq!((damaged.code, error["error"]["code"].as_str()), (Some(1), Some("INVALID_ZOOKIE")), "{damaged:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_changes_of_a_day_have_their_time_key_and_reason() {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write_schema(crate::harness::SCHEMA).await.expect("a schema");
    let morning = jiff::Timestamp::now();
    let is_later = || jiff::Timestamp::now().as_millisecond() > morning.as_millisecond();
    eventually("the clock moves", SETTLE_LIMIT, async || is_later().then_some(()).ok_or("it stands")).await;
    let changes = [("touch", "stand-in"), ("delete", "is back")];
    for (verb, reason) in changes {
        let ran = run_at(&cluster, 0, &["relationship", verb, "document:5#viewer@user:eve", "--reason", reason]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    let endpoint = &cluster.nodes[0].client_address;
    let morning = format!("{morning:.3}");
    let mut documents = Watching::start(endpoint, &["--at", &morning]);
    let mut command = binary();
    command.args(["watch", "--at", &morning, "--endpoint", endpoint, "--key", KEY]).stdout(Stdio::piped());
    let mut child = Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("it was piped")).lines();
    for (verb, reason) in changes {
        let document = within("a document", SETTLE_LIMIT, documents.lines.next_line()).await.expect("it can be read");
        let document: Value = serde_json::from_str(&document.expect("it goes on")).expect("a line is JSON");
        assert!(document["write"]["reason"] == reason && document["metadata"].is_null(), "{document}");
        let time = document["write"]["time"].as_str().expect("a time");
        let line = within("a line", SETTLE_LIMIT, lines.next_line()).await.expect("it can be read");
        let expected = format!("{verb:<6} document:5#viewer@user:eve  {time} by client.keys[0]: {reason}");
        assert_eq!(line, Some(expected));
    }
}
