//! Reads the host of an HTTP request, so that gateway rules can match it. A host that two programs could interpret differently is
//! refused: a gateway may route `admin.example.com:x` to `admin.example.com`, whose rule must not be skipped.

use std::net::Ipv6Addr;

/// The name in the value of a header `Host`: without the port, and without the dot that can end it. `None` if the port is malformed.
///
/// A gRPC client may send a list of addresses, such as `10.0.0.1:80,10.0.0.2:80`. The whole list is a name that is not well formed.
pub(super) fn host_name(host: &str) -> Option<&str> {
    let is_list = || host.split(',').all(|address| without_port(address).is_some_and(is_well_formed));
    without_port(host).or_else(|| is_list().then_some(host))
}

fn without_port(host: &str) -> Option<&str> {
    let end = if host.starts_with('[') { host.find(']')? + 1 } else { host.find(':').unwrap_or(host.len()) };
    let (name, rest) = host.split_at(end);
    let is_valid = rest.is_empty() || rest.strip_prefix(':')?.bytes().all(|b| b.is_ascii_digit());
    is_valid.then(|| name.strip_suffix('.').unwrap_or(name))
}

/// Whether `name` is a DNS name or an IP address. From other names, gateways drop brackets, dots, a user, or a part of a list.
pub(super) fn is_well_formed(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name.split('.').all(is_label),
    }
}
