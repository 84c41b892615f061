//! The sections `[gateway]` and `[console]` of a node's configuration: the JSON gateway (the API as JSON over HTTP) and
//! the web console, each on an optional listener.
#![allow(rustdoc::bare_urls, reason = "the comments of settings are also the help of their flags")]

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use quorate_core::model::IdEscaping;
use quorate_io::PublicAddress;
use serde::{Deserialize, Serialize};

use super::listener_rules::parse_listen;
use super::section::section;
use super::{ConfigError, ValueError, invalid};

/// The address of an optional listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum OptionalListen {
    /// The listener is off.
    Off,
    /// The listener uses this address.
    At(SocketAddr),
}

impl OptionalListen {
    const OFF: &str = "off";

    /// The address, if there is one.
    pub fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Off => None,
            Self::At(address) => Some(address),
        }
    }
}

impl FromStr for OptionalListen {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text == Self::OFF {
            return Ok(Self::Off);
        }
        parse_listen(text).map(Self::At).map_err(|form| ValueError(format!("{form}; or {}", Self::OFF)))
    }
}

impl fmt::Display for OptionalListen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str(Self::OFF),
            Self::At(address) => address.fmt(f),
        }
    }
}

impl TryFrom<String> for OptionalListen {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        text.parse()
    }
}

impl From<OptionalListen> for String {
    fn from(listen: OptionalListen) -> Self {
        listen.to_string()
    }
}

section! {
    /// The public API as JSON over HTTP, for clients that cannot speak gRPC.
    #[derive(Debug)]
    GatewaySection, GatewayOverrides, "gateway" {
        /// Address that the JSON gateway listens on (port 0: any free port), or off [default: off]
        #[arg(value_name = "HOST:PORT")]
        listen: OptionalListen = OptionalListen::Off, "gateway-listen", "QUORATE_GATEWAY_LISTEN";
        /// Address where clients reach the gateway, such as https://authz.example.com; published in the AuthZEN metadata
        /// [default: the address that it listens on]
        #[arg(value_name = "URL")]
        advertise: String = String::new(), "gateway-advertise", "QUORATE_GATEWAY_ADVERTISE";
        /// Origins of web pages that may call the gateway from a browser, such as https://app.example.com, separated by
        /// commas; * for all [default: none]
        #[arg(value_name = "ORIGIN", value_delimiter = ',')]
        allowed_origins: Vec<String> = Vec::new(), "gateway-allowed-origins", "QUORATE_GATEWAY_ALLOWED_ORIGINS";
        /// How AuthZEN escapes = in ids: full (always, as connectors and --escape do) or minimal; while unset, ids on which
        /// the two differ are refused [default: unset]
        #[arg(value_name = "VARIANT")]
        id_escaping: IdEscaping = IdEscaping::Unset, "gateway-id-escaping", "QUORATE_GATEWAY_ID_ESCAPING";
    }
}

impl GatewaySection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.address().map_err(|form| invalid("gateway.advertise", format!("is {:?}; {form}", self.advertise)))?;
        let refuse = |problem: ValueError| invalid("gateway.allowed_origins", format!("has {problem}"));
        self.allowed_origins.iter().try_for_each(|text| parse_origin(text).map(drop).map_err(refuse))
    }

    /// The address where clients reach the gateway, if it is configured.
    pub fn address(&self) -> Result<Option<PublicAddress>, ValueError> {
        if self.advertise.is_empty() { Ok(None) } else { self.advertise.parse().map(Some).map_err(ValueError) }
    }
}

/// The name for every origin.
pub const ANY_ORIGIN: &str = "*";

/// Parses the origin of a page as browsers write it (RFC 6454, section 6.2), or [`ANY_ORIGIN`].
pub fn parse_origin(text: &str) -> Result<String, ValueError> {
    let is_scheme = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"+-.".contains(&b);
    let is_host = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._:[]".contains(&b);
    let is_origin = text.split_once("://").is_some_and(|(scheme, host)| {
        let begins = scheme.starts_with(|c: char| c.is_ascii_lowercase()) && !host.is_empty();
        begins && scheme.bytes().all(is_scheme) && host.bytes().all(is_host)
    });
    if is_origin || text == ANY_ORIGIN {
        return Ok(text.to_owned());
    }
    Err(ValueError(format!(
        "{text:?}, which is not an origin; write it as browsers do, https://HOST or http://HOST:PORT, in lower case \
         and without a path, or {ANY_ORIGIN} for all"
    )))
}

// `[console]`: the web console.

section! {
    /// Read-only pages for a browser: the cluster, the schema, checks explained, changes as they happen.
    #[derive(Debug)]
    ConsoleSection, ConsoleOverrides, "console" {
        /// Address of the web console (port 0: any free port), or off; it accepts keys with the scope read [default: off]
        #[arg(value_name = "HOST:PORT")]
        listen: OptionalListen = OptionalListen::Off, "console-listen", "QUORATE_CONSOLE_LISTEN";
    }
}
