//! Reads the host of an HTTP request, so that gateway rules can match it. A rule with a `host` refuses a host that two programs
//! could interpret differently: a gateway may route `admin.example.com:x` to `admin.example.com`, whose rule must not be skipped.

use std::net::Ipv6Addr;

/// The name in the value of a header `Host`: without the port, and without the dot that can end it.
///
/// A value with a malformed port, such as `shop.example.com:None`, or a gRPC client's list of addresses, is returned whole. That name
/// is not well formed, so each rule with a `host` refuses it; the other rules do not read it.
pub(super) fn host_name(host: &str) -> &str {
    without_port(host).unwrap_or(host)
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
