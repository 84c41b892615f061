//! A PostgreSQL server of a test, from Debian's package `postgresql`: with its own data, a password, and what replication
//! needs.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User, geteuid};
use tempfile::TempDir;

use super::skip::skip;
use super::wait::{eventually, say};

const PASSWORD: &str = "a long secret";
const LIMIT: Duration = Duration::from_secs(30);

/// A server. Dropping it kills it.
pub(crate) struct Postgres {
    home: TempDir,
    programs: PathBuf,
    /// The user that runs it, if this process is root: PostgreSQL refuses to run as root.
    user: Option<User>,
    address: String,
    process: Option<Child>,
}

impl Postgres {
    /// Starts a server at `address`. `None` if PostgreSQL is not installed, and the test may be skipped.
    pub(crate) async fn start(address: String) -> Option<Self> {
        let Some(programs) = programs() else {
            skip("postgresql", "the package postgresql is not installed");
            return None;
        };
        let user = geteuid().is_root().then(|| {
            let find = |name| User::from_name(name).expect("the system knows its users");
            find("postgres").or_else(|| find("nobody")).expect("there is somebody else than root")
        });
        // Not below the build directory: another user may not get there.
        let home = TempDir::with_prefix("postgres-").expect("there is room for temporary files");
        let password = home.path().join("password");
        fs::write(&password, PASSWORD).expect("the directory is writable");
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o700)).expect("it is ours");
        if let Some(user) = &user {
            for path in [home.path(), &password] {
                chown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw())).expect("root may do that");
            }
        }
        let mut server = Self { home, programs, user, address, process: None };
        let made = server
            .command("initdb")
            .args([
                "--username=postgres",
                "--auth=scram-sha-256",
                "--no-sync",
                "--encoding=UTF8",
                "--locale=C",
                "--pwfile",
            ])
            .arg(&password)
            .arg(server.data())
            .output()
            .expect("initdb starts");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        server.run().await;
        Some(server)
    }

    fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn command(&self, program: &str) -> Command {
        let program = self.programs.join(program);
        let Some(user) = &self.user else { return Command::new(program) };
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={}", user.uid), format!("--regid={}", user.gid), "--clear-groups".to_owned()]);
        command.arg(program).current_dir(self.home.path());
        command
    }

    /// Starts the server, and waits until it answers.
    pub(crate) async fn run(&mut self) {
        let (host, port) = self.address.split_once(':').expect("an address has a port");
        let log =
            fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log")).expect("writable");
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data()).args(["-p", port]);
        // After a crash of the process, its files are complete even without flushes.
        for setting in [
            &format!("listen_addresses={host}"),
            "unix_socket_directories=",
            "wal_level=logical",
            "max_slot_wal_keep_size=1GB",
            "fsync=off",
            "log_min_messages=fatal",
        ] {
            command.args(["-c", setting]);
        }
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        self.process = Some(process.expect("the server starts"));
        eventually("PostgreSQL answers", LIMIT, async || self.try_sql("SELECT 1")).await;
    }

    /// Its address, without the password.
    pub(crate) fn url(&self) -> String {
        format!("postgresql://postgres@{}/postgres", self.address)
    }

    /// The environment that a client needs.
    pub(crate) fn secret(&self) -> (&'static str, &'static str) {
        ("PGPASSWORD", PASSWORD)
    }

    /// A client, to be given SQL on its standard input or as an argument.
    pub(crate) fn psql(&self) -> Command {
        let mut command = Command::new(self.programs.join("psql"));
        let (name, value) = self.secret();
        command.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", &self.url()]).env(name, value);
        command.env("PGOPTIONS", "-c client_min_messages=warning");
        command
    }

    pub(crate) fn try_sql(&self, sql: &str) -> Result<String, String> {
        let ran = self.psql().args(["-c", sql]).output().expect("psql starts");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if ran.status.success() { Ok(text(&ran.stdout)) } else { Err(text(&ran.stderr)) }
    }

    /// Runs `sql`. Returns the result, one row per line.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Stops it as a service manager does. Returns how long that took.
    pub(crate) async fn stop(&mut self) -> Duration {
        let since = Instant::now();
        self.signal(Signal::SIGINT);
        let process = self.process.as_mut().expect("it runs");
        eventually("PostgreSQL stops", LIMIT, async || process.try_wait().expect("a child").ok_or("it still runs"))
            .await;
        self.process = None;
        since.elapsed()
    }

    fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            let pid = i32::try_from(process.id()).expect("ids of processes are small");
            // It fails only when the process is gone already.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Kills it, and waits until nobody uses its data.
    pub(crate) async fn crash(&mut self) {
        self.signal(Signal::SIGKILL);
        if let Some(mut process) = self.process.take() {
            process.wait().expect("a child can be waited for");
        }
        // The processes of its connections end by themselves, and hold its shared memory until then. They run in its directory.
        let data = self.data().canonicalize().expect("it exists");
        eventually("nobody holds the data", LIMIT, async || {
            let mut processes = fs::read_dir("/proc").expect("readable").flatten().map(|entry| entry.path());
            processes
                .find(|process| fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd == data))
                .map_or(Ok(()), Err)
        })
        .await;
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // The processes of connections end with this one, and none of the data is needed any more.
        self.signal(Signal::SIGQUIT);
        if let Some(mut process) = self.process.take() {
            let _ = process.wait();
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
            say(&format!("---- the log of PostgreSQL\n{log}"));
        }
    }
}

/// The directory that `TEST_POSTGRES` names, or else the programs of the newest version that is installed.
fn programs() -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os("TEST_POSTGRES") {
        return Some(directory.into());
    }
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?;
    let directories = versions.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
    directories.filter(|directory| directory.join("initdb").exists()).max()
}
