//! Kafka, Debezium and MariaDB of a test. The first two come from the directory that `QUORATE_DEBEZIUM` names, which
//! `tests/third-party/run` fills; MariaDB from Debian's package `mariadb-server`.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::certificates::Authority;
use super::wait::{eventually, say};

/// Java starts slowly, above all while others compile.
const LIMIT: Duration = Duration::from_secs(300);
/// Java starts sooner when it optimises less.
const QUICK: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"];
/// Any id works.
const CLUSTER: &str = "cXVvcmF0ZS1xdW9yYXRlLQ";
/// The password of the broker's user.
const SECRET: &str = "a secret";

/// A process that is killed with its owner.
struct Process(Option<Child>);

impl Process {
    fn start(mut command: Command, log: &Path) -> Self {
        let log = OpenOptions::new().append(true).create(true).open(log).expect("writable");
        let errors = log.try_clone().expect("a file can be opened twice");
        let child = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        Self(Some(child.expect("the program starts")))
    }

    fn crash(&mut self) {
        if let Some(mut child) = self.0.take() {
            // It fails only when the process is gone already.
            let _ = child.kill();
            child.wait().expect("a child can be waited for");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.crash();
    }
}

/// A broker, and the connectors that write to it.
pub(crate) struct Debezium {
    home: TempDir,
    programs: PathBuf,
    broker: String,
    secured: String,
    kafka: Process,
    connect: Process,
    connectors: Vec<PathBuf>,
}

impl Debezium {
    /// Starts a broker at the first address, which needs the next two, too. The last is for Kafka Connect, which runs
    /// `connectors`: names, with their settings, of which the last of a name counts.
    pub(crate) async fn start(
        [broker, secured, controller, rest]: [String; 4],
        connectors: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Self {
        let programs = std::env::var_os("QUORATE_DEBEZIUM").map(PathBuf::from);
        let programs = programs.expect("QUORATE_DEBEZIUM names Kafka and Debezium: run `make test-peers`");
        let home = TempDir::with_prefix("debezium-").expect("there is room for temporary files");
        let path = |name: &str| home.path().join(name);
        let authority = Authority::new();
        authority.issue(home.path(), "broker");
        fs::write(path("ca.pem"), authority.pem()).expect("writable");
        let read = |name: &str| fs::read_to_string(path(name)).expect("it was issued");
        fs::write(path("both.pem"), format!("{}{}", read("broker.key"), read("broker.pem"))).expect("writable");
        let module = "org.apache.kafka.common.security";
        let listener = "listener.name.sasl_ssl";
        fs::write(
            path("server.properties"),
            format!(
                "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{controller}\n\
                 listeners=PLAINTEXT://{broker},SASL_SSL://{secured},CONTROLLER://{controller}\n\
                 advertised.listeners=PLAINTEXT://{broker},SASL_SSL://{secured}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL\n\
                 ssl.keystore.type=PEM\nssl.keystore.location={}\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\n\
                 {listener}.plain.sasl.jaas.config={module}.plain.PlainLoginModule required user_quorate=\"{SECRET}\";\n\
                 {listener}.scram-sha-512.sasl.jaas.config={module}.scram.ScramLoginModule required;\n\
                 log.dirs={}\nnum.partitions=3\noffsets.topic.replication.factor=1\n\
                 transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n",
                path("both.pem").display(),
                path("data").display()
            ),
        )
        .expect("writable");
        // With the default of a minute, Connect would never store its position between two crashes.
        fs::write(
            path("worker.properties"),
            format!(
                "bootstrap.servers={broker}\nlisteners=http://{rest}\nplugin.discovery=service_load\noffset.storage.file.filename={}\n\
                 offset.flush.interval.ms=8000\nkey.converter=org.apache.kafka.connect.json.JsonConverter\n\
                 value.converter=org.apache.kafka.connect.json.JsonConverter\n",
                path("offsets").display()
            ),
        )
        .expect("writable");
        let connector = |(name, settings): (&'static str, String)| {
            let path = path(&format!("{name}.properties"));
            let settings = settings.replace("{broker}", &broker);
            fs::write(&path, format!("{settings}name={name}\ntopic.prefix={name}\n")).expect("writable");
            path
        };
        let connectors = connectors.into_iter().map(connector).collect();
        let kafka = Process(None);
        let connect = Process(None);
        let mut all = Self { programs, broker, secured, kafka, connect, connectors, home };
        let settings = all.path("server.properties");
        let user = format!("SCRAM-SHA-512=[name=quorate,password={SECRET}]");
        let format = ["kafka.tools.StorageTool", "format", "-t", CLUSTER, "-c", &settings, "--add-scram", &user];
        let formatted = all.java("kafka", &format).output().expect("Java starts");
        assert!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
        all.run_broker().await;
        all.run_connect();
        all
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).to_str().expect("plain").to_owned()
    }

    fn java(&self, directory: &str, args: &[&str]) -> Command {
        let mut command = Command::new("java");
        command.args(QUICK).arg("-cp").arg(self.programs.join(directory).join("*")).args(args);
        command
    }

