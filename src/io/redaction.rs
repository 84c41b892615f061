//! Hides secrets in messages that repeat a setting: a private key that was given instead of a path, or a password in a URL.

use std::sync::LazyLock;

use regex::Regex;

const KEY: &str = "[hidden: the text of a key instead of a path]";

/// For each kind of secret: a text without which it cannot occur, its pattern, and what replaces it.
static SECRETS: [(&str, LazyLock<Regex>, &str); 6] = [
    (
        "PRIVATE",
        LazyLock::new(|| {
            pattern(r"-*BEGIN[A-Z0-9\s]*PRIVATE\s+KEY-+(?:(?s:.*?)-END[A-Z0-9\s]*-+|(?:[A-Za-z0-9+/=\s]|\\[rn]){40,})")
        }),
        KEY,
    ),
    // PEM in Base64, as in a Secret of Kubernetes.
    (
        "LS0tLS1CRUdJT",
        LazyLock::new(|| pattern(r"LS0tLS1CRUdJT(?:[A-Za-z0-9+/=]|(?:\s+|\\n)[A-Za-z0-9+/=]{20})+")),
        KEY,
    ),
    ("AGE-SECRET-KEY-", LazyLock::new(|| pattern(r"AGE-SECRET-KEY-[A-Z0-9-]{40,}")), KEY),
    // People forget to escape the slashes of passwords, so `a:12/b@c` counts as a login, and not as a port and a path.
    ("://", LazyLock::new(|| pattern(r#"(://[^\s"/:\[]*):[^\s"]+@"#)), "$1:***@"),
    // Without a scheme: `me:secret@host:1`, but not the relationship `doc:a#viewer@user:1`.
    ("@", LazyLock::new(|| pattern(r#":[^#\s"/:][^#\s":]*(@(?:[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:]+\]):[0-9])"#)), ":***$1"),
    ("password=", LazyLock::new(|| pattern(r#"([?&][a-z_.]*password=)[^\s"&\\]+"#)), "$1***"),
];

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the tests compile each pattern")
}

/// `text` without private keys, and without the passwords of URLs. JSON and TOML stay valid.
pub fn without_secrets(text: &str) -> String {
    let possible = SECRETS.iter().filter(|(marker, ..)| text.contains(marker));
    possible.fold(text.to_owned(), |text, (_, secret, shown)| secret.replace_all(&text, *shown).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hidden_however_a_message_quotes_them() {
        let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
        let key = key.trim();
        let others = ["LS0tLS1CRUdJTiBQUklWQVRF".to_owned(), format!("AGE-SECRET-KEY-1{}", "Q".repeat(58))];
        let forms = [key.to_owned(), key.replace('\n', " "), key.replace('\n', "\\n"), key[..120].to_owned()];
        for text in forms.into_iter().chain(others) {
            assert_eq!(without_secrets(&format!("cannot read {text}: no file")), format!("cannot read {KEY}: no file"));
        }
    }

    #[test]
    fn passwords_of_urls_are_hidden_and_nothing_else() {
        for password in ["s3cret", "1234", "a/b", "a@b", "12a:b#c", "12/s3cret", "/a", "1,a/b"] {
            assert_eq!(without_secrets(&format!("at \"http://me:{password}@a:1/b\"")), "at \"http://me:***@a:1/b\"");
        }
        assert_eq!(without_secrets("postgres://a/b?password=x&user=me"), "postgres://a/b?password=***&user=me");
        for (password, host) in [("s3cret", "host"), ("12/a@b", "10.0.0.1"), ("1234", "[::1]")] {
            assert_eq!(without_secrets(&format!("'me:{password}@{host}:1'")), format!("'me:***@{host}:1'"));
        }
        for text in [
            "https://a/b@c",
            "http://[::1]:1/@",
            "jdbc:postgres://me@a:1/b",
            "http://a:1: doc:a#viewer@user:1",
            "user:ada@example.com: 1",
        ] {
            assert_eq!(without_secrets(text), text);
        }
    }
}
