//! Runs a PostgreSQL server, from Debian's package, as the database that connectors read in a chaos run. The server
//! listens on a Unix socket only, which connectors reach from their network namespaces.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tonic::Status;

use super::cleanup::Names;
use super::command::{SystemError, child_command, run, run_with};
use super::formation::{ClusterError, eventually};

/// PostgreSQL refuses to run as root.
const USER: &str = "nobody";

/// A server. Dropping it ends it, and removes its data.
pub struct Postgres {
    programs: PathBuf,
    folder: PathBuf,
    process: Child,
}

impl Postgres {
    /// Starts an empty server that logs to `log`, and waits until it answers.
    ///
    /// # Errors
    /// If PostgreSQL is not installed, or does not start.
    pub async fn start(log: &Path) -> Result<Self, ClusterError> {
        let programs = programs().ok_or_else(|| SystemError {
            command: "initdb".to_owned(),
            complaint: "it is not below /usr/lib/postgresql; install the package postgresql".to_owned(),
        })?;
        let folder = Names::own().database();
        let unwritable = |error| ClusterError::File(folder.clone(), error);
        fs::create_dir(&folder).map_err(unwritable)?;
        let bin = programs.display();
        let home = folder.display();
        let mut setpriv = "setpriv --pdeathsig=QUIT".to_owned();
        if fs::metadata(&folder).map_err(unwritable)?.uid() == 0 {
            run(&format!("chown {USER} {home}"))?;
            setpriv += &format!(" --reuid={USER} --regid=nogroup --clear-groups");
        }
        run(&format!("{setpriv} {bin}/initdb --username=postgres --auth=trust --no-sync --locale=C {home}"))?;
        let line = format!("{setpriv} {bin}/postgres -D {home} -k {home} -c listen_addresses= -c wal_level=logical -F");
        let log = fs::File::create(log).map_err(|error| ClusterError::File(log.to_owned(), error))?;
        let process = child_command("setpriv").args(line.split(' ').skip(1)).stdin(Stdio::null()).stderr(log).spawn();
        let process = process.map_err(|error| SystemError { command: line, complaint: error.to_string() })?;
        let server = Self { programs, folder, process };
        let answers = async || server.sql("SELECT 1").map_err(|error| Status::unavailable(error.to_string()));
        eventually("PostgreSQL answers", answers).await?;
        Ok(server)
    }

    /// Its address.
    pub fn url(&self) -> String {
        format!("postgresql://postgres@/postgres?host={}", self.folder.display())
    }

    /// Runs the statements of `sql` in one transaction.
    ///
    /// # Errors
    /// If it was rolled back.
    pub fn sql(&self, sql: &str) -> Result<(), SystemError> {
        let psql = format!("{}/psql -Xq1 -v ON_ERROR_STOP=1 -f - -d {}", self.programs.display(), self.url());
        run_with(&psql, sql).map(drop)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Unlike SIGKILL, this ends the processes of its connections too. It fails only if the server is gone already.
        if let Ok(id) = i32::try_from(self.process.id()) {
            let _ = kill(Pid::from_raw(id), Signal::SIGQUIT);
        }
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// The programs of the newest version that is installed.
fn programs() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib/postgresql").ok()?.flatten().map(|version| version.path().join("bin"));
    folders.filter(|folder| folder.join("initdb").exists()).max()
}
