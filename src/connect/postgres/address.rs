//! Parses the address of a PostgreSQL server: `postgresql://user@host:5432/database?sslrootcert=ca.pem`, as libpq reads
//! it. An address never contains a password, since other users can see a command line.

use std::fmt;
use std::path::PathBuf;

use quorate_io::is_loopback;

use crate::tls::{AddressError, TlsMode, TlsOptions, decode};

/// A database, and how to reach it.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    pub(super) host: Host,
    pub(super) port: u16,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) tls: TlsMode,
    pub(super) password: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Host {
    /// A name or an IP address.
    Name(String),
    /// The directory of a Unix socket.
    Directory(PathBuf),
}

const FORM: &str = "write it as postgresql://user@host:5432/database";
/// Options that libpq knows, and that make no difference here.
const IGNORED: [&str; 3] = ["application_name", "connect_timeout", "target_session_attrs"];

impl Address {
    /// Whether `text` has the scheme of a PostgreSQL address.
    pub fn is_meant(text: &str) -> bool {
        scheme(text).is_some()
    }

    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let error = |message: &str| AddressError(message.to_owned());
        let rest = scheme(text).ok_or_else(|| error(FORM))?;
        // A password may contain `/` or `?`, and no other message may show a part of it.
        let has_password = rest.split_once('@').is_some_and(|(user, _)| user.contains(':'));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, host_port) = authority.rsplit_once('@').unwrap_or(("", authority));
        if has_password || user.contains(':') {
            return Err(error(
                "others can read a password in the address: put it into PGPASSWORD or a file for --password-file",
            ));
        }
        let (host, port) = match host_port.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().map_err(|_| AddressError(format!("{port:?} is not a port; {FORM}")))?)
            }
            _ => (host_port, 5432),
        };
        let user = decode(user)?;
        let database = decode(database)?;
        let mut host = decode(host.trim_start_matches('[').trim_end_matches(']'))?;
        let mut options = TlsOptions::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(value)?;
            if name == "host" {
                host = value;
            } else if !IGNORED.contains(&name) && !options.set(name, value) {
                let known = "host, sslmode, sslrootcert, sslcert and sslkey";
                return Err(AddressError(format!("unknown option {name:?} in the address; use {known}")));
            }
        }
        if user.is_empty() {
            return Err(AddressError(format!("the user is missing; {FORM}")));
        }
        let host = match host.as_str() {
            "" => Host::Name("localhost".to_owned()),
            path if path.starts_with('/') => Host::Directory(path.into()),
            _ => Host::Name(host),
        };
        let stays_here = match &host {
            Host::Directory(_) => true,
            Host::Name(name) => is_loopback(name),
        };
        let tls = options.tls(stays_here)?;
        let database = if database.is_empty() { user.clone() } else { database };
        Ok(Self { host, port, user, database, tls, password: None })
    }

    /// The same address with a password.
    pub fn with_password(self, password: Option<String>) -> Self {
        Self { password, ..self }
    }
}

fn scheme(text: &str) -> Option<&str> {
    text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Name(name) => write!(f, "{name}:{}", self.port)?,
            Host::Directory(directory) => write!(f, "{}", directory.display())?,
        }
        write!(f, "/{}", self.database)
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
            ("postgresql://ada@h/db?sslmode=require", "verify-full"),
            ("postgresql://ada@h/db?sslcert=a", "belong together"),
            ("postgresql://ada@h/db?options=x", "unknown option"),
            ("postgresql://a%zz@h/db", "%25"),
        ] {
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(error.contains(message), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