    /// Starts the broker, and waits until it answers.
    pub(crate) async fn run_broker(&mut self) {
        let command = self.java("kafka", &["kafka.Kafka", &self.path("server.properties")]);
        self.kafka = Process::start(command, &self.home.path().join("kafka.log"));
        eventually("Kafka answers", LIMIT, async || self.client().await.map(drop)).await;
    }

    /// Starts Kafka Connect, which needs some seconds until it resumes.
    pub(crate) fn run_connect(&mut self) {
        let worker = self.path("worker.properties");
        let program = "org.apache.kafka.connect.cli.ConnectStandalone";
        let mut command = self.java("debezium", &[program, &worker]);
        command.args(&self.connectors);
        self.connect = Process::start(command, &self.home.path().join("connect.log"));
    }

    /// Kills the broker.
    pub(crate) fn crash_broker(&mut self) {
        self.kafka.crash();
    }

    /// Kills Kafka Connect. It will repeat what it has sent since it last stored its position.
    pub(crate) fn crash_connect(&mut self) {
        self.connect.crash();
    }

    /// A connection to the broker.
    pub(crate) async fn client(&self) -> Result<krafka::Kafka, krafka::KrafkaError> {
        krafka::Kafka::builder(&self.broker).connect().await
    }

    /// The address of a connector's topics, with TLS and a login, and the password.
    pub(crate) fn source(&self, connector: &str, mechanism: &str) -> (String, &'static str) {
        let authority = self.path("ca.pem");
        let source =
            format!("kafka://quorate@{}/{connector}?mechanism={mechanism}&sslrootcert={authority}", self.secured);
        (source, SECRET)
    }

    /// The errors in the log of Kafka Connect.
    pub(crate) fn log(&self) -> String {
        let log = fs::read_to_string(self.home.path().join("connect.log")).unwrap_or_default();
        let is_odd = |line: &&str| line.contains(" ERROR ") || line.contains("Caused by");
        log.lines().filter(is_odd).map(|line| format!("{line}\n")).collect()
    }
}

impl Drop for Debezium {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in ["kafka", "connect"] {
                let log = fs::read_to_string(self.home.path().join(format!("{name}.log"))).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                say(&format!(
                    "---- the end of the log of {name}\n{}",
                    lines[lines.len().saturating_sub(30)..].join("\n")
                ));
            }
            self.home.disable_cleanup(true);
            say(&format!("---- topics and logs are kept in {}", self.home.path().display()));
        }
    }
}

/// A MariaDB server with the log that Debezium reads.
pub(crate) struct MariaDb {
    home: TempDir,
    address: String,
    _process: Process,
}

impl MariaDb {
    /// A running server at `address`.
    pub(crate) async fn start(address: String) -> Self {
        let home = TempDir::with_prefix("mariadb-").expect("there is room for temporary files");
        let data = format!("--datadir={}", home.path().join("data").display());
        let made = Command::new("mariadb-install-db")
            .args(["--no-defaults", "--user=root", "--auth-root-authentication-method=normal", "--skip-test-db", &data])
            .output();
        let made = made.expect("the package mariadb-server is installed");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let (host, port) = address.split_once(':').expect("an address has a port");
        let mut command = Command::new("mariadbd");
        command.args(["--no-defaults", "--user=root", &data, "--port", port, "--bind-address", host, "--log-bin=bin"]);
        command.args(["--server-id=1", "--binlog-format=ROW", "--binlog-row-image=FULL", "--pid-file=pid"]);
        command.arg(format!("--socket={}", home.path().join("socket").display()));
        let process = Process::start(command, &home.path().join("log"));
        let server = Self { home, address, _process: process };
        eventually("MariaDB answers", LIMIT, async || server.try_sql("SELECT 1")).await;
        server.sql("CREATE USER debezium IDENTIFIED BY 'a secret'");
        server.sql("GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT, LOCK TABLES ON *.* TO debezium");
        server
    }

    fn try_sql(&self, sql: &str) -> Result<String, String> {
        let socket = format!("--socket={}", self.home.path().join("socket").display());
        let args = ["--no-defaults", "--user=root", &socket, "--batch", "--skip-column-names", "--raw", "-e", sql];
        let ran = Command::new("mariadb").args(args).output().expect("the package mariadb-client is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if ran.status.success() { Ok(text(&ran.stdout)) } else { Err(text(&ran.stderr)) }
    }

    /// Runs `sql`. Returns the result, one row per line.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// The settings of a Debezium connector that reads `database`.
    pub(crate) fn settings(&self, database: &str) -> String {
        let (host, port) = self.address.split_once(':').expect("an address has a port");
        format!(
            "{}database.hostname={host}\ndatabase.port={port}\ndatabase.password=a secret\ndatabase.include.list={database}\n\
             schema.history.internal.kafka.bootstrap.servers={{broker}}\n",
            include_str!("../../../docs/examples/debezium-mariadb.properties")
        )
    }
}
