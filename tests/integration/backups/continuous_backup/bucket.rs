//! Tests continuous backups to a bucket of a real S3-compatible server on the loopback address. `QUORATE_RCLONE` names
//! the server's program.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{ANN, LIMIT, Place, Shipper, TOM, set, shipped, write};
use crate::harness::{Authority, Cluster, Fault, KEY, eventually, run_at, run_command, skip};

/// A pair of keys that protects nothing, from `age-keygen`.
pub(super) const PUBLIC: &str = "age17ucvl075culpqy55qzcpt3zqtpkhlzjvw4uy0tf93p5cp3yfqdlq5t39xt";
pub(super) const PRIVATE: &str = "AGE-SECRET-KEY-1WWWS9K7WA9VDSEQH59HD0MQ02QX7VWMSQ4VNXY0D2PXLA6ZQTMASCYK8NV";

fn mentions(path: &Path, words: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| mentions(&entry.path(), words)),
        Err(_) => fs::read(path).is_ok_and(|bytes| bytes.windows(words.len()).any(|part| part == words)),
    }
}

/// Starts a server with an empty bucket, and returns the backup location there. `None` without the program.
async fn serve(cluster: &mut Cluster, more: &[&str]) -> Option<(Place, Shipper, String)> {
    let Some(rclone) = std::env::var_os("QUORATE_RCLONE").filter(|path| !path.is_empty()) else {
        skip("rclone", "a backup to a bucket needs a program in QUORATE_RCLONE; see tests/third-party/rclone");
        return None;
    };
    let (address, _) = cluster.spare_addresses();
    let mut place = Place { address: "s3://bucket/quorate".to_owned(), ..Place::directory() };
    // With credentials and an endpoint, the library asks nobody else.
    place.variables = vec![
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ];
    let root = place.home.path().join("s3");
    fs::create_dir_all(root.join("bucket")).unwrap();
    let mut server = Command::new(rclone);
    server
        .args(["serve", "s3", "--config", "", "--auth-key", "tester,secret", "--addr", &address])
        .args(more)
        .arg(&root);
    let server = Shipper { child: server.stderr(Stdio::null()).spawn().unwrap(), log: root };
    eventually("the server listens", LIMIT, async || TcpStream::connect(&address).await).await;
    Some((place, server, address))
}

/// What a server does wrong, to requests that contain these words.
#[derive(Default)]
struct Quirks {
    refuses: Option<&'static str>,
    ignores_once: Option<&'static str>,
}

