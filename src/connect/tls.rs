//! Parses the parts that connectors' PostgreSQL and Kafka addresses have in common: TLS options and percent-decoding.
//! An address never contains a password, since other users can see a command line.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use rustls::CertificateError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TlsMode {
    /// No TLS: for the same machine, or where the address disables it explicitly.
    Off,
    /// The server must prove its identity.
    Verified {
        /// CAs to trust in place of the system's, in PEM.
        ca: Option<PathBuf>,
        /// Certificate and key to present.
        client: Option<(PathBuf, PathBuf)>,
        /// Whether the certificate must name the host. Only a `ca` of the user's can be enough without that.
        checks_name: bool,
    },
}

/// Why a text is not a valid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AddressError(pub(crate) String);

/// The options of an address that are about TLS.
#[derive(Default)]
pub(crate) struct TlsOptions {
    mode: Option<String>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl TlsOptions {
    /// Sets an option; returns false if `name` is not a TLS option.
    pub(crate) fn set(&mut self, name: &str, value: String) -> bool {
        match name {
            "sslmode" => self.mode = Some(value),
            "sslrootcert" => self.ca = Some(value.into()),
            "sslcert" => self.certificate = Some(value.into()),
            "sslkey" => self.key = Some(value.into()),
            _ => return false,
        }
        true
    }

    /// The resulting TLS settings. `is_local`: the connection stays on this machine. Unlike in libpq, no mode accepts an
    /// unknown certificate, or falls back to plain text: whoever poses as the server decides who has access.
    pub(crate) fn tls(self, is_local: bool) -> Result<TlsMode, AddressError> {
        let client = match (self.certificate, self.key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(AddressError("sslcert and sslkey belong together".to_owned())),
        };
        let is_wanted = self.ca.is_some() || client.is_some();
        let ca = self.ca.filter(|ca| ca.as_os_str() != "system");
        match self.mode.as_deref() {
            Some("disable") => Ok(TlsMode::Off),
            None | Some("prefer" | "allow") if !is_wanted && is_local => Ok(TlsMode::Off),
            None | Some("prefer" | "allow" | "verify-full") => Ok(TlsMode::Verified { ca, client, checks_name: true }),
            Some("require" | "verify-ca") => Ok(TlsMode::Verified { checks_name: ca.is_none(), ca, client }),
            Some(other) => {
                Err(AddressError(format!("unknown sslmode {other:?}; use verify-full, verify-ca, require or disable")))
            }
        }
    }
}

/// Refuses an address with a password, which may contain `/` or `?`, before another message could show a part of it. `rest`
/// follows the scheme.
pub(crate) fn refuse_password(rest: &str, variable: &str) -> Result<(), AddressError> {
    // The value of a known option may have an `@`.
    let options =
        ["?ssl", "&ssl", "?user=", "&user=", "application_name=", "host="].iter().filter_map(|name| rest.find(name));
    let login = rest[..options.min().unwrap_or(rest.len())].rsplit_once('@');
    if login.is_some_and(|(login, _)| login.contains(':')) || rest.contains("password=") {
        let remedy = format!("put it into {variable} or a file for --password-file");
        return Err(AddressError(format!("others can read a password in the address: {remedy}")));
    }
    Ok(())
}

/// Decodes `%20` and the like in `text`.
pub(crate) fn decode(text: &str) -> Result<String, AddressError> {
    // The library leaves a malformed escape as it is.
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(is_escape) => Ok(decoded.into_owned()),
        Ok(_) | Err(_) => Err(AddressError(
            "a % in the address is not followed by two hexadecimal digits; write %25 for it".to_owned(),
        )),
    }
}

/// What to change in the address if the server's certificate is refused with `error`.
pub(crate) fn certificate_remedy(error: &rustls::Error) -> Option<&'static str> {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            Some("if the CA signs only your own servers, sslmode=verify-ca&sslrootcert=FILE accepts any name")
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_))
        | rustls::Error::Other(_) => Some(
            "every sslmode verifies the certificate: name your provider's CA, or a self-signed certificate, with \
             sslrootcert=FILE",
        ),
        _ => None,
    }
}

/// How the user of a connector names CAs, for [`quorate_io::client_config`].
pub(crate) const CA_HINT: &str = "name a file in SSL_CERT_FILE, or with sslrootcert=FILE in the address of a database";
