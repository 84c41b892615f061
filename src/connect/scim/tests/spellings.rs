//! Tests the suspensions of users whose subjects are two spellings of one id, against a model that keeps every user for ever.

use std::sync::Mutex;

use quorate_core::model::ObjectRef;

use super::*;
use crate::cluster_api::ClusterResult;
use crate::scim::leavers::{Leavers, RevocationApi};

const SPELLINGS: [&str; 2] = ["YWI=", "YWI=3D"];

fn is_spelling(subject: &ObjectRef) -> bool {
    SPELLINGS.contains(&subject.object_id.as_str())
}

/// The suspensions of one source.
#[derive(Default)]
struct Cluster(Mutex<BTreeSet<ObjectRef>>);

impl Cluster {
    fn denies(&self) -> bool {
        self.0.lock().expect("not poisoned").iter().any(is_spelling)
    }
}

impl RevocationApi for Cluster {
    async fn suspended(&self, _: &str) -> ClusterResult<Vec<ObjectRef>> {
        Ok(self.0.lock().expect("not poisoned").iter().cloned().collect())
    }

    async fn suspend(&self, _: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        self.0.lock().expect("not poisoned").extend(subjects.iter().cloned());
        Ok(String::new())
    }

    async fn resume(&self, _: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        let ends = |it: &ObjectRef| subjects.contains(it) || (is_spelling(it) && subjects.iter().any(is_spelling));
        self.0.lock().expect("not poisoned").retain(|it| !ends(it));
        Ok(String::new())
    }

    async fn await_enforced(&self, _: &str) -> ClusterResult<()> {
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Person {
    name: &'static str,
    names: BTreeSet<&'static str>,
    is_active: bool,
    is_deleted: bool,
}

fn must_be_denied(people: &BTreeMap<String, Person>) -> bool {
    let is_held = |name: &str| people.values().any(|one| one.is_active && one.name == name);
    people.values().filter(|one| !one.is_active).any(|leaver| {
        let is_replaced = leaver.is_deleted && SPELLINGS.into_iter().any(is_held);
        !is_replaced && SPELLINGS.into_iter().any(|name| leaver.names.contains(name) && !is_held(name))
    })
}

#[tokio::test]
async fn a_returner_gets_back_in_unless_an_inactive_user_has_the_other_spelling() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut provider = Provider::new("suspend = \"user:{userName}\"");
        let mut people: BTreeMap<String, Person> = BTreeMap::new();
        let cluster = Cluster::default();
        let mut leavers = Leavers::new(&cluster, "idp");
        for step in 0..12 {
            let name = *[SPELLINGS[0], SPELLINGS[1], "b", "c"].choose(&mut random).expect("there are some");
            let is_active = random.random_bool(0.7);
            let present: Vec<&String> = people.iter().filter(|(_, one)| !one.is_deleted).map(|(id, _)| id).collect();
            let chosen = present.choose(&mut random).filter(|_| random.random_bool(0.7)).map(|id| String::clone(id));
            let id = chosen.clone().unwrap_or_else(|| format!("u{step}"));
            let deletes = chosen.is_some() && random.random_bool(0.3);
            let line = if chosen.is_some() { format!("PUT /Users/{id}") } else { "POST /Users".to_owned() };
            if deletes {
                provider
                    .patch(&format!("/Users/{id}"), &json!([{ "op": "replace", "path": "active", "value": false }]));
                people.entry(id.clone()).or_default().is_active = false;
            } else if provider.send(&line, &id, &json!({ "userName": name, "active": is_active })).0 < 300 {
                let person = people.entry(id.clone()).or_default();
                (person.name, person.is_active) = (name, is_active);
                person.names.insert(name);
            } else if let Some(person) = people.get_mut(&id) {
                person.is_active &= is_active;
            }
            let subjects: BTreeSet<String> =
                provider.directory.get(&id).into_iter().flat_map(|user| user.subjects()).cloned().collect();
            if deletes {
                leavers.note_deletion(&provider.directory, &subjects);
            }
            leavers.follow(&provider.directory, subjects).await;
            assert_eq!(cluster.denies(), must_be_denied(&people), "seed {seed}, step {step}: {people:?}");
            if deletes {
                provider.send(&format!("DELETE /Users/{id}"), "", &Value::Null);
                people.entry(id).or_default().is_deleted = true;
            }
            let restarts = random.random_bool(0.3);
            if restarts {
                leavers = Leavers::new(&cluster, "idp");
            }
            if deletes || restarts {
                let differing = leavers.compare(&mut provider.directory).await.expect("readable");
                leavers.follow(&provider.directory, differing.into_iter().collect()).await;
                assert_eq!(cluster.denies(), must_be_denied(&people), "seed {seed}, after step {step}: {people:?}");
            }
        }
    }
}
