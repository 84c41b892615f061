//! The directory of a local cluster: the addresses and files of each node, and the data of earlier starts.
//!
//! `dev.json` marks the directory as created by `quorate dev`, and records its ports. Members know each other by address,
//! so the ports cannot change later.
//! Before any node starts, all ports are checked.

use std::fs::{File, TryLockError};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_cli_common::failure::Failure;
use quorate_io::atomic_file::{self, Access, Durability};
use quorate_runtime::security::{KeyEntry, Scope};
use serde::{Deserialize, Serialize};

const RECORD: &str = "dev.json";
const NEW_RECORD: &str = "dev.json.new";
const LOCK: &str = "dev.lock";
const KEY_FILE: &str = "dev-key.toml";
/// The author of writes in history and in the console.
const KEY_NAME: &str = "dev";
/// Exists while the example is being loaded.
const LOADING: &str = "example.loading";
const DEFAULT_NODES: u16 = 3;
const DEFAULT_BASE_PORT: u16 = 50051;
/// The distance from a node's client port to its peer port.
const PEER_PORT_OFFSET: u16 = 100;
/// The distances from a node's client port to the ports of its JSON gateway and its web console.
const GATEWAY_PORT_OFFSET: u16 = 50;
const CONSOLE_PORT_OFFSET: u16 = 70;

/// The number of nodes, and their ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Layout {
    pub(super) nodes: u16,
    pub(super) base_port: u16,
}

/// The optional services of every node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OptionalServices {
    /// The JSON gateway.
    pub(super) json_gateway: bool,
    /// The web console.
    pub(super) console: bool,
}

/// The addresses and files of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeLayout {
    /// The number of the node, counted from 1. It can differ from the node id, for example after a node lost its data.
    pub(super) number: u16,
    pub(super) client: SocketAddr,
    pub(super) peer: SocketAddr,
    /// The address of the JSON gateway, if enabled.
    pub(super) json_gateway: Option<SocketAddr>,
    /// The address of the web console, if enabled.
    pub(super) console: Option<SocketAddr>,
    pub(super) data: PathBuf,
    pub(super) log: PathBuf,
}

impl Layout {
    pub(super) fn node_layouts(self, directory: &Path, fronts: OptionalServices) -> impl Iterator<Item = NodeLayout> {
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        (1..=self.nodes).map(move |number| NodeLayout {
            number,
            client: at(self.base_port + number - 1),
            peer: at(self.base_port + PEER_PORT_OFFSET + number - 1),
            json_gateway: fronts.json_gateway.then(|| at(self.base_port + GATEWAY_PORT_OFFSET + number - 1)),
            console: fronts.console.then(|| at(self.base_port + CONSOLE_PORT_OFFSET + number - 1)),
            data: directory.join(format!("node-{number}")),
            log: directory.join(format!("node-{number}.log")),
        })
    }

    /// Chooses the layout from the user's flags and the directory's record.
    fn choose(nodes: Option<u16>, base_port: Option<u16>, recorded: Option<Self>) -> Result<Self, String> {
        let Some(recorded) = recorded else {
            return Ok(Self {
                nodes: nodes.unwrap_or(DEFAULT_NODES),
                base_port: base_port.unwrap_or(DEFAULT_BASE_PORT),
            });
        };
        let wanted =
            Self { nodes: nodes.unwrap_or(recorded.nodes), base_port: base_port.unwrap_or(recorded.base_port) };
        if wanted.base_port != recorded.base_port {
            return Err(format!(
                "holds a cluster on base port {}, which cannot change; omit --base-port, or choose another --dir",
                recorded.base_port
            ));
        }
        if wanted.nodes < recorded.nodes {
            return Err(format!(
                "holds a cluster of {} nodes, and fewer might not be a majority; omit --nodes, or choose another --dir",
                recorded.nodes
            ));
        }
        Ok(wanted)
    }
}

/// A directory that is locked for this process.
pub(super) struct Directory {
    path: PathBuf,
    layout: Layout,
    fronts: OptionalServices,
    /// Keeps a second `quorate dev` from starting nodes on the same data.
    _lock: File,
}

impl Directory {
    /// Opens and locks the directory, and creates it if it does not exist. With `fresh`, ignores the recorded layout, but
    /// still requires that `quorate dev` created the directory.
    pub(super) fn open(path: &Path, nodes: Option<u16>, base_port: Option<u16>, fresh: bool) -> Result<Self, Failure> {
        let about = |problem: String| Failure::new(format!("{} {problem}", path.display()));
        let failed =
            |error: io::Error| about(format!("cannot be used: {error}")).hint("choose another directory with --dir");
        fs::create_dir_all(path).map_err(failed)?;
        // Make the path absolute: it is passed to child processes and printed in messages.
        let path = std::path::absolute(path).map_err(failed)?;
        let recorded = read_record(&path).map_err(about)?;
        if recorded.is_none()
            && let Some(foreign) = foreign_entry(&path).map_err(failed)?
        {
            return Err(about(format!("contains files that `quorate dev` did not create ({foreign})"))
                .hint("choose an empty or a new directory with --dir"));
        }
        let lock = lock(&path).map_err(about)?;
        let layout = Layout::choose(nodes, base_port, recorded.filter(|_| !fresh)).map_err(about)?;
        Ok(Self { path, layout, fronts: OptionalServices::default(), _lock: lock })
    }

