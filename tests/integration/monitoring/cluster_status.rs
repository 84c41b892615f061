//! Tests `quorate cluster status`: its exit codes and JSON for scripts, and `--watch` with and without a
//! pseudo-terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::num::NonZeroU16;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::pty::{Winsize, openpty};
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use parking_lot::Mutex;
use quorate_wire::quorate::v1::{OverviewRequest, OverviewResponse, Sample};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use vt100::{Color, Parser};

use crate::harness::{Cluster, Fault, KEY, Ran, Settings, binary, eventually, fully, run_at, within};

const ROWS: NonZeroU16 = NonZeroU16::new(24).unwrap();
const COLUMNS: NonZeroU16 = NonZeroU16::new(120).unwrap();
/// Far above what one look takes, and far below what a dead node could hold up.
const PATIENCE: Duration = Duration::from_secs(20);

/// The command on a terminal of its own, and what that shows.
struct Live {
    child: Child,
    keyboard: File,
    /// Held, so that the terminal outlives the command.
    terminal: OwnedFd,
    shown: Arc<Mutex<Parser>>,
    cooked: LocalFlags,
}

impl Live {
    fn start(endpoint: &str, interval: &str) -> Self {
        let size = Winsize { ws_row: ROWS.get(), ws_col: COLUMNS.get(), ws_xpixel: 0, ws_ypixel: 0 };
        let pair = openpty(Some(&size), None).expect("the system has pseudo-terminals");
        let slave = || pair.slave.try_clone().expect("a descriptor can be doubled");
        // In a session of its own with this as its terminal, as a shell in a window would have it.
        let mut command = Command::new("setsid");
        command.args(["--ctty", &crate::harness::program(), "cluster", "status", "--watch", "--interval", interval]);
        command
            .args(["--endpoint", endpoint])
            .env("QUORATE_KEY", KEY)
            .env("TERM", "xterm-256color")
            .env_remove("NO_COLOR");
        let child = command.stdin(slave()).stdout(slave()).stderr(slave()).spawn().expect("setsid is on every Linux");
        let cooked = tcgetattr(&pair.slave).expect("it is a terminal").local_flags;
        let mut master = File::from(pair.master);
        let keyboard = master.try_clone().expect("a descriptor can be doubled");
        let shown = Arc::new(Mutex::new(Parser::new(ROWS, COLUMNS, 0)));
        let parser = Arc::clone(&shown);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count) = master.read(&mut bytes) {
                if count == 0 {
                    break;
                }
                parser.lock().process(&bytes[..count]);
            }
        });
        Self { child, keyboard, terminal: pair.slave, shown, cooked }
    }

    fn text(&self) -> String {
        self.shown.lock().screen().contents()
    }

    /// The cells of a node's row, once it has any.
    fn row(&self, node: usize) -> Option<Vec<String>> {
        let text = self.text();
        let cells = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let mut rows = text.lines().skip_while(|line| !line.starts_with("NODE")).skip(1).map(cells);
        rows.find(|cells| cells.first().is_some_and(|first| *first == node.to_string()))
    }

    async fn until(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        eventually(what, PATIENCE, async || if holds(self) { Ok(()) } else { Err(self.text()) }).await;
    }

    /// The colour in which a text on the screen begins.
    fn colour_of(&self, text: &str) -> Option<Color> {
        let shown = self.shown.lock();
        let screen = shown.screen();
        let lines: Vec<String> = screen.rows(0, COLUMNS.get()).collect();
        let (row, at) = (0..).zip(&lines).find_map(|(row, line)| Some((row, line.find(text)?)))?;
        let column = u16::try_from(lines[usize::from(row)][..at].chars().count()).expect("within the line");
        screen.cell(row, column).map(vt100::Cell::fgcolor)
    }

    /// Waits for the end, after which the terminal must be as it was.
    async fn ends_well(mut self, how: &str) {
        let child = &mut self.child;
        let status =
            eventually(how, PATIENCE, async || child.try_wait().expect("a child can be asked").ok_or("it runs"));
        assert_eq!(status.await.code(), Some(0), "{how}: {}", self.text());
        self.until("the terminal is given back", |live| {
            let shown = live.shown.lock();
            !shown.screen().alternate_screen() && !shown.screen().hide_cursor()
        })
        .await;
        let now = tcgetattr(&self.terminal).expect("it is a terminal").local_flags;
        assert_eq!(now, self.cooked, "{how}: keys are echoed and lines edited again");
    }

    fn press(&mut self, keys: &[u8]) {
        self.keyboard.write_all(keys).expect("a terminal takes keys");
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_watch_updates_its_display_and_restores_the_terminal() {
    let mut cluster = Cluster::form(3).await;
    let mut live = Live::start(&cluster.nodes[0].client_address, "400ms");
    live.until("three nodes", |live| (1..=3).all(|node| live.row(node).is_some_and(|row| row.len() == 11))).await;
    assert!(live.shown.lock().screen().alternate_screen(), "what was on the terminal is kept");
    assert!(live.text().contains("leads"), "{}", live.text());
    let raw = tcgetattr(&live.terminal).expect("it is a terminal").local_flags;
    assert!(!raw.contains(LocalFlags::ECHO), "keys are not echoed into the picture");

    let client = cluster.client(1);
    eventually("checks a second", PATIENCE, async || {
        client.check("document:a#view@user:b", fully()).await.map_err(|error| format!("{error:?}"))?;
        let row = live.row(2).unwrap_or_default();
        let rate: f64 = row.get(7).and_then(|cell| cell.parse().ok()).unwrap_or(0.0);
        if rate > 0.0 { Ok(()) } else { Err(format!("{row:?}")) }
    })
    .await;

    // One that does not answer at all, and then the one that was named: the others are shown all the same.
    cluster.nodes[2].inflict(Fault::Pause);
    live.until("node 3 is silent", |live| live.row(3).is_some_and(|row| row[1..3] == ["no", "answer"])).await;
    assert!(!matches!(live.colour_of("no answer"), None | Some(Color::Default)), "it is coloured");
    cluster.nodes[2].inflict(Fault::Resume);
    live.until("node 3 is back", |live| live.row(3).is_some_and(|row| row.len() == 11)).await;
    cluster.nodes[0].kill();
    live.until("node 1 is silent and another leads", |live| {
        let answers = |node| live.row(node).is_some_and(|row| row.len() == 11);
        let elected = [2, 3].iter().any(|node| live.row(*node).is_some_and(|row| row[1] == "leader"));
        !answers(1) && answers(2) && answers(3) && elected
    })
    .await;

    live.press(b"x");
    live.press(b"q");
    live.ends_well("q").await;
    for ctrl_c in [true, false] {
        let mut live = Live::start(&cluster.nodes[1].client_address, "10s");
        live.until("a picture", |live| live.text().contains("APPLIED")).await;
        if ctrl_c {
            live.press(b"\x03");
        } else {
            let pid = Pid::from_raw(i32::try_from(live.child.id()).expect("ids of processes are small"));
            kill(pid, Signal::SIGTERM).expect("it runs");
        }
        live.ends_well(if ctrl_c { "Ctrl-C" } else { "SIGTERM" }).await;
    }
}

/// A dead node must not hold up the others longer than the interval, whoever it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_watch_without_a_terminal_prints_one_line_per_interval() {
    let mut cluster = Cluster::form(3).await;
    let paused = cluster.others(&[cluster.leader().await])[0];
    let mut command = binary();
    let endpoints = [paused, (paused + 1) % 3].map(|index| cluster.nodes[index].client_address.clone()).join(",");
    command.args(["cluster", "status", "--watch", "--json", "--interval", "500ms", "--endpoint", &endpoints]);
    command.env("QUORATE_KEY", KEY).stdout(Stdio::piped());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("it was piped")).lines();
    let mut next = async || -> Value {
        let line = within("the next line", PATIENCE, lines.next_line()).await.expect("it can be read");
        serde_json::from_str(&line.expect("it goes on")).expect("a line is JSON")
    };
    let first = next().await;
    assert_eq!(first["members"].as_array().map(Vec::len), Some(3), "{first}");
    let second = next().await;
    assert!(second["commits_per_second"].is_number() && second["elections_seen"].is_number(), "{second}");
    assert!(second["members"][0]["checks_per_second"].is_number(), "{second}");

    cluster.nodes[paused].inflict(Fault::Pause);
    let silent = |look: &Value| {
        let members = look["members"].as_array().cloned().unwrap_or_default();
        members.iter().filter(|member| member["status"].is_null()).count() == 1
    };
    while !silent(&next().await) {}
    let begin = Instant::now();
    for _ in 0..3 {
        assert!(silent(&next().await), "the others go on answering");
    }
    assert!(begin.elapsed() < PATIENCE / 4, "{:?} for three lines", begin.elapsed());
    cluster.nodes[paused].inflict(Fault::Resume);
    drop(lines);
    let status = eventually("it ends when nobody reads", PATIENCE, async || {
        child.try_wait().expect("a child can be asked").ok_or("it runs")
    })
    .await;
    assert_eq!(status.code(), Some(0));
    cluster.nodes[paused].kill();
}

