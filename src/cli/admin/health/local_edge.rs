//! Finds the listener of the edge on this machine, from the variables and the configuration file of `quorate edge run`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate_cli_common::failure::Failure;
use quorate_core::text_encoding;
use quorate_io::TlsFiles;
use quorate_runtime::config::variable;

const CONFIG: &str = "QUORATE_EDGE_CONFIG";
/// An edge that is not set up by flags alone has one of these.
const VARIABLES: [&str; 3] = [CONFIG, "QUORATE_EDGE_LISTEN", "QUORATE_EDGE_QUESTIONS"];
const DEFAULT_PORT: u16 = 50201;

/// Whether the environment is that of an edge.
pub(super) fn is_configured() -> bool {
    VARIABLES.into_iter().any(|name| variable(name).is_some())
}

/// The address that the edge listens on, and its files for TLS.
pub(super) fn listener() -> Result<(SocketAddr, Option<TlsFiles>), Failure> {
    let file = variable(CONFIG).map(|path| read(path.as_ref())).transpose()?.unwrap_or_default();
    let setting = |key: &str| {
        let of_variable = variable(&format!("QUORATE_EDGE_{}", key.to_ascii_uppercase()));
        of_variable.or_else(|| Some(file.get(key)?.as_str()?.into()))
    };
    if setting("origin").is_some_and(|origin| origin == "request-line") {
        return Err(Failure::usage(
            "an edge with the origin request-line answers only its gateway, and no health check",
        )
        .hint("turn the health check of this container off"));
    }
    let address = match setting("listen") {
        None => (Ipv4Addr::LOCALHOST, DEFAULT_PORT).into(),
        Some(text) => text.to_string_lossy().parse::<SocketAddr>().map_err(|_| {
            Failure::usage("the address of the edge is invalid: write it as HOST:PORT with the host as an IP address")
        })?,
    };
    let [certificate, key, ca] = ["tls_certificate", "tls_key", "tls_ca"].map(|key| setting(key).map(PathBuf::from));
    Ok((address, certificate.zip(key).map(|(certificate, key)| TlsFiles { certificate, key, ca })))
}

fn read(file: &Path) -> Result<toml::Table, Failure> {
    let unusable = |problem: String| Failure::usage(format!("cannot use {}: {problem}", file.display()));
    let text = text_encoding::from_file(file).map_err(|error| unusable(error.to_string()))?;
    // The parser's message quotes the file, which may have keys.
    text.parse().map_err(|_| unusable("it is not valid TOML".to_owned()))
}