    /// Enables these services on every node.
    pub(super) fn with_fronts(self, fronts: OptionalServices) -> Self {
        Self { fronts, ..self }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn layout(&self) -> Layout {
        self.layout
    }

    pub(super) fn node_layouts(&self) -> impl Iterator<Item = NodeLayout> {
        self.layout.node_layouts(&self.path, self.fronts)
    }

    /// The file that exists while the example is being loaded.
    pub(super) fn loading(&self) -> PathBuf {
        self.path.join(LOADING)
    }

    /// Removes the data and the logs of all nodes, and nothing else. Returns whether there were any.
    pub(super) fn clear(&self) -> Result<bool, Failure> {
        let remove = || -> io::Result<bool> {
            let mut found = false;
            for entry in fs::read_dir(&self.path)? {
                let entry = entry?;
                let name = entry.file_name();
                if !is_of_a_node(&name.to_string_lossy()) && name != LOADING {
                    continue;
                }
                found = true;
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())?;
                } else {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(found)
        };
        remove().map_err(|error| Failure::new(format!("cannot remove what is in {}: {error}", self.path.display())))
    }

    /// Writes the nodes' key file, which gives `key` a name and all scopes. Returns the path of the file.
    pub(super) fn write_key_file(&self, key: &str) -> Result<PathBuf, Failure> {
        let text = KeyEntry::of_key(KEY_NAME, key, &Scope::ALL).to_toml();
        let path = self.path.join(KEY_FILE);
        atomic_file::replace(
            &path,
            &path.with_extension("new"),
            text.as_bytes(),
            Access::OwnerOnly,
            Durability::Unsynced,
        )
        .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
        Ok(path)
    }

    /// Records the layout of the directory, atomically.
    pub(super) fn record(&self) -> Result<(), Failure> {
        let text = serde_json::to_vec(&self.layout).expect("two numbers are always JSON");
        let new = self.path.join(NEW_RECORD);
        atomic_file::replace(&self.path.join(RECORD), &new, &text, Access::Umask, Durability::Unsynced)
            .map_err(|error| Failure::new(format!("cannot write to {}: {error}", self.path.display())))
    }
}

fn read_record(directory: &Path) -> Result<Option<Layout>, String> {
    match fs::read(directory.join(RECORD)) {
        Ok(bytes) => match serde_json::from_slice(&bytes) {
            Ok(layout) => Ok(Some(layout)),
            Err(error) => Err(format!(
                "has a {RECORD} that cannot be read ({error}); remove the directory to start over, or write \
                 {{\"nodes\":3,\"base_port\":50051}} into it with its original values"
            )),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("has a {RECORD} that cannot be read: {error}")),
    }
}

/// Whether a file is `node-1` or `node-1.log`, as [`Layout::node_layouts`] names them.
fn is_of_a_node(name: &str) -> bool {
    let number = name.strip_prefix("node-").map(|rest| rest.strip_suffix(".log").unwrap_or(rest));
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Finds an entry that `quorate dev` did not create, in a directory without a record.
fn foreign_entry(directory: &Path) -> io::Result<Option<String>> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if ![NEW_RECORD, LOCK].contains(&name.as_str()) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn lock(directory: &Path) -> Result<File, String> {
    let file = File::create(directory.join(LOCK)).map_err(|error| format!("cannot be written to: {error}"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err("is in use by another `quorate dev`; stop that one, or choose another --dir".to_owned())
        }
        Err(TryLockError::Error(error)) => Err(format!("cannot be locked: {error}")),
    }
}

// Checks that all ports are free before any node starts, so that no partial cluster is started.

/// Fails with the first port that is in use.
pub(super) fn check_free(node_layouts: impl Iterator<Item = NodeLayout>) -> Result<(), Failure> {
    for node_layout in node_layouts {
        let needed = [(node_layout.client, "clients"), (node_layout.peer, "the other nodes")];
        let json_gateway = node_layout.json_gateway.map(|address| (address, "its JSON gateway"));
        let console = node_layout.console.map(|address| (address, "its web console"));
        for (address, purpose) in needed.into_iter().chain(json_gateway).chain(console) {
            check(address, node_layout.number, purpose)?;
        }
    }
    Ok(())
}

fn check(address: SocketAddr, number: u16, purpose: &str) -> Result<(), Failure> {
    let Err(error) = TcpListener::bind(address) else {
        return Ok(());
    };
    let port = address.port();
    let problem = match error.kind() {
        io::ErrorKind::AddrInUse => format!("port {port} is taken; node {number} needs it for {purpose}"),
        _ => format!("cannot listen on {address}, which node {number} needs for {purpose}: {error}"),
    };
    Err(Failure::new(problem).hint(
        "is another `quorate dev` running? if not, choose other ports with --base-port (and another --dir, if this one \
         has data)",
    ))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn open(path: &Path, nodes: Option<u16>, base_port: Option<u16>) -> Result<Layout, String> {
        let directory =
            Directory::open(path, nodes, base_port, false).map_err(|failure| failure.message().to_owned())?;
        directory.record().unwrap();
        Ok(directory.layout())
    }

    #[test]
    fn a_directory_is_made_and_found_again_with_its_ports() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("a/b");
        let made = open(&path, None, Some(7000)).unwrap();
        assert_eq!(made, Layout { nodes: 3, base_port: 7000 });
        assert_eq!(open(&path, None, None).unwrap(), made);
        assert_eq!(open(&path, Some(5), None).unwrap().nodes, 5, "it may grow");
        assert!(open(&path, Some(3), None).unwrap_err().contains("--nodes"), "it may not shrink");
        assert!(open(&path, None, Some(7001)).unwrap_err().contains("--base-port"));
    }

    #[test]
    fn nodes_have_directories_and_ports_of_their_own() {
        let layout = Layout { nodes: 2, base_port: 7000 };
        let node_layouts = layout.node_layouts(Path::new("/d"), OptionalServices::default());
        let shown = node_layouts.map(|p| format!("{} {} {} {}", p.number, p.client, p.peer, p.data.display()));
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["1 127.0.0.1:7000 127.0.0.1:7100 /d/node-1", "2 127.0.0.1:7001 127.0.0.1:7101 /d/node-2"]
        );
        let both = layout.node_layouts(Path::new("/d"), OptionalServices { json_gateway: true, console: true });
        let ports = both
            .map(|node_layout| [node_layout.json_gateway, node_layout.console].map(|at| at.expect("wanted").port()));
        assert_eq!(ports.collect::<Vec<_>>(), [[7050, 7070], [7051, 7071]]);
    }

