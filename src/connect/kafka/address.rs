//! Parses the address of a connector's Kafka topics:
//! `kafka://user@broker1:9092,broker2:9092/prefix?sslrootcert=ca.pem`, with the prefix that Debezium gives its topics.
//! An address never contains a password, since other users can see a command line.

use std::fmt;
use std::sync::{Arc, OnceLock};

use quorate_io::{Authorities, Identity, Reloading, is_loopback};
use rustls::ClientConfig;

use crate::tls::{AddressError, TlsMode, TlsOptions, decode, refuse_password};

/// Brokers, and how to reach them.
#[derive(Clone)]
pub struct Address {
    /// Hosts with their ports, separated by commas.
    pub(super) brokers: String,
    /// The prefix of all topic names, without the dot after it; empty if topics are named like the tables.
    pub(super) prefix: String,
    pub(super) login: Option<Login>,
    pub(super) tls: TlsMode,
    /// The content of `sslrootcert`, from the first connection on.
    pub(super) authorities: Arc<OnceLock<Reloading<Authorities>>>,
    /// The same for `sslcert` and `sslkey`.
    pub(super) identity: Arc<OnceLock<Reloading<Identity>>>,
    /// The TLS settings, once a connection has needed the tunnel.
    pub(super) tunnel_config: Arc<OnceLock<Arc<ClientConfig>>>,
}

/// The user, and how to authenticate.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: String,
    pub(super) mechanism: Mechanism,
    /// The password, once it is known.
    pub(super) password: Reloading<String>,
}

/// The SASL mechanisms of Kafka for passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mechanism {
    /// Sends the password itself.
    Plain,
    Scram256,
    Scram512,
}

const FORM: &str = "write it as kafka://broker:9092/prefix, where the prefix is Debezium's topic.prefix";
const MECHANISMS: [(&str, Mechanism); 3] =
    [("PLAIN", Mechanism::Plain), ("SCRAM-SHA-256", Mechanism::Scram256), ("SCRAM-SHA-512", Mechanism::Scram512)];

impl Address {
    /// Whether `text` has the scheme of a Kafka address.
    pub fn is_meant(text: &str) -> bool {
        text.starts_with("kafka://")
    }

    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let error = |message: &str| AddressError(message.to_owned());
        let rest = text.strip_prefix("kafka://").ok_or_else(|| error(FORM))?;
        refuse_password(rest, "KAFKA_PASSWORD")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let mut brokers = Vec::new();
        let mut all_here = true;
        for broker in hosts.split(',') {
            let (host, port) = match broker.rsplit_once(':') {
                Some((host, port)) if !port.ends_with(']') => (host, port),
                _ => (broker, "9092"),
            };
            if host.is_empty() || port.parse::<u16>().is_err() {
                return Err(AddressError(format!("{broker:?} is not a broker; {FORM}")));
            }
            all_here &= is_loopback(host);
            brokers.push(format!("{host}:{port}"));
        }
        let mut options = TlsOptions::default();
        let mut mechanism = None;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Unlike for PostgreSQL, `require` has always verified a broker's name, and released set-ups rely on that.
            let value = if (name, value) == ("sslmode", "require") { "verify-full".to_owned() } else { decode(value)? };
            if name == "mechanism" {
                let found = MECHANISMS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&value));
                let known = MECHANISMS.map(|(known, _)| known).join(", ");
                let found = found.ok_or_else(|| AddressError(format!("{value:?} is not a mechanism; use {known}")))?;
                mechanism = Some(found.1);
            } else if !options.set(name, value) {
                let known = "mechanism, sslmode, sslrootcert, sslcert and sslkey";
                return Err(AddressError(format!("unknown option {name:?} in the address; use {known}")));
            }
        }
        let tls = options.tls(all_here)?;
        let user = decode(user)?;
        if user.is_empty() && mechanism.is_some() {
            return Err(error("a mechanism needs a user: kafka://user@broker:9092/prefix"));
        }
        let mechanism = mechanism.unwrap_or(Mechanism::Scram512);
        if !user.is_empty() && mechanism == Mechanism::Plain && tls == TlsMode::Off && !all_here {
            return Err(error("PLAIN sends the password, so that others could read it: use TLS, or SCRAM-SHA-512"));
        }
        let login = Some(Login { user, mechanism, password: Reloading::fixed(String::new()) })
            .filter(|login| !login.user.is_empty());
        let (authorities, identity, tunnel_config) = Default::default();
        Ok(Self {
            brokers: brokers.join(","),
            prefix: decode(prefix)?,
            login,
            tls,
            authorities,
            identity,
            tunnel_config,
        })
    }

    /// Whether a password is needed.
    pub fn has_user(&self) -> bool {
        self.login.is_some()
    }

    /// The same address with a password.
    pub fn with_password(mut self, password: Reloading<String>) -> Self {
        if let Some(login) = &mut self.login {
            login.password = password;
        }
        self
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.brokers, self.prefix)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.login.as_ref().map(|login| (&login.user, login.mechanism));
        write!(f, "{self} {user:?} {:?}", self.tls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_into_brokers_topic_prefix_login_and_tls() {
        for (text, shown, mechanism, tls) in [
            ("kafka://localhost/crm", "localhost:9092/crm", None, false),
            ("kafka://a.internal:9093,b.internal/crm", "a.internal:9093,b.internal:9092/crm", None, true),
            ("kafka://ada@[::1]:1/", "[::1]:1/", Some(Mechanism::Scram512), false),
            ("kafka://ada@a/x?mechanism=plain", "a:9092/x", Some(Mechanism::Plain), true),
            ("kafka://ada@a/x?sslmode=disable&mechanism=SCRAM-SHA-256", "a:9092/x", Some(Mechanism::Scram256), false),
            ("kafka://127.0.0.1/x?sslrootcert=ca.pem", "127.0.0.1:9092/x", None, true),
        ] {
            let address = Address::parse(text).expect(text);
            let found = address.login.as_ref().map(|login| login.mechanism);
            assert_eq!((&*address.to_string(), found, address.tls != TlsMode::Off), (shown, mechanism, tls), "{text}");
            assert!(!format!("{:?}", address.with_password(Reloading::fixed("secret".to_owned()))).contains("secret"));
        }
    }

    #[test]
    fn only_verify_ca_accepts_any_host_name() {
        for (mode, expected) in [("require", true), ("verify-full", true), ("verify-ca", false)] {
            let address =
                Address::parse(&format!("kafka://broker:9093/crm?sslrootcert=ca.pem&sslmode={mode}")).unwrap();
            assert!(matches!(address.tls, TlsMode::Verified { checks_name, .. } if checks_name == expected), "{mode}");
        }
    }

    #[test]
    fn unsafe_or_unknown_url_options_are_refused() {
        for (text, message) in [
            ("kafka:///crm", "is not a broker"),
            ("kafka://a:x/crm", "is not a broker"),
            ("kafka://ada:secret@a/crm", "KAFKA_PASSWORD"),
            ("kafka://ada:secret/1@a/crm", "KAFKA_PASSWORD"),
            ("kafka://ada@a/crm?mechanism=GSSAPI", "SCRAM-SHA-512"),
            ("kafka://a/crm?mechanism=PLAIN", "needs a user"),
            ("kafka://ada@a/crm?mechanism=PLAIN&sslmode=disable", "others could read it"),
            ("kafka://a/crm?group=x", "unknown option"),
        ] {
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(error.contains(message) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
