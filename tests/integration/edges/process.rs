//! A test helper that starts, queries and stops a process of `quorate edge run` (the sidecar that answers checks).

use std::fs::{self, File};
use std::process::{Child, Stdio};

use tempfile::TempDir;
use tonic::Code;

use crate::harness::{Client, Cluster, Fault, KEY, SETTLE_LIMIT, binary, eventually, exchange, logged};

const RULES: &str = r#"
subject = "user:{header:x-user}"
trusted_headers = ["x-user"]
[[rule]]
path = "/documents/{document}"
resource = "document:{document}"
permission = "view"
"#;

/// An edge. Dropping it ends the process.
pub(crate) struct Edge {
    process: Child,
    pub(crate) address: String,
    pub(crate) client: Client,
    pub(crate) home: TempDir,
}

impl Edge {
    /// An edge for documents that follows any node, with rules, once it can answer. Its clients need the key `asks`.
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let nodes: Vec<&str> = cluster.nodes.iter().map(|node| node.client_address.as_str()).collect();
        let flags = ["--client-key", "asks", "--compare-one-in", "1", "--compare-all-every", "300ms"];
        Self::follow(&nodes.join(","), KEY, &flags).await
    }

    /// An edge that follows `endpoint`, with these additional flags, once it can answer.
    pub(crate) async fn follow(endpoint: &str, key: &str, flags: &[&str]) -> Self {
        Self::follow_with(endpoint, key, flags, &[]).await
    }

    /// The same with these environment variables.
    pub(crate) async fn follow_with(endpoint: &str, key: &str, flags: &[&str], variables: &[(&str, String)]) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        fs::write(home.path().join("rules.toml"), RULES).expect("writable");
        Self::spawn(home, endpoint, key, flags, variables).await.ready().await
    }

    /// Gives the next edges in this directory a deliberate bug.
    pub(crate) fn mutate(home: TempDir, mutant: &str) -> TempDir {
        fs::write(home.path().join("mutant"), mutant).expect("writable");
        home
    }

    /// Like [`Self::follow`] in the directory of another edge, as soon as it listens.
    pub(crate) async fn in_directory(home: TempDir, endpoint: &str, key: &str, flags: &[&str]) -> Self {
        Self::spawn(home, endpoint, key, flags, &[]).await
    }

    async fn spawn(home: TempDir, endpoint: &str, key: &str, flags: &[&str], variables: &[(&str, String)]) -> Self {
        let mut command = binary();
        command.envs(variables.iter().cloned());
        command.args(["edge", "run", "--exit-with-parent", "--name", "beside", "--listen", "127.0.0.1:0"]);
        command.args(["--permission", "document#view", "--endpoint", endpoint, "--key", key]).args(flags);
        command.arg("--data-dir").arg(home.path().join("copy")).arg("--rules").arg(home.path().join("rules.toml"));
        // With this file, a test sets the edge's clock ahead.
        command.envs(Some(("QUORATE_CLOCK_AHEAD_FILE", home.path().join("clock"))).filter(|(_, file)| file.exists()));
        command.envs(fs::read_to_string(home.path().join("mutant")).map(|name| ("QUORATE_MUTANT", name)));
        let create = |name: &str| File::create(home.path().join(name)).expect("writable");
        let process = command.stdin(Stdio::piped()).stdout(create("out")).stderr(create("log")).spawn();
        let mut edge = Self {
            process: process.expect("the binary under test starts"),
            address: String::new(),
            client: Client::with_key("127.0.0.1:1", None),
            home,
        };
        edge.address = eventually("the edge listens", SETTLE_LIMIT, async || {
            let address = edge.out().lines().find_map(|line| line.strip_prefix("listening ")).map(str::to_owned);
            address.ok_or_else(|| edge.log())
        })
        .await;
        edge.client = Client::with_key(&edge.address, Some("asks"));
        edge
    }

    /// The same once it can answer.
    pub(crate) async fn ready(self) -> Self {
        eventually("the edge is ready", SETTLE_LIMIT, async || {
            if self.out().contains("\nready ") { Ok(()) } else { Err(self.log()) }
        })
        .await;
        self
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).unwrap_or_default()
    }

    fn out(&self) -> String {
        self.read("out")
    }

    /// Its output on standard error.
    pub(crate) fn log(&self) -> String {
        self.read("log")
    }

    pub(crate) async fn logs(&self, words: &str) {
        logged(words, || self.log()).await;
    }

    /// Stops it cleanly, and returns its directory for the next edge.
    pub(crate) async fn stop(mut self) -> TempDir {
        self.inflict(Fault::Terminate);
        eventually("the edge ends", SETTLE_LIMIT, async || {
            self.process.try_wait().expect("a child can be asked").ok_or_else(|| self.log())
        })
        .await;
        std::mem::replace(&mut self.home, tempfile::tempdir().expect("a directory"))
    }

    pub(crate) async fn allows(&self, query: &str) -> Result<bool, Code> {
        self.client.check(query, None).await.map(|answer| answer.allowed).map_err(|status| status.code())
    }

    /// Sends a request over HTTP. Returns the whole answer.
    pub(crate) async fn get(&self, path: &str, headers: &str) -> String {
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: edge\r\nconnection: close\r\nquorate-key: asks\r\n{headers}\r\n");
        exchange(&self.address, request.as_bytes()).await.expect("it answers")
    }

    /// The HTTP code for a gateway that asks about a request of `user`.
    pub(crate) async fn gate(&self, user: &str) -> u16 {
        let headers = format!("x-user: {user}\r\nx-original-method: GET\r\nx-original-uri: /documents/plan\r\n");
        let answer = self.get("/auth", &headers).await;
        answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or_else(|| panic!("{answer}"))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn inflict(&self, fault: Fault) {
        fault.inflict(self.process.id());
    }
}

impl Drop for Edge {
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