    #[test]
    fn a_directory_of_something_else_is_left_alone() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("thesis.txt"), "").unwrap();
        assert!(open(temp.path(), None, None).unwrap_err().contains("thesis.txt"));
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1, "nothing may be added to it");
    }

    #[test]
    fn a_fresh_start_removes_only_the_files_of_nodes() {
        let temp = tempfile::tempdir().unwrap();
        open(temp.path(), Some(5), Some(7000)).unwrap();
        fs::create_dir_all(temp.path().join("node-1/state")).unwrap();
        for name in [LOADING, "node-1.log", "node-9.log", "node-x", "node-", "notes.txt"] {
            fs::write(temp.path().join(name), "").unwrap();
        }
        let fresh =
            Directory::open(temp.path(), Some(3), Some(7001), true).map_err(|f| f.message().to_owned()).unwrap();
        assert_eq!(fresh.layout(), Layout { nodes: 3, base_port: 7001 }, "nothing binds it to the ports of before");
        assert!(fresh.clear().unwrap() && !fresh.clear().unwrap());
        let left = fs::read_dir(temp.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut left: Vec<_> = left.collect();
        left.sort_unstable();
        assert_eq!(left, [RECORD, LOCK, "node-", "node-x", "notes.txt"]);
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join("node-1"), "a host of mine").unwrap();
        let refused = Directory::open(other.path(), None, None, true).map(drop).unwrap_err();
        assert!(refused.message().contains("did not create"), "{}", refused.message());
    }

    #[test]
    fn a_directory_with_a_half_written_record_can_be_opened() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join(NEW_RECORD), "{").unwrap();
        fs::write(temp.path().join(LOCK), "").unwrap();
        open(temp.path(), None, None).unwrap();
    }

    #[test]
    fn a_damaged_record_gets_the_advice_to_remove_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join(RECORD), "{\"nodes\":").unwrap();
        assert!(open(temp.path(), None, None).unwrap_err().contains("remove the directory"));
    }

    #[test]
    fn a_directory_in_use_cannot_be_opened_again() {
        let temp = tempfile::tempdir().unwrap();
        let first = Directory::open(temp.path(), None, None, false).map_err(|f| f.message().to_owned()).unwrap();
        assert!(open(temp.path(), None, None).unwrap_err().contains("in use by another"));
        drop(first);
        open(temp.path(), None, None).unwrap();
    }

    #[test]
    fn a_taken_port_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let node_layout = |client, peer, json_gateway| NodeLayout {
            number: 2,
            client,
            peer,
            json_gateway: Some(json_gateway),
            console: None,
            data: PathBuf::new(),
            log: PathBuf::new(),
        };
        let free = "127.0.0.1:0".parse().unwrap();
        let taken = taken.local_addr().unwrap();
        check_free([node_layout(free, free, free)].into_iter()).unwrap();
        for (node_layout, purpose) in [
            (node_layout(taken, free, free), "clients"),
            (node_layout(free, taken, free), "the other nodes"),
            (node_layout(free, free, taken), "its JSON gateway"),
        ] {
            let failure = check_free([node_layout].into_iter()).unwrap_err();
            let expected = format!("port {} is taken; node 2 needs it for {purpose}", taken.port());
            assert_eq!(failure.message(), expected);
        }
    }
}
