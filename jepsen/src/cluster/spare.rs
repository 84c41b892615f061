//! Runs a "spare": an extra process outside the cluster, started from a copy of the data of a node or an edge
//! (sidecar), or from a restored backup.
//!
//! A spare runs on the host of a node, with ports of its own. There is one spare at a time.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::client::Client;
use super::command::{SystemError, run};
use super::formation::Cluster;
use super::node::{Node, Parts};

/// Such a process. Dropping it kills it.
#[derive(Debug)]
pub struct Spare {
    pub process: Node,
    /// Its address for clients.
    pub address: String,
}

impl Spare {
    /// A client of it, for the cluster of this lineage.
    pub fn client(&self, lineage: u64) -> Client {
        Client::new(&self.address, lineage)
    }
}

impl Cluster {
    pub(super) fn spare_folder(&self) -> PathBuf {
        self.plan.folder.join("spare")
    }

    pub(super) fn spare_data(&self) -> PathBuf {
        self.spare_folder().join("data")
    }

    /// Removes the data of the last spare process.
    pub(super) fn empty_spare_data(&self) {
        // There may be none.
        let _ = fs::remove_dir_all(self.spare_data());
    }

    /// Makes a copy of this folder the data of the next spare process.
    pub fn copy_to_spare(&self, data: &Path) -> Result<(), SystemError> {
        self.empty_spare_data();
        run(&format!("mkdir -p {}", self.spare_folder().display()))?;
        copy(data, &self.spare_data())
    }

    /// Puts that copy in the place of this folder, durably.
    pub fn copy_from_spare(&self, data: &Path) -> Result<(), SystemError> {
        run(&format!("rm -r {}", data.display()))?;
        copy(&self.spare_data(), data)?;
        run(&format!("sync --file-system {}", data.display())).map(drop)
    }

    /// Starts a node with the spare data, on the host of this node.
    pub fn start_spare_node(&self, host: usize) -> io::Result<Spare> {
        let port = self.spare_port;
        let file = self.spare_folder().join("quorate.toml");
        fs::write(&file, self.plan.configuration(host, self.ip_address(host), port, port + 1, &self.spare_data()))?;
        let file = file.display().to_string();
        self.start_spare(host, ["serve", "--exit-with-parent", "--config", &file].map(str::to_owned).to_vec())
    }

    /// Starts an edge like this one with the spare data, on the host of this node.
    pub fn start_spare_edge(&self, host: usize, like: &Node) -> io::Result<Spare> {
        let mut arguments = like.arguments().to_vec();
        let folder = self.spare_data().display().to_string();
        for (flag, value) in
            [("--listen", self.spare_address(host)), ("--data-dir", folder), ("--name", "spare".to_owned())]
        {
            let at = arguments.iter().position(|word| word == flag).expect("every edge has these flags");
            arguments[at + 1] = value;
        }
        self.start_spare(host, arguments)
    }

    fn start_spare(&self, host: usize, arguments: Vec<String>) -> io::Result<Spare> {
        let mut process = Node::prepare(Parts {
            binary: &self.plan.binary,
            namespace: self.network().map(|network| network.namespace(host)),
            mutant: self.plan.mutant.clone(),
            clock: None,
            arguments,
            data: self.spare_data(),
            logs: self.spare_folder(),
            disk: None,
        })?;
        process.start()?;
        Ok(Spare { process, address: self.spare_address(host) })
    }

    fn spare_address(&self, host: usize) -> String {
        format!("{}:{}", self.ip_address(host), self.spare_port)
    }

    fn ip_address(&self, host: usize) -> &str {
        self.addresses()[host - 1].rsplit_once(':').expect("addresses have ports").0
    }
}

fn copy(from: &Path, to: &Path) -> Result<(), SystemError> {
    run(&format!("cp -a --sparse=always {} {}", from.display(), to.display())).map(drop)
}
