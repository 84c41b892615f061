//! An encrypted backup in a real server of S3's protocol, on the loopback address. `QUORATE_RCLONE` names its program.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{ANN, LIMIT, Place, Shipper, TOM, set, shipped, write};
use crate::harness::{Cluster, Fault, KEY, eventually, run_command, say};

/// A pair of keys that protects nothing, from `age-keygen`.
const PUBLIC: &str = "age17ucvl075culpqy55qzcpt3zqtpkhlzjvw4uy0tf93p5cp3yfqdlq5t39xt";
const PRIVATE: &str = "AGE-SECRET-KEY-1WWWS9K7WA9VDSEQH59HD0MQ02QX7VWMSQ4VNXY0D2PXLA6ZQTMASCYK8NV";

fn mentions(path: &Path, words: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| mentions(&entry.path(), words)),
        Err(_) => fs::read(path).is_ok_and(|bytes| bytes.windows(words.len()).any(|part| part == words)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_is_away_holds_up_no_node_and_has_nothing_in_clear() {
    let Some(rclone) = std::env::var_os("QUORATE_RCLONE").filter(|path| !path.is_empty()) else {
        return say("skipped: a backup to a bucket, since QUORATE_RCLONE names no program; see tests/peers/rclone");
    };
    let mut cluster = Cluster::form(1).await;
    let (address, _) = cluster.spare_addresses();
    let mut place = Place { address: "s3://bucket/quorate".to_owned(), ..Place::folder() };
    // With credentials and an endpoint, the library asks nobody else.
    place.variables = vec![
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ];
    let (root, key) = (place.home.path().join("s3"), place.home.path().join("key").display().to_string());
    fs::create_dir_all(root.join("bucket")).unwrap();
    fs::write(&key, PRIVATE).unwrap();
    let mut server = Command::new(rclone);
    server.args(["serve", "s3", "--config", "", "--auth-key", "tester,secret", "--addr", &address]).arg(&root);
    let server = Shipper { child: server.stderr(Stdio::null()).spawn().unwrap(), log: root.clone() };
    eventually("the server listens", LIMIT, async || tokio::net::TcpStream::connect(&address).await).await;

    write(&cluster, 0, TOM).await;
    let shipper = place.ship(&cluster, &["--encrypt-to", PUBLIC]);
    shipper.says("wrote the base").await;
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
        assert!(refused.code == Some(1) && refused.err.contains("none in clear"), "{refused:?}");
    }
    let single =
        run_command(place.command(&[&create[..], &["--encrypt-to", PUBLIC, "--json"]].concat()), LIMIT).await.json();
    assert_eq!(place.backup("remove", &["--at", single["name"].as_str().unwrap()]).await.code, Some(0));
    assert!(place.backup("verify", &[]).await.out.contains("matches its hashes"));
    assert!(place.backup("verify", &["--restore"]).await.err.contains("--decrypt-with"));
    assert_eq!(place.restore(&mut cluster, &["--decrypt-with", &key]).await.0, set(&[TOM, ANN]));
}
