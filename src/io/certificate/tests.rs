//! Tests the rotation of certificates: which replacements are adopted, what new connections use, and which open ones end.

use std::convert::Infallible;
use std::fs;
use std::time::UNIX_EPOCH;

use http_body_util::Empty;
use hyper::body::Bytes;
use quorate_core::mutant::Mutant;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::peer_verification::PeerCertificate;
use crate::{HttpClient, HttpListener, client_config};

const DAY: Duration = Duration::from_secs(24 * 3600);

type Ca = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA")
}

/// A certificate for `name`, valid between these days from now.
fn leaf(name: &str, from: i32, until: i32) -> CertificateParams {
    let day = |number: i32| UNIX_EPOCH + handshake_time() + DAY * (1000 + number).unsigned_abs() - DAY * 1000;
    let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
    (params.not_before, params.not_after) = (day(from).into(), day(until).into());
    params
}

fn good() -> CertificateParams {
    leaf("127.0.0.1", -1, 90)
}

fn only(usage: rcgen::ExtendedKeyUsagePurpose) -> CertificateParams {
    let mut params = good();
    params.extended_key_usages = vec![usage];
    params
}

fn peer() -> Role {
    Role::Peer(Some("127.0.0.1".to_owned()))
}

/// The files of one process.
struct Files(tempfile::TempDir);

impl Files {
    fn new(params: CertificateParams, ca: &Ca) -> Self {
        let files = Self(tempfile::tempdir().expect("a directory"));
        files.issue(params, ca);
        files.write("ca", &ca.pem());
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path("new"), text)
            .and_then(|()| fs::rename(self.path("new"), self.path(name)))
            .expect("writable");
    }

    fn issue(&self, params: CertificateParams, ca: &Ca) -> CertificateDer<'static> {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, ca).expect("signed");
        self.write("certificate", &certificate.pem());
        self.write("key", &key.serialize_pem());
        certificate.der().clone()
    }

    fn load(&self, role: Role) -> Certificate {
        let files =
            TlsFiles { certificate: self.path("certificate"), key: self.path("key"), ca: Some(self.path("ca")) };
        Certificate::load_as(role, files, &["http/1.1"]).expect("good files")
    }
}

#[test]
fn a_replacement_is_refused_only_for_a_new_problem_that_matters_in_its_role() {
    let ca = authority();
    let (server, named) = (|| Role::Server(Some("127.0.0.1".to_owned())), |name| leaf(name, -1, 90));
    let expired = || leaf("127.0.0.1", -9, -1);
    for (role, old, new, refusal) in [
        (peer(), good(), good(), None),
        (peer(), good(), leaf("127.0.0.1", -90, 1), None),
        (peer(), good(), only(ServerAuth), Some("lacks clientAuth")),
        (peer(), good(), only(ClientAuth), Some("lacks serverAuth")),
        (peer(), good(), named("other"), Some("lacks the advertised name 127.0.0.1")),
        (peer(), good(), expired(), Some("has expired")),
        (peer(), good(), leaf("127.0.0.1", 1, 90), Some("not valid yet")),
        (peer(), expired(), good(), None),
        (peer(), expired(), only(ServerAuth), Some("lacks clientAuth")),
        (peer(), only(ServerAuth), only(ServerAuth), None),
        (server(), good(), only(ServerAuth), None),
        (server(), good(), only(ClientAuth), Some("lacks serverAuth")),
        (server(), good(), expired(), Some("has expired")),
        (server(), good(), named("other"), Some("lacks the advertised name")),
        (server(), named("one"), named("other"), None),
        (Role::Server(None), named("one"), named("other"), None),
        (server(), expired(), named("other"), None),
        (server(), named("other"), good(), None),
        (server(), named("10.0.0.1"), named("10.0.0.1"), None),
        (server(), named("a.example.com"), named("*.example.com"), None),
        (server(), named("*.example.com"), named("a.example.com"), None),
    ] {
        let files = Files::new(old, &ca);
        let loaded = files.load(role.clone());
        let (before, after) = (loaded.own(), files.issue(new, &ca));
        match (loaded.reload(), refusal) {
            (Ok(true), None) => assert_eq!(loaded.own(), after),
            (Err(error), Some(words)) if error.to_string().contains(words) => {
                assert!(loaded.own() == before && crate::refused_files().contains(&error.to_string()));
            }
            other => panic!("{role:?}: {other:?}"),
        }
    }
}

