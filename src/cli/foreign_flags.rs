//! Names Quorate's equivalent of a command or flag of `spicedb`, `zed`, `openfga` or `fga`, as people copy them from Compose
//! files and scripts. By spelling alone, `--token` would lead to `--store`.

use clap::Command;

/// Their flags, and ours.
const FLAGS: [(&[&str], &str); 13] = [
    (&["grpc-preshared-key", "authn-preshared-keys", "authn-method", "token", "api-token"], "key"),
    (&["grpc-addr"], "client-listen"),
    (&["http-addr", "http-enabled"], "gateway-listen"),
    (&["http-cors-allowed-origins", "http-cors-enabled"], "gateway-allowed-origins"),
    (&["grpc-tls-cert-path", "grpc-tls-cert", "http-tls-cert-path", "http-tls-cert"], "client-tls-certificate"),
    (&["grpc-tls-key-path", "grpc-tls-key", "http-tls-key-path", "http-tls-key"], "client-tls-key"),
    (&["metrics-addr", "metrics-enabled"], "metrics-listen"),
    (&["playground-enabled", "playground-port"], "console-listen"),
    (&["datastore-engine", "datastore-conn-uri", "datastore-uri"], "data-dir"),
    (&["log-level"], "log"),
    (&["api-url"], "endpoint"),
    (&["store-id"], "store"),
    (&["certificate-path"], "ca"),
];

/// What to write instead of `word`, which `command` does not know.
pub(super) fn equivalent(command: &Command, word: &str) -> Option<String> {
    let has = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
    let tip = match word {
        "run" if command.find_subcommand("serve").is_some() => {
            "instead of `openfga run`, use `quorate serve-testing` for tests, or `quorate serve`"
        }
        "--insecure" if has("endpoint") => "for a node without TLS, use '--endpoint http://HOST:PORT'",
        "--datastore-bootstrap-files" => "use `quorate serve-testing --load-configs`, or `quorate schema write`",
        "--skip-release-check" => "omit this flag: Quorate never looks for releases",
        _ => {
            let flag = word.strip_prefix("--")?;
            match FLAGS.iter().find(|(theirs, _)| theirs.contains(&flag))?.1 {
                ours if has(ours) => return Some(format!("in Quorate, use '--{ours}'")),
                "key" if command.get_name() == "serve-testing" => {
                    "omit this flag: any key works here; `quorate serve` has '--key'"
                }
                ours => return Some(format!("omit this flag: only other commands have its equivalent, '--{ours}'")),
            }
        }
    };
    Some(tip.to_owned())
}
