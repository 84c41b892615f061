//! Tests backups during a chaos run: makes a backup with the command line, restores it as a spare node (a process
//! outside the cluster), and lists that node's relationships. Also runs the "shipper", the continuous backup process.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::client::KEY;
use super::command::child_command;
use super::formation::Cluster;
use super::spare::Spare;
use super::zookie::Zookie;
use crate::history::{Answer, ListingDigest, Mode, Outcome, Request, RestoredBackup, Store};

/// The longest that a command may take, and that a restored node may fail to answer.
const TIMEOUT: Duration = Duration::from_secs(120);
const AGAIN: Duration = Duration::from_millis(200);
/// How often a listing may fail after the node has answered one.
const ATTEMPTS: usize = 3;

/// What `backup create` prints.
#[derive(Deserialize)]
struct CreatedBackup {
    name: String,
    index: u64,
}

/// What `backup list` prints of a base with a log.
#[derive(Deserialize)]
struct ListedBase {
    index: u64,
    log: ListedLog,
}

#[derive(Deserialize)]
struct ListedLog {
    index: u64,
}

impl Cluster {
    fn backups(&self) -> PathBuf {
        self.spare_folder().join("backups")
    }

    /// Removes all backups. Until then, later ones share files with earlier ones.
    pub fn remove_backups(&self) {
        // There may be none.
        let _ = std::fs::remove_dir_all(self.backups());
    }

    /// Makes a backup of a node, and restores it. Fails with the words of the command if that reports no success.
    pub async fn back_up_and_restore(&self, number: usize) -> Result<RestoredBackup, String> {
        let folder = self.backups().display().to_string();
        let endpoint = format!("http://{}", self.addresses()[number - 1]);
        let create = ["backup", "create", "--json", "--to", &folder, "--key", KEY, "--endpoint", &endpoint];
        let printed = self.command(&create).await?;
        let CreatedBackup { name, index } = serde_json::from_str(&printed).map_err(|error| error.to_string())?;
        Ok(match self.restore(number, &self.backups(), &name).await {
            Ok(listings) => RestoredBackup { index, failure: None, listings },
            Err(failure) => RestoredBackup { index, failure: Some(failure), listings: Vec::new() },
        })
    }

    pub(super) fn continuous_backup(&self) -> PathBuf {
        self.spare_folder().join("continuous")
    }

    /// Whether a continuous backup runs.
    pub async fn has_continuous_backup(&self) -> bool {
        self.shipper.lock().await.is_some()
    }

    /// Kills the process of the continuous backup, and starts another, which runs through the faults that follow.
    async fn replace_shipper(&self) -> Result<(), String> {
        let endpoints: Vec<String> =
            self.addresses()[..self.size()].iter().map(|address| format!("http://{address}")).collect();
        let mut command = tokio::process::Command::from(child_command(&self.plan.binary));
        command.args([
            "backup",
            "run",
            "--key",
            KEY,
            "--keep",
            "2m",
            "--full-every",
            "1m",
            "--endpoint",
            &endpoints.join(","),
        ]);
        command.arg("--to").arg(self.continuous_backup()).env("TMPDIR", &self.plan.folder).stderr(Stdio::null());
        *self.shipper.lock().await = Some(command.kill_on_drop(true).spawn().map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Restores the continuous backup to an index that was committed after the call, then kills its process. Fails if the backup
    /// does not get that far.
    pub async fn restore_from_log(&self, host: usize, luck: u64) -> Result<RestoredBackup, String> {
        let least =
            self.statuses().await.iter().map(|(_, status)| status.last_logged).max().ok_or("no node answers")?;
        if self.shipper.lock().await.is_none() {
            self.replace_shipper().await?;
        }
        let (began, folder) = (Instant::now(), self.continuous_backup());
        let index = loop {
            let listed =
                self.command(&["backup", "list", "--json", &folder.display().to_string()]).await.unwrap_or_default();
            let bases = listed.lines().filter_map(|line| serde_json::from_str::<ListedBase>(line).ok());
            let spans = bases.map(|base| (base.index.max(least), base.log.index));
            if let Some((first, last)) = spans.filter(|(first, last)| first < last).max() {
                break first + 1 + luck % (last - first);
            }
            if began.elapsed() > TIMEOUT {
                return Err(format!("the continuous backup does not reach {least}"));
            }
            tokio::time::sleep(5 * AGAIN).await;
        };
        self.replace_shipper().await?;
        let zookie = Zookie { lineage: self.lineage(), index, store: 0 }.encode();
        Ok(match self.restore(host, &folder, &zookie).await {
            Ok(listings) => RestoredBackup { index, failure: None, listings },
            Err(failure) => RestoredBackup { index, failure: Some(failure), listings: Vec::new() },
        })
    }

    async fn restore(&self, host: usize, from: &Path, name: &str) -> Result<Vec<ListingDigest>, String> {
        self.empty_spare_data();
        let folder = from.display().to_string();
        let data = self.spare_data().display().to_string();
        self.command(&["restore", "--open", "--from", &folder, "--at", name, "--data-dir", &data]).await?;
        let mut spare = self.start_spare_node(host).map_err(|error| format!("no node starts from it: {error}"))?;
        let lineage = lineage_as_leader(&mut spare).await?;
        let mut listings = Vec::new();
        for (store, number) in [(Store::Default, 0), (Store::Tenant, self.tenant)] {
            let client = spare.client(lineage).patient().of_tenant(number);
            for kind in store.listed_kinds() {
                let request = Request::list(Mode::Full, kind, None);
                let mut attempts = 1;
                let relationships = loop {
                    match client.perform(&request, &[]).await {
                        Outcome::Ok(Answer::Listed { relationships, .. }) => break relationships,
                        other if attempts == ATTEMPTS => return Err(format!("its node lists no {kind}: {other:?}")),
                        Outcome::Ok(_) | Outcome::Fail(_) | Outcome::Info(_) => attempts += 1,
                    }
                    tokio::time::sleep(AGAIN).await;
                };
                listings.push(ListingDigest::of(store, kind, relationships));
            }
        }
        Ok(listings)
    }

    /// Runs the binary under test, and returns what it prints.
    async fn command(&self, words: &[&str]) -> Result<String, String> {
        let mut command = tokio::process::Command::from(child_command(&self.plan.binary));
        command.args(words).kill_on_drop(true);
        if let Some(mutant) = &self.plan.mutant {
            command.env("QUORATE_MUTANT", mutant);
        }
        let name = words.first().copied().unwrap_or_default();
        let ended = tokio::time::timeout(TIMEOUT, command.output()).await;
        let output = ended.map_err(|_| format!("`{name}` does not end"))?.map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("`{name}` failed: {}", String::from_utf8_lossy(&output.stderr).trim()));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Waits until a restored node leads its cluster, and returns the lineage of that.
async fn lineage_as_leader(spare: &mut Spare) -> Result<u64, String> {
    let began = Instant::now();
    let client = spare.client(0);
    while spare.process.runs() && began.elapsed() < TIMEOUT {
        if let Ok(status) = client.status().await
            && status.leads
        {
            return Ok(status.lineage);
        }
        tokio::time::sleep(AGAIN).await;
    }
    Err(format!("its node does not serve: {}", spare.process.last_words()))
}