#[test]
fn a_refused_file_is_adopted_when_the_other_file_or_its_time_arrives() {
    let (old, new) = (authority(), authority());
    let files = Files::new(good(), &old);
    let loaded = files.load(peer());
    files.write("ca", &new.pem());
    assert!(matches!(loaded.reload().expect_err("too early").fault, TlsFault::LacksOwnAuthority));
    files.issue(good(), &new);
    assert!(loaded.reload().expect("both are there"));
    files.issue(leaf("127.0.0.1", 1, 90), &old);
    let later = handshake_time() + DAY * 2;
    loaded.reload_at(later, None).expect_err("its CA is missing");
    files.write("ca", &old.pem());
    loaded.reload().expect_err("it is not valid yet");
    assert!(loaded.reload_at(later, None).expect("its time has come"));
}

#[test]
fn a_bad_certificate_delays_no_withdrawal_and_a_bad_bundle_no_renewal() {
    let (kept, withdrawn) = (authority(), authority());
    for is_unreadable in [false, true] {
        let files = Files::new(good(), &kept);
        files.write("ca", &(kept.pem() + &withdrawn.pem()));
        let loaded = files.load(peer());
        files.issue(only(ServerAuth), &kept);
        if is_unreadable {
            files.write("key", "");
        }
        files.write("ca", &kept.pem());
        loaded.reload().expect_err("the certificate is bad");
        assert_eq!(loaded.current().authorities, Some(vec![kept.der().clone()]));
        let renewed = files.issue(good(), &kept);
        files.write("ca", &if is_unreadable { String::new() } else { withdrawn.pem() });
        loaded.reload().expect_err("the bundle is bad");
        assert_eq!(loaded.own(), renewed);
    }
}

#[test]
fn clients_get_no_certificate_that_the_nodes_refuse() {
    let (old, new) = (authority(), authority());
    let files = Files::new(good(), &old);
    let (for_nodes, for_clients) = (files.load(peer()), files.load(Role::Server(None)));
    let (before, after) = (for_clients.own(), files.issue(good(), &new));
    for (bundle, expected) in [(old.pem(), before), (new.pem(), after.clone())] {
        files.write("ca", &bundle);
        assert_eq!(for_nodes.reload().is_ok(), expected == after);
        for_clients.reload_after(&for_nodes).expect("only the nodes' listener reports a refusal");
        assert_eq!(for_clients.own(), expected);
    }
}

#[test]
fn a_chain_with_an_expired_or_damaged_issuer_is_refused() {
    let root = authority();
    for (until, lost_line, is_adopted) in [(90, None, true), (-1, None, false), (90, Some(3), false)] {
        let files = Files::new(good(), &root);
        let loaded = files.load(Role::Server(None));
        let mut params = leaf("intermediate", -9, until);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "intermediate");
        let issuer = CertifiedIssuer::signed_by(params, KeyPair::generate().expect("a key"), &root).expect("a CA");
        files.issue(good(), &issuer);
        let mut chain = fs::read_to_string(files.path("certificate")).expect("readable");
        chain.extend(
            issuer
                .pem()
                .split_inclusive('\n')
                .enumerate()
                .filter(|(at, _)| Some(*at) != lost_line)
                .map(|(_, line)| line),
        );
        files.write("certificate", &chain);
        assert_eq!(loaded.reload().is_ok(), is_adopted, "{until} {lost_line:?}");
    }
}

#[test]
fn a_bundle_loses_no_certificate_silently() {
    let ca = authority();
    let (first, second) = (ca.pem(), authority().pem());
    let prefixed = |prefix: &str| second.lines().map(|line| [prefix, line, "\n"].concat()).collect::<String>();
    for (bundle, trusted) in [
        (format!("{}{second}", first.trim()), Some(2)),
        (format!("{first}\u{feff}{second}"), Some(2)),
        (format!("{first}Bag Attributes\n{}", second.replace('\n', "\r\n")), Some(2)),
        (format!("{first}{}", prefixed("# ")), Some(1)),
        (format!("{first}{}", prefixed("  ")), None),
        (format!("{} {second}", first.trim()), None),
        (format!("{first}{}", second.replace('\n', " ")), None),
        (format!("{first}{}", second.replace("CERTIFICATE", "TRUSTED CERTIFICATE")), None),
        (format!("{first}{}", &second[40..]), None),
        (format!("{first}{}", &second[..200]), None),
        (format!("{first}{}", second.replacen("\nMII", "\nAAA", 1)), None),
    ] {
        let files = Files::new(good(), &ca);
        let loaded = files.load(peer());
        files.write("ca", &bundle);
        let count = loaded.reload().ok().and_then(|_| loaded.current().authorities.as_ref().map(Vec::len));
        assert_eq!(count, trusted, "{bundle}");
    }
}

