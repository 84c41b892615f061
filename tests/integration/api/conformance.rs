//! Runs the conformance cases of other projects, read from data files. Each case is written through the leader. Each
//! assertion is then queried with every method of the protocol, on the leader and on a follower, with cold and warm
//! caches.
//!
//! The directory is named by `QUORATE_CONFORMANCE_DIR`. The test is ignored unless `make test` finds that variable.

mod ask;
mod case;
mod tree;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use ask::{Asker, QUERY_METHODS, QueryMethod};
use case::Case;

use crate::harness::wire::authzed::{DeleteRelationshipsRequest, ZedToken};
use crate::harness::{Client, Cluster, filter, relationship, say, touch};

/// How many checks of a case are asked beyond those that it asserts.
const MAX_COMBINATIONS: usize = 60;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs SpiceDB's case files: see CONTRIBUTING.md"]
async fn cases_of_other_projects_hold_in_every_way_to_ask() {
    let directory = std::env::var_os("QUORATE_CONFORMANCE_DIR")
        .expect("QUORATE_CONFORMANCE_DIR names the directory of the case files");
    let cases = read_directory(Path::new(&directory));
    let cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let site = Site { leader: cluster.client(leader), follower: cluster.client(follower) };
    let mut ran = Vec::new();
    let mut failures = Vec::new();
    let mut types = BTreeSet::new();
    for (name, case) in cases {
        let wrong = site.run(&case, &mut types).await.unwrap_or_else(|why| vec![why]);
        if wrong.is_empty() {
            ran.push(format!("{name} ({})", case.assertions.len()));
        }
        failures.extend(wrong.into_iter().map(|why| format!("{name}: {why}")));
    }
    say(&format!("conformance: {} files hold, with their assertions: {}", ran.len(), ran.join(", ")));
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert!(!ran.is_empty(), "no case ran");
}

fn read_directory(directory: &Path) -> Vec<(String, Case)> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let paths = entries.map(|entry| entry.expect("the directory is readable").path());
    let is_yaml = |path: &std::path::PathBuf| path.extension().is_some_and(|e| e == "yaml" || e == "yml");
    let mut cases: Vec<(String, Case)> = paths
        .filter(is_yaml)
        .map(|path| {
            let name = path.file_name().expect("a file has a name").to_string_lossy().into_owned();
            let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
            let case = Case::parse(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
            (name, case)
        })
        .collect();
    cases.sort_by(|(a, _), (b, _)| a.cmp(b));
    cases
}

/// Where the cases run, one after the other.
struct Site {
    leader: Client,
    follower: Client,
}

impl Site {
    /// Replaces all data and the schema, and asserts; what does not hold, in words. `types` are those that the case before
    /// left relationships of.
    async fn run(&self, case: &Case, types: &mut BTreeSet<String>) -> Result<Vec<String>, String> {
        for resource_type in std::mem::take(types) {
            let request =
                DeleteRelationshipsRequest { relationship_filter: Some(filter(&resource_type)), ..Default::default() };
            let deleted = self.leader.permissions.clone().delete_relationships(request).await;
            deleted.map_err(|error| format!("clearing {resource_type}: {error:?}"))?;
        }
        let written = self.leader.write_schema(&case.schema).await;
        let empty = written.map_err(|error| format!("the schema is refused: {error:?}"))?;
        for text in &case.relationships {
            types.extend(relationship(text).resource.map(|resource| resource.object_type));
        }
        // Each node answers at an index of its own that nothing was asked at before, and begins with another way to ask:
        // so every way meets cold caches somewhere, and in the second round warm ones.
        let mut ways = QUERY_METHODS;
        let mut wrong = Vec::new();
        for client in [&self.leader, &self.follower] {
            let at = self.write(case, &empty).await?;
            let asker = Asker { client: client.clone(), at, has_caveats: case.has_caveats() };
            wrong.extend(assert_all(&asker, case, &ways).await);
            wrong.extend(agree(&asker, case).await?);
            ways.reverse();
        }
        Ok(wrong)
    }

    async fn write(&self, case: &Case, empty: &ZedToken) -> Result<ZedToken, String> {
        if case.relationships.is_empty() {
            return Ok(empty.clone());
        }
        let written = self.leader.write(case.relationships.iter().map(|text| touch(text))).await;
        written.map_err(|error| format!("the relationships are refused: {error:?}"))
    }
}

/// Where other kinds of query disagree with single checks, also for checks that the case does not assert.
async fn agree(asker: &Asker, case: &Case) -> Result<Vec<String>, String> {
    let assertions = asker.decided(case.combinations(MAX_COMBINATIONS)).await?;
    let mut wrong = Vec::new();
    for way in QUERY_METHODS {
        let found = asker.wrong(way, &assertions).await;
        wrong.extend(found.into_iter().map(|why| format!("the ways disagree: {why}")));
    }
    Ok(wrong)
}

async fn assert_all(asker: &Asker, case: &Case, ways: &[QueryMethod]) -> Vec<String> {
    let mut wrong = Vec::new();
    for caches in ["cold", "warm"] {
        for way in ways {
            let found = asker.wrong(*way, &case.assertions).await;
            wrong.extend(found.into_iter().map(|why| format!("{caches}: {why}")));
        }
    }
    wrong
}
