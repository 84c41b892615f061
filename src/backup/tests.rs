//! Tests writing, listing and reading backups in the archive layout, in local directories, and the encoding of
//! manifests.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use age::secrecy::ExposeSecret as _;
use quorate_core::model::{Lineage, NodeId};
use tempfile::TempDir;

use super::*;
use crate::archive::MARKER;
use crate::writer::PART_BYTES;

struct Fixture {
    home: TempDir,
    archive: Archive,
}

impl Fixture {
    async fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir_all(home.path().join("backups/lost+found")).unwrap();
        let archive = Archive::open_or_create(&Address::Directory(home.path().join("backups"))).await.unwrap();
        Self { home, archive }
    }

    fn path(&self, object: &str) -> PathBuf {
        self.home.path().join("backups").join(object)
    }

    async fn listing(&self) -> Listing {
        self.archive.listing().await.unwrap()
    }

    fn key(&self) -> (String, PrivateKeys) {
        let key = age::pq::Identity::generate();
        let path = self.home.path().join("key");
        fs::write(&path, format!("# a comment\n{}\n", key.to_string().expose_secret())).unwrap();
        (key.to_public().to_string(), PrivateKeys::read(&path).unwrap())
    }

    async fn begin(&self, keys: &[String], files: &[(&str, &[u8])]) -> BackupWriter {
        let keys = PublicKeys::parse(keys).unwrap();
        self.archive.admit(&self.listing().await, &keys).await.unwrap();
        let mut writer = self.archive.begin(state(), None, &keys, rand::random()).unwrap();
        for (name, bytes) in files {
            writer.begin_file(name, bytes.len() as u64).unwrap();
            for piece in bytes.chunks(300_000) {
                writer.write(piece).await.unwrap();
            }
            writer.end_file().await.unwrap();
        }
        writer
    }

    async fn write(&self, keys: &[String], files: &[(&str, &[u8])]) -> Manifest {
        self.begin(keys, files).await.finish().await.unwrap()
    }

    async fn read(&self, manifest: &Manifest, at: usize, keys: &PrivateKeys) -> Result<Vec<u8>, BackupError> {
        let into = tempfile::tempdir().unwrap();
        self.archive.download(manifest, &manifest.files[at], keys, into.path()).await?;
        assert_eq!(fs::read_dir(into.path()).unwrap().count(), 1, "nothing else is left");
        Ok(fs::read(into.path().join(&manifest.files[at].name)).unwrap())
    }
}

pub(crate) fn state() -> StateInfo {
    StateInfo {
        lineage: Lineage(0xab),
        index: 7,
        term: 3,
        state_hash: Digest([9; 32]),
        node_id: NodeId(2),
        oldest_index: 1,
        version: "0.1.0".to_owned(),
        created_ms: 1_700_000_000_000,
        stale: false,
        sequence: 0,
    }
}

#[tokio::test]
async fn files_of_every_size_come_back() {
    let fixture = Fixture::new().await;
    let (public, private) = fixture.key();
    let mut bytes = vec![0; 2 * PART_BYTES + 1];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    let sizes = [("a", 0), ("b", 1), ("c", 64 << 10), ("d", PART_BYTES), ("e", bytes.len())];
    let files = sizes.map(|(name, size)| (name, &bytes[..size]));
    for keys in [Vec::new(), vec![public]] {
        let manifest = fixture.write(&keys, &files).await;
        for (at, (name, expected)) in files.iter().enumerate() {
            fixture.archive.check(&manifest, &manifest.files[at]).await.unwrap();
            assert!(fixture.read(&manifest, at, &private).await.unwrap() == *expected, "{name} for {keys:?}");
        }
        assert!(fixture.listing().await.manifests().any(|listed| *listed == manifest));
    }
}

#[tokio::test]
async fn only_the_owners_of_its_keys_read_a_backup() {
    let fixture = Fixture::new().await;
    let clear = fixture.write(&[], &[("a", b"user:tom")]).await;
    assert_eq!(
        fs::metadata(fixture.path(&format!("{}/files", clear.name))).unwrap().permissions().mode() & 0o777,
        0o700
    );
    let [one, two, other] = [(); 3].map(|()| fixture.key());
    let manifest = fixture.write(&[one.0.clone(), two.0], &[("a", b"user:tom")]).await;
    assert!(!String::from_utf8_lossy(&fs::read(fixture.path(&manifest.object("a"))).unwrap()).contains("user:tom"));
    for keys in [one.1, two.1] {
        assert_eq!(fixture.read(&manifest, 0, &keys).await.unwrap(), b"user:tom");
    }
    for keys in [other.1, PrivateKeys::default()] {
        let refused = fixture.read(&manifest, 0, &keys).await.unwrap_err().message;
        assert!(refused.contains(&one.0) && !refused.contains("damaged"), "{refused}");
    }
    // A lifecycle rule removes the oldest objects.
    [MARKER, "encrypted"].into_iter().try_for_each(|name| fs::remove_file(fixture.path(name))).unwrap();
    let Location::Archive(archive) = Location::open(&fixture.path(""), Access::Shared).await.unwrap() else { panic!() };
    let refused = archive.admit(&fixture.listing().await, &PublicKeys::default()).await.unwrap_err();
    assert!(refused.message.contains("takes no unencrypted ones"));
    Archive::open_or_create(archive.address()).await.unwrap();
    assert!(fixture.path(MARKER).exists());
}