/// The codes of what is wrong, as a script reads them.
fn problems(ran: &Ran) -> Vec<String> {
    let said = ran.json();
    let problems = said["problems"].as_array().expect("a list");
    problems.iter().map(|problem| problem["code"].as_str().expect("a code").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_check_reports_problems_by_exit_code_and_json() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let [wiped, other] = cluster.others(&[leader])[..] else { panic!("three nodes") };
    const CHECK: [&str; 4] = ["cluster", "status", "--check", "--json"];
    eventually("all is well", PATIENCE, async || {
        let ran = run_at(&cluster, leader, &CHECK).await;
        if ran.code == Some(0) && problems(&ran).is_empty() { Ok(()) } else { Err(ran) }
    })
    .await;

    // A node that lost its data waits, and is not called dead.
    cluster.nodes[wiped].kill();
    std::fs::remove_dir_all(&cluster.nodes[wiped].data).expect("it was there");
    assert_eq!(cluster.nodes[wiped].start().await, "waiting");
    let ran = run_at(&cluster, leader, &CHECK).await;
    assert!(ran.code == Some(1) && problems(&ran) == ["NO_RESERVE", "NODE_EMPTY"], "{ran:?}");
    assert_eq!(ran.json()["problems"][1]["runbook"], "docs/runbook.md#a-disk-is-corrupt");
    let shown = run_at(&cluster, leader, &["cluster", "status"]).await;
    assert!(shown.code == Some(0) && shown.out.contains("waiting to join"), "{shown:?}");
    assert!(shown.err.contains(&format!("quorate cluster remove {}", wiped + 1)), "{shown:?}");
    let live = Live::start(&cluster.nodes[leader].client_address, "400ms");
    live.until("it waits to join", |live| live.text().contains("waiting to join")).await;

    cluster.nodes[wiped].kill();
    cluster.nodes[other].kill();
    let ran = run_at(&cluster, leader, &CHECK).await;
    assert!(ran.code == Some(1) && problems(&ran).contains(&"NO_MAJORITY".to_owned()), "{ran:?}");
    let unchecked = run_at(&cluster, leader, &["cluster", "status"]).await;
    assert_eq!(unchecked.code, Some(0), "who does not ask for it is not told by the exit code: {unchecked:?}");
    assert!(unchecked.err.contains("1 of 3 voters answer"), "{unchecked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_through_a_forwarded_port_reports_only_a_real_outage() {
    // Nothing listens at the advertised addresses, as outside a private network.
    let mut cluster = Cluster::form_each(3, Settings::default(), |_, node| {
        let (_, port) = node.client_address.rsplit_once(':').expect("an address");
        node.flags.push(format!("--client-advertise=127.0.0.2:{port}"));
    })
    .await;
    let leader = cluster.leader().await;
    let [asked, other] = cluster.others(&[leader])[..] else { panic!("three nodes") };
    const STATUS: [&str; 3] = ["cluster", "status", "--json"];
    let ran = eventually("the others are only out of reach", PATIENCE, async || {
        let ran = run_at(&cluster, asked, &STATUS).await;
        if problems(&ran) == ["NOT_REACHED", "NOT_REACHED"] { Ok(ran) } else { Err(ran) }
    });
    let member = ran.await.json()["members"][other].clone();
    assert!(member["reached"] == false && member["status"]["applied_index"].is_number(), "{member}");
    let live = Live::start(&cluster.nodes[asked].client_address, "400ms");
    live.until("the live view knows the leader", |live| {
        let text = live.text();
        text.contains(" leads") && text.contains("cannot reach it") && !text.contains("no answer")
    })
    .await;

    // The node waits for a member that hangs, and for longer than the interval.
    cluster.nodes[other].inflict(Fault::Pause);
    live.until("only the member that hangs is silent", |live| {
        let is = |index: usize, state: &str| live.row(index + 1).is_some_and(|row| row[1] == state);
        is(other, "no") && live.text().matches("no answer").count() == 1 && !is(leader, "no")
    })
    .await;

    cluster.nodes[leader].kill();
    cluster.nodes[other].kill();
    let ran = run_at(&cluster, asked, &STATUS).await;
    assert_eq!(problems(&ran), ["NO_MAJORITY", "NO_LEADER", "NO_ANSWER", "NO_ANSWER"], "at once: {ran:?}");
    live.until("the live view shows the outage", |live| live.text().contains("no majority")).await;
}

async fn overview(cluster: &Cluster, index: usize, with_last_hour: bool) -> OverviewResponse {
    let answer = cluster.client(index).admin.overview(OverviewRequest { with_last_hour }).await;
    answer.expect("the node answers").into_inner()
}

/// The last hour of the asked node, and then those of the others.
fn hours(overview: OverviewResponse) -> Vec<Vec<Sample>> {
    let others = overview.members.into_iter().map(|member| member.status);
    std::iter::once(overview.asked).chain(others).map(|status| status.unwrap_or_default().last_hour).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_reports_the_last_hour_and_the_problems_of_all_nodes() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let [used, other] = cluster.others(&[leader])[..] else { panic!("three nodes") };
    let client = cluster.client(used);
    client.write_schema("definition user {}\ndefinition doc {\nrelation viewer: user\n}").await.expect("valid");
    for _ in 0..7 {
        client.check("doc:1#viewer@user:ada", fully()).await.expect("an answer");
    }
    let checks = |hour: &[Sample]| hour.iter().filter_map(|sample| sample.checks).map(|it| it.calls).sum::<u64>();
    let is_measured = |sample: &Sample| sample.memory_bytes > 1 << 20 && sample.disk_total_bytes > 0;
    eventually("each check is counted once, on its node", PATIENCE, async || {
        let hours = hours(overview(&cluster, leader, true).await);
        let mut counted: Vec<u64> = hours.iter().map(|hour| checks(hour)).collect();
        counted.sort_unstable();
        let is_whole = hours.iter().all(|hour| hour.last().is_some_and(is_measured));
        if counted == [0, 0, 7] && is_whole { Ok(()) } else { Err(hours) }
    })
    .await;
    assert!(hours(overview(&cluster, leader, false).await).iter().all(Vec::is_empty), "nobody asked for it");
    assert!(cluster.status(used).await.last_hour.is_empty());

    // A file where the directory of snapshots should be.
    let directory = cluster.nodes[used].data.join("snapshots");
    std::fs::rename(&directory, directory.with_extension("aside")).expect("it is there");
    std::fs::write(&directory, "").expect("writable");
    client.snapshot().await.expect_err("it has no place");
    cluster.nodes[other].kill();
    let expected = ["NODE_WARNS SNAPSHOT_FAILS", "NO_ANSWER ", "NO_RESERVE "];
    eventually("the leader knows of both", PATIENCE, async || {
        let problems = overview(&cluster, leader, false).await.problems;
        let mut codes: Vec<String> = problems.iter().map(|it| format!("{} {}", it.code, it.warning)).collect();
        codes.sort();
        if codes == expected { Ok(()) } else { Err(problems) }
    })
    .await;
    let shown = run_at(&cluster, leader, &["cluster", "status", "--check"]).await;
    assert!(shown.code == Some(1) && shown.out.contains("(docs/runbook.md#no-snapshot-can-be-made)"), "{shown:?}");
    assert!(shown.err.contains("the loss of one more stops writes (docs/runbook.md#the-voters-bear"), "{shown:?}");
}