/// Puts a proxy with quirks between `place` and its `server`.
async fn with_quirks(place: &mut Place, server: String) -> Arc<Mutex<Quirks>> {
    let (listener, quirks) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::<Mutex<Quirks>>::default());
    place.variables[0].1 = format!("http://{}", listener.local_addr().unwrap());
    let relay = async |mut client: TcpStream, server: String, quirks: Arc<Mutex<Quirks>>| {
        let mut server = TcpStream::connect(server).await?;
        let (mut request, mut answer) = (vec![0; 1 << 16], vec![0; 1 << 16]);
        loop {
            tokio::select! {
                read = server.read(&mut answer) => match read? {
                    0 => return std::io::Result::Ok(()),
                    read => client.write_all(&answer[..read]).await?,
                },
                read = client.read(&mut request) => {
                    let request = &request[..read?];
                    let has = |words: &str| String::from_utf8_lossy(request).contains(words);
                    if request.is_empty() || quirks.lock().refuses.is_some_and(has) {
                        client.write_all(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await?;
                        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
                    }
                    if quirks.lock().ignores_once.take_if(|words| has(words)).is_some() {
                        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
                    }
                    server.write_all(request).await?;
                }
            }
        }
    };
    let shared = Arc::clone(&quirks);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, server.clone(), Arc::clone(&shared)));
        }
    });
    quirks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_refuses_checksums_or_manifests_or_loses_an_upload_loses_no_write() {
    let mut cluster = Cluster::form(1).await;
    let Some((mut place, _server, address)) = serve(&mut cluster, &[]).await else { return };
    let quirks = with_quirks(&mut place, address).await;
    quirks.lock().refuses = Some("x-amz-checksum-");
    assert_eq!(run_command(place.shipper(&cluster, &[]), LIMIT).await.code, Some(1));
    place.variables.push(("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required".to_owned()));
    let shipper = place.ship(&cluster, &["--full-every", "1s"]);
    shipper.writes_bases(2).await;
    shipper.stop().await;

    quirks.lock().refuses = Some("/manifest");
    let refused = place.restore_to(&place.home.path().join("none"), &[]).await;
    assert!(refused.code == Some(1) && refused.err.contains("cannot read"), "{refused:?}");
    let shipper = place.ship(&cluster, &[]);
    shipper.says("cannot read the backups").await;
    *quirks.lock() = Quirks { refuses: None, ignores_once: Some("/log/") };
    // The client library by itself would wait longer than this test does.
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    assert!(quirks.lock().ignores_once.is_none() && !shipper.said().contains("wrote the full"), "{}", shipper.said());
    drop(shipper);
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&[TOM]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_server_with_the_same_bucket_and_a_private_ca_is_a_second_location() {
    let mut cluster = Cluster::form(1).await;
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let [ca, certificate, key] =
        ["ca.pem", "s3.pem", "s3.key"].map(|name| home.path().join(name).display().to_string());
    authority.issue(home.path(), "s3");
    fs::write(&ca, authority.pem()).unwrap();
    let Some((first, _server, _)) = serve(&mut cluster, &[]).await else { return };
    let (mut second, _other, address) = serve(&mut cluster, &["--cert", &certificate, "--key", &key]).await.unwrap();
    second.variables[0].1 = format!("https://{address}");
    second.variables.push(("AWS_CA_BUNDLE", ca));
    let shippers = [first.ship(&cluster, &[]), second.ship(&cluster, &[])];
    for shipper in &shippers {
        shipper.says("wrote the full backup").await;
    }
    assert_eq!(cluster.status(0).await.backups.len(), 2);
    drop(shippers);
    let name = format!("{}@{address}", second.address);
    assert_eq!(run_at(&cluster, 0, &["backup", "forget", &name]).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_is_away_holds_up_no_node_and_has_nothing_in_clear() {
    let mut cluster = Cluster::form(1).await;
    let Some((place, server, _)) = serve(&mut cluster, &[]).await else { return };
    let (root, key) = (place.home.path().join("s3"), place.home.path().join("key").display().to_string());
    fs::write(&key, PRIVATE).unwrap();

    write(&cluster, 0, TOM).await;
    let shipper = place.ship(&cluster, &["--encrypt-to", PUBLIC]);
    shipper.says("wrote the full backup").await;
    Fault::Pause.inflict(server.child.id());
    let meanwhile = write(&cluster, 0, ANN).await;
    Fault::Resume.inflict(server.child.id());
    shipped(&cluster, 0, &meanwhile).await;
    shipper.stop().await;
    assert!(mentions(&root, b"quorate backup 2") && !mentions(&root, b"document"));

    let create =
        ["backup", "create", "--to", &place.address, "--key", KEY, "--endpoint", &cluster.nodes[0].client_address];
    for refused in [place.command(&create), place.shipper(&cluster, &[])] {
        let refused = run_command(refused, LIMIT).await;
        assert!(refused.code == Some(1) && refused.err.contains("takes no unencrypted ones"), "{refused:?}");
    }
    let single =
        run_command(place.command(&[&create[..], &["--encrypt-to", PUBLIC, "--json"]].concat()), LIMIT).await.json();
    assert_eq!(place.backup("remove", &["--at", single["name"].as_str().unwrap()]).await.code, Some(0));
    assert!(place.backup("verify", &[]).await.out.contains("matches its hashes"));
    assert!(place.backup("verify", &["--restore"]).await.err.contains("--decrypt-with"));
    assert_eq!(place.restore(&mut cluster, &["--decrypt-with", &key]).await.0, set(&[TOM, ANN]));
}
