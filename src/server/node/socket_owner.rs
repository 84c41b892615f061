//! Finds the Unix user at the other end of a TCP connection on this machine, in Linux's tables of sockets.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

/// The columns of a table that name the owner and the inode of a socket.
const UID_COLUMN: usize = 7;
const INODE_COLUMN: usize = 9;

/// The id of the user whose socket is bound to `local`, and connected to `remote`; `None` if no process has such a socket
/// open. A listening socket has the unspecified address and port 0 as its `remote`. Reads a file.
pub(super) fn socket_owner(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
    let table = if local.is_ipv4() { "/proc/self/net/tcp" } else { "/proc/self/net/tcp6" };
    let wanted = [table_address(local), table_address(remote)];
    for line in BufReader::new(File::open(table)?).lines() {
        if let Some(owner) = owner_in(&line?, &wanted) {
            return Ok(Some(owner));
        }
    }
    Ok(None)
}

fn owner_in(line: &str, addresses: &[String; 2]) -> Option<u32> {
    let columns: Vec<&str> = line.split_ascii_whitespace().collect();
    // A socket that its process has closed has no inode, and can be listed as root's, whoever opened the socket.
    let is_open = *columns.get(INODE_COLUMN)? != "0";
    (is_open && columns[1..3] == addresses[..]).then(|| columns[UID_COLUMN].parse().ok())?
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
            let client = TcpStream::connect(server).unwrap();
            let (_accepted, from) = listener.accept().unwrap();
            assert_eq!(socket_owner(from, server).unwrap(), Some(user));
            drop(client);
            assert_eq!(socket_owner(from, server).unwrap(), None, "the requests of a closed socket can still be read");
        }
    }
}