#[test]
fn an_open_connection_ends_with_its_certificate_unless_the_listeners_own_expires_too() {
    let ca = authority();
    let now = handshake_time();
    let chain = vec![Files::new(good(), &ca).issue(good(), &ca)];
    let connection = PeerCertificate { chain, verified_at: now };
    for (role, own_days, time, stays) in [
        (peer(), 200, now + DAY * 89, true),
        (peer(), 200, now - DAY * 9, true),
        (peer(), 200, now + DAY * 91, false),
        (peer(), 90, now + DAY * 91, true),
        (peer(), 95, now + DAY * 91, true),
        (peer(), 200, now + DAY * 999, true),
        (Role::Server(None), 90, now + DAY * 91, true),
        (Role::Server(None), 95, now + DAY * 91, false),
    ] {
        let files = Files::new(leaf("127.0.0.1", -1, own_days), &ca);
        assert_eq!(connection.check(&files.load(role.clone()), time).is_ok(), stays, "{role:?} {own_days} {time:?}");
        files.write("ca", &authority().pem());
        let is_closed = || connection.check(&files.load(role.clone()), time) == Err("its CA was withdrawn");
        assert!(is_closed() && !Mutant::KeepsWithdrawnConnection.during(is_closed));
    }
}

#[tokio::test]
async fn each_connection_of_a_client_uses_the_last_good_files() {
    let (old, new) = (authority(), authority());
    let (server, client) = (Files::new(good(), &old), Files::new(good(), &old));
    let certificate = Arc::new(server.load(Role::Server(None)));
    let port =
        HttpListener::open(([127, 0, 0, 1], 0).into(), Some(Arc::clone(&certificate)), false).await.expect("a port");
    let url = format!("https://{}", port.address().expect("bound"));
    let answer = |_| std::future::ready(Ok::<_, Infallible>(http::Response::new(Empty::<Bytes>::new())));
    tokio::spawn(port.serve(tower::service_fn(answer), CancellationToken::new()));
    let (ca, own, key) = (client.path("ca"), client.path("certificate"), client.path("key"));
    let config = client_config(Some(&ca), Some((&own, &key)), "").expect("good files");
    let connects = async || {
        let http = HttpClient::direct(url.parse().expect("valid"), Some(config.clone()), Duration::from_secs(60));
        http.send(http::Request::default()).await.is_ok()
    };
    assert!(connects().await);
    client.write("ca", "half a file");
    client.issue(only(ServerAuth), &old);
    assert!(connects().await, "the good files stay");
    client.write("ca", &new.pem());
    assert!(!connects().await, "the server's CA is withdrawn");
    server.issue(good(), &new);
    server.write("ca", &new.pem());
    certificate.reload().expect("good files");
    assert!(!connects().await, "the client's CA is withdrawn");
    client.issue(good(), &new);
    assert!(connects().await);
}

#[test]
fn anything_may_surround_a_block_and_a_block_in_utf16_is_named() {
    let ca = authority();
    let files = Files::new(good(), &ca);
    let loaded = files.load(peer());
    for name in ["certificate", "key", "ca"] {
        let text = std::fs::read_to_string(files.path(name)).expect("PEM");
        let reload = |bytes: &[u8]| {
            std::fs::write(files.path(name), bytes).expect("writable");
            loaded.reload().map(drop).map_err(|error| error.to_string())
        };
        let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let error = reload(&wide).expect_err(name);
        assert!(error.contains(name) && error.contains("as UTF-8"), "{error}");
        assert_eq!(reload(format!("\u{feff}{}", text.replace('\n', "\r")).as_bytes()), Ok(()), "{name}");
        assert_eq!(reload(&[b"M\xfcller\0\r\n".as_slice(), text.as_bytes(), b"\xff"].concat()), Ok(()), "{name}");
    }
}
