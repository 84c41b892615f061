//! Parses the address of a PostgreSQL server: `postgresql://user@host:5432/database?sslrootcert=ca.pem`, as libpq reads
//! it. An address never contains a password, since other users can see a command line.
//!
//! The parser of `tokio-postgres` is not used: it knows neither `verify-full` nor `sslrootcert`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use quorate_io::{Reloading, is_loopback};
use rustls::ClientConfig;

use super::error::PostgresError;
use crate::tls::{AddressError, TlsMode, TlsOptions, decode, refuse_password};

/// A database, and how to reach it.
#[derive(Clone)]
pub struct Address {
    /// Names, IP addresses or directories of Unix sockets, each with its port.
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) tls: TlsMode,
    pub(super) password: Option<Reloading<String>>,
    pub(super) channel_binding: ChannelBinding,
    pub(super) target: TargetSession,
    /// Passed on to the server; Neon names its endpoint there.
    pub(super) options: Option<String>,
    /// For each host, including the login.
    pub(super) connect_timeout: Duration,
    pub(super) tls_config: Arc<OnceLock<Arc<ClientConfig>>>,
    /// Where all connections go, whatever the host's name resolves to by then.
    pub(super) pinned: Option<SocketAddr>,
    /// Where the last connection went. The next one waits only briefly for the hosts before it, which may be down.
    pub(super) last_used: Arc<Mutex<Option<SocketAddr>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChannelBinding {
    /// The default, since a proxy that ends TLS makes the binding fail.
    Disable,
    Prefer,
    Require,
}

/// Which servers `target_session_attrs` accepts, and which of them it prefers, as conditions in SQL.
#[derive(Debug, Clone, Copy)]
pub(super) struct TargetSession {
    pub(super) required: Option<&'static str>,
    pub(super) preferred: &'static [&'static str],
}

pub(super) const IS_READ_ONLY: &str = "current_setting('transaction_read_only')::bool";
const IS_WRITABLE: &str = "NOT current_setting('transaction_read_only')::bool";
pub(super) const IS_STANDBY: &str = "pg_is_in_recovery()";
/// A standby without an upstream server.
pub(super) const IS_CUT_OFF: &str = "pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)";
const IS_PRIMARY: &str = "NOT pg_is_in_recovery()";

const BINDINGS: [(&str, ChannelBinding); 3] =
    [("disable", ChannelBinding::Disable), ("prefer", ChannelBinding::Prefer), ("require", ChannelBinding::Require)];
const TARGETS: [(&str, TargetSession); 6] = [
    ("any", TargetSession { required: None, preferred: &[IS_PRIMARY, IS_WRITABLE] }),
    ("read-write", TargetSession { required: Some(IS_WRITABLE), preferred: &[] }),
    ("read-only", TargetSession { required: Some(IS_READ_ONLY), preferred: &[] }),
    ("primary", TargetSession { required: Some(IS_PRIMARY), preferred: &[IS_WRITABLE] }),
    ("standby", TargetSession { required: Some(IS_STANDBY), preferred: &[] }),
    ("prefer-standby", TargetSession { required: None, preferred: &[IS_STANDBY] }),
];

const FORM: &str = "write it as postgresql://user@host:5432/database";
const KNOWN: &str = "host, port, user, dbname, sslmode, sslrootcert, sslcert, sslkey, channel_binding, target_session_attrs and options";
/// Options of libpq and of providers that make no difference here.
const IGNORED: [&str; 7] =
    ["application_name", "tcp_user_timeout", "sslnegotiation", "sslsni", "load_balance_hosts", "pgbouncer", "supa"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The meaning of an option's value, or else the first of `choices`.
fn choose<T: Copy>(value: Option<String>, choices: &[(&str, T)]) -> Result<T, AddressError> {
    let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(choices[0].1) };
    let known: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    let found = choices.iter().find(|(name, _)| *name == value).map(|(_, meaning)| *meaning);
    found.ok_or_else(|| AddressError(format!("unknown value {value:?} in the address; use {}", known.join(", "))))
}

/// The hosts of `a:5433,b`, unless the options `host` and `port` have other lists. A single port is for all hosts.
fn hosts(authority: &str, names: Option<String>, ports: Option<String>) -> Result<Vec<(String, u16)>, AddressError> {
    let parts = authority.split(',').map(|it| it.rsplit_once(':').filter(|_| !it.ends_with(']')).unwrap_or((it, "")));
    let (own_names, own_ports): (Vec<&str>, Vec<&str>) = parts.unzip();
    let names = names.map_or_else(|| decode(&own_names.join(",")), Ok)?;
    let ports = ports.as_deref().map_or(own_ports, |ports| ports.split(',').collect());
    if ports.len() != 1 && ports.len() != names.split(',').count() {
        return Err(AddressError("the address needs one port, or one for each host".to_owned()));
    }
    let host = |(name, port): (&str, &&str)| {
        let port = if port.is_empty() { Ok(5432) } else { port.parse() };
        let port = port.map_err(|_| AddressError(format!("what follows the host is not a port; {FORM}")))?;
        Ok((if name.is_empty() { "localhost" } else { name.trim_matches(['[', ']']) }.to_owned(), port))
    };
    names.split(',').zip(ports.iter().cycle()).map(host).collect()
}

