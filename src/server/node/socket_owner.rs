//! Finds the Unix user at the other end of a TCP connection on this machine, in Linux's tables of sockets.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::{fs, io};

/// The columns of a table that name the owner and the inode of a socket.
const UID_COLUMN: usize = 7;
const INODE_COLUMN: usize = 9;

/// For each of `sockets`, a local and a remote address of one family: the id of its user, or `None` if no process has such a socket
/// open. A listening socket has the unspecified address and port 0 as its remote address. Reads a file with a line for each socket
/// of the machine, so ask for many at once.
pub(super) fn socket_owners(sockets: &[(SocketAddr, SocketAddr)]) -> io::Result<Vec<Option<u32>>> {
    let is_ipv4 = sockets.iter().all(|(local, _)| local.is_ipv4());
    let table = fs::read_to_string(if is_ipv4 { "/proc/self/net/tcp" } else { "/proc/self/net/tcp6" })?;
    let owners: HashMap<[&str; 2], u32> = table.lines().filter_map(open_socket).collect();
    let owner = |(local, remote): &(SocketAddr, SocketAddr)| {
        let (local, remote) = (table_address(*local), table_address(*remote));
        owners.get(&[local.as_str(), remote.as_str()]).copied()
    };
    Ok(sockets.iter().map(owner).collect())
}

/// The local and the remote address in a line of a table, and the id of the user.
fn open_socket(line: &str) -> Option<([&str; 2], u32)> {
    let columns: Vec<&str> = line.split_ascii_whitespace().take(INODE_COLUMN + 1).collect();
    // A socket that its process has closed has no inode, and can be listed as root's, whoever opened the socket.
    columns.get(INODE_COLUMN).filter(|inode| **inode != "0")?;
    Some(([columns[1], columns[2]], columns[UID_COLUMN].parse().ok()?))
}

/// Spells an address as the tables do: each 32-bit word in the machine's byte order, such as `0100007F:C3E7`.
fn table_address(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words: Vec<String> =
        octets.as_chunks::<4>().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect();
    format!("{}:{:04X}", words.concat(), address.port())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let user = tempfile::tempfile().unwrap().metadata().unwrap().uid();
        // A container may have no IPv6.
        let listeners = [Some(TcpListener::bind("127.0.0.1:0").unwrap()), TcpListener::bind("[::1]:0").ok()];
        for listener in listeners.into_iter().flatten() {
            let server = listener.local_addr().unwrap();
            let [first, second] = [(); 2].map(|()| TcpStream::connect(server).unwrap());
            let _accepted = [(); 2].map(|()| listener.accept().unwrap());
            let sockets = [&first, &second].map(|client| (client.local_addr().unwrap(), server));
            assert_eq!(socket_owners(&sockets).unwrap(), [Some(user); 2]);
            drop(first);
            let owners = socket_owners(&sockets).unwrap();
            assert_eq!(owners, [None, Some(user)], "the requests of a closed socket can still be read");
        }
    }
}