#[test]
fn errors_do_not_echo_a_misplaced_private_key() {
    let key = age::pq::Identity::generate().to_string();
    let key = key.expose_secret();
    let errors = [PublicKeys::parse(&[key.to_owned()]).err(), PrivateKeys::read(key.as_ref()).err()];
    assert!(errors.into_iter().all(|error| !error.unwrap().message.contains(key)));
    assert!(PublicKeys::parse(&[String::new()]).is_err(), "an empty variable does not mean clear text");
}

#[tokio::test]
async fn damage_is_found_without_a_key() {
    let fixture = Fixture::new().await;
    let (public, private) = fixture.key();
    for keys in [Vec::new(), vec![public]] {
        let manifest = fixture.write(&keys, &[("a", b"what was sent")]).await;
        let path = fixture.path(&manifest.object("a"));
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() - 1] ^= 1;
        for damaged in [Some(flipped), Some(whole[1..].to_vec()), Some([&whole[..], b"!"].concat()), None] {
            damaged.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            assert!(
                fixture.archive.check(&manifest, &manifest.files[0]).await.unwrap_err().message.contains("damaged")
            );
            assert!(fixture.read(&manifest, 0, &private).await.unwrap_err().message.contains("damaged"));
        }
    }
}

#[tokio::test]
async fn unfinished_backups_have_no_manifest_and_do_not_affect_other_writers() {
    let fixture = Fixture::new().await;
    let slow = fixture.begin(&[], &[("a", b"one")]).await;
    let [Entry { name, manifest: Ok(None), .. }] = &fixture.listing().await.entries[..] else {
        panic!("it has no manifest")
    };
    let manifest = fixture.write(&[], &[("a", b"two")]).await;
    assert_eq!(fixture.archive.remove(name).await, Ok(1));
    assert!(slow.finish().await.unwrap_err().message.contains("no backup was created"));
    let mut stopped = fixture.begin(&[], &[("a", b"three")]).await;
    stopped.begin_file("b", 0).unwrap();
    stopped.write(&vec![0; PART_BYTES + 1]).await.unwrap();
    stopped.abandon().await;
    // A bucket with versions still lists the prefix of a removed backup.
    fs::create_dir(fixture.path(name)).unwrap();
    assert_eq!(
        fixture.listing().await.entries,
        [Entry::new(manifest.name.clone(), Ok(Some(manifest.clone())), Vec::new())]
    );
    assert_eq!(fixture.read(&manifest, 0, &PrivateKeys::default()).await.unwrap(), b"two");
    fixture.archive.remove("").await.unwrap_err();
}

#[tokio::test]
async fn locations_with_other_content_are_refused() {
    for (file, text, expected) in [
        ("notes", "mine", "is not empty"),
        (MARKER, "backups of quorate, format 1\n", "share their files"),
        (MARKER, "backups of quorate, format 3\n", "another version"),
    ] {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join(file), text).unwrap();
        let address = Address::Directory(home.path().to_owned());
        assert!(Archive::open_or_create(&address).await.unwrap_err().message.contains(expected), "{text}");
        assert!(!Archive::is_at(&address) && fs::read_dir(home.path()).unwrap().count() == 1);
    }
}

#[test]
fn the_manifest_format_is_stable_and_damaged_manifests_are_refused() {
    const NAME: &str = "00000000000000ab-00000000000000000007-0000000000000001";
    let hash = "09".repeat(32);
    let body = format!(
        r#"{{"name":"{NAME}","state":{{"lineage":"00000000000000ab","index":7,"term":3,"state_hash":"{hash}","node_id":2,
        "oldest_index":1,"version":"0.1.0","created_ms":1700000000000,"stale":false}},"encrypted_to":[],"later":1,
        "files":[{{"name":"a","clear":{{"bytes":5,"blake3":"{hash}"}},"stored":{{"bytes":5,"blake3":"{hash}"}}}}]}}"#
    );
    let text = format!("quorate backup 2 blake3 {}\n{body}", blake3::hash(body.as_bytes())).into_bytes();
    let mut manifest = Manifest::decode(NAME, &text).unwrap();
    assert_eq!((&manifest.state, manifest.files[0].stored.bytes), (&state(), 5));
    for at in 0..text.len() {
        let mut flipped = text.clone();
        flipped[at] ^= 1;
        assert!(Manifest::decode(NAME, &flipped).is_err() && Manifest::decode(NAME, &text[..at]).is_err(), "byte {at}");
    }
    Manifest::decode(&NAME.replace("01", "02"), &text).unwrap_err();
    for name in ["../x", "a/b", "", ".hidden"] {
        manifest.files[0].name = name.to_owned();
        assert!(Manifest::decode(NAME, manifest.encode().as_bytes()).unwrap_err().contains("not a valid file name"));
    }
}

#[test]
fn a_manifest_of_shared_files_comes_back_only_whole() {
    let files = vec![StoredFile::unencrypted("000001.sst".to_owned(), 5, Digest([1; 32]))];
    let mut manifest =
        Manifest { name: state().name(), state: state(), encrypted_to: Vec::new(), files, predecessors: None };
    assert_eq!(manifest.name, "00000000000000ab-00000000000000000007");
    let decode = |bytes: &[u8]| Manifest::decode_shared(&state().name(), bytes, false);
    let text = manifest.encode_shared().into_bytes();
    assert_eq!(decode(&text), Ok(manifest.clone()));
    for at in 0..text.len() {
        let mut flipped = text.clone();
        flipped[at] ^= 1;
        assert!(decode(&flipped).is_err() && decode(&text[..at]).is_err(), "byte {at}");
    }
    manifest.files[0].name = "a\0b".to_owned();
    assert!(decode(manifest.encode_shared().as_bytes()).unwrap_err().contains("not a valid file name"));
}