impl Address {
    /// Whether `text` has the scheme of a PostgreSQL address.
    pub fn is_meant(text: &str) -> bool {
        scheme(text).is_some()
    }

    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let rest = scheme(text).ok_or_else(|| AddressError(FORM.to_owned()))?;
        refuse_password(rest, "PGPASSWORD")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let mut tls = TlsOptions::default();
        let mut given = std::collections::BTreeMap::new();
        for pair in query.split('&').filter(|pair| !["", "gssencmode=disable", "gssencmode=prefer"].contains(pair)) {
            let (name, value) =
                if pair == "ssl=true" { ("sslmode", "require") } else { pair.split_once('=').unwrap_or((pair, "")) };
            let value = decode(value)?;
            if !IGNORED.contains(&name) && !name.starts_with("keepalives") && !tls.set(name, value.clone()) {
                given.insert(name, value);
            }
        }
        let hosts = hosts(authority, given.remove("host"), given.remove("port"))?;
        let user = given.remove("user").map_or_else(|| decode(user), Ok)?;
        if user.is_empty() {
            return Err(AddressError(format!("the user is missing; {FORM}")));
        }
        let database = given.remove("dbname").map_or_else(|| decode(database), Ok)?;
        let channel_binding = choose(given.remove("channel_binding"), &BINDINGS)?;
        let is_local = hosts.iter().all(|(host, _)| host.starts_with('/') || is_loopback(host));
        let seconds =
            given.remove("connect_timeout").and_then(|seconds| seconds.parse::<u16>().ok()).filter(|it| *it > 0);
        let address = Self {
            hosts,
            database: if database.is_empty() { user.clone() } else { database },
            user,
            tls: tls.tls(is_local && channel_binding != ChannelBinding::Require)?,
            password: None,
            channel_binding,
            target: choose(given.remove("target_session_attrs"), &TARGETS)?,
            options: given.remove("options"),
            connect_timeout: seconds.map_or(CONNECT_TIMEOUT, |seconds| Duration::from_secs(seconds.max(2).into())),
            tls_config: Arc::default(),
            pinned: None,
            last_used: Arc::default(),
        };
        match given.keys().next() {
            Some(name) => Err(AddressError(format!("unknown option {name:?} in the address; use {KNOWN}"))),
            None => Ok(address),
        }
    }

    /// The same address with a password that does not change.
    pub fn with_password(self, password: Option<String>) -> Self {
        self.with_rotating_password(password.map(Reloading::fixed))
    }

    /// The same address with a password that each login reads anew.
    pub fn with_rotating_password(self, password: Option<Reloading<String>>) -> Self {
        Self { password, ..self }
    }

    pub(super) fn unreachable(&self, error: io::Error) -> PostgresError {
        PostgresError::Connection { address: self.to_string(), error }
    }
}

fn scheme(text: &str) -> Option<&str> {
    text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown =
            |(host, port): &(String, u16)| if host.starts_with('/') { host.clone() } else { format!("{host}:{port}") };
        write!(f, "{}/{}", self.hosts.iter().map(shown).collect::<Vec<_>>().join(","), self.database)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{self} {:?}", self.user, self.tls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_libpq_reads_them() {
        for (text, shown, tls) in [
            ("postgresql://ada@db.internal:5433/crm", "db.internal:5433/crm", true),
            ("postgresql://ada@localhost:1,b/crm?target_session_attrs=primary", "localhost:1,b:5432/crm", true),
            ("postgresql://?host=a,b&port=7&user=ada@azure&dbname=crm&keepalives_idle=1", "a:7,b:7/crm", true),
            ("postgresql://ada@h:1/crm?sslmode=require&options=endpoint%3Dep-1&sslrootcert=a@b", "h:1/crm", true),
            ("postgresql://ada@localhost/crm?channel_binding=require", "localhost:5432/crm", true),
            ("postgresql://ada@localhost/crm?sslrootcert=system", "localhost:5432/crm", true),
            ("postgresql://ada@h/crm?sslmode=prefer", "h:5432/crm", true),
            ("postgres://ada@localhost", "localhost:5432/ada", false),
            ("postgresql://a%20b@127.0.0.1/x%2Fy", "127.0.0.1:5432/x/y", false),
            ("postgresql://ada@[::1]:1/crm", "::1:1/crm", false),
            ("postgresql://ada@/crm?host=/run/postgresql", "/run/postgresql/crm", false),
            ("postgresql://ada@10.0.0.1/crm?sslmode=disable", "10.0.0.1:5432/crm", false),
            ("postgresql://ada@localhost/crm?sslrootcert=ca.pem", "localhost:5432/crm", true),
        ] {
            let address = Address::parse(text).expect(text);
            assert_eq!((address.to_string().as_str(), address.tls != TlsMode::Off), (shown, tls), "{text}");
        }
    }

    #[test]
    fn unsafe_or_unknown_url_options_are_refused() {
        for (text, message) in [
            ("mysql://ada@h/db", "postgresql://user@host"),
            ("postgresql://ada:secret@h/db", "PGPASSWORD"),
            ("postgresql://ada:secret/1@h/db", "PGPASSWORD"),
            ("postgresql://h/db", "user is missing"),
            ("postgresql://ada@h:x/db", "not a port"),
            ("postgresql://ada@h/db?sslmode=no-verify", "verify-full"),
            ("postgresql://ada@azure:secret?1@h/db", "PGPASSWORD"),
            ("postgresql://ada@h/db?password=1&secret%", "PGPASSWORD"),
            ("postgresql://ada@a,b,c/db?port=1,2", "one for each host"),
            ("postgresql://ada@h/db?target_session_attrs=leader", "read-write"),
            ("postgresql://ada@h/db?sslcert=a", "belong together"),
            ("postgresql://ada@h/db?sslcrl=x", "unknown option"),
            ("postgresql://a%zz@h/db", "%25"),
        ] {
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(error.contains(message), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
