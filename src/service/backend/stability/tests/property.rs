//! Property test with random schemas and writes: a check that answers without waiting for the stable index (an index
//! that every possible holder of a read lease has applied) has the same answer at that index, and at each index up to
//! the applied one.

use quorate_consistency::Zookie;
use quorate_core::model::{Lineage, StoreId, SubjectFilter, SubjectRef};
use quorate_core::schema::spicedb;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::DeleteTuples;
use crate::testing::LINEAGE;

const SEEDS: u64 = 30;
const ROUNDS: usize = 12;
const USERS: usize = 3;
const DOCUMENTS: usize = 4;
const FOLDERS: usize = 3;
/// So many that a check of the first document, which names all of them, reads their members from the subject's side.
const GROUPS: usize = 20;

/// Makes the schemas and writes of one seed.
struct Generator {
    random: StdRng,
    has_nested_groups: bool,
}

impl Generator {
    fn below(&mut self, count: usize) -> usize {
        self.random.random_range(0..count)
    }

    fn expression(&mut self, operands: &[&str], depth: usize) -> String {
        if depth == 0 || self.below(5) == 0 {
            return operands[self.below(operands.len())].to_owned();
        }
        let operator = ["+", "+", "+", "&", "-"][self.below(5)];
        format!("({} {operator} {})", self.expression(operands, depth - 1), self.expression(operands, depth - 1))
    }

    /// All schemas of a seed accept the same relationships.
    fn schema(&mut self) -> String {
        (0..100).map(|_| self.schema_text()).find(|text| spicedb::parse(text).is_ok()).expect("most are valid")
    }

    fn schema_text(&mut self) -> String {
        let nested = if self.has_nested_groups { "| group#member" } else { "" };
        let of_folder = self.expression(&["viewer", "banned", "parent->view"], 2);
        let operands = ["viewer", "viewer", "owner", "parent->view", "parent.all(view)", "public", "subject.staff"];
        let of_document = self.expression(&operands, 2);
        format!(
            "use attributes
            definition user {{ attribute staff: bool }}
            definition group {{ relation member: user {nested} }}
            definition folder {{
                relation parent: folder
                relation viewer: user | user:* | group#member
                relation banned: user
                permission view = {of_folder}
            }}
            definition document {{
                relation parent: folder
                relation viewer: user | user:* | group#member
                relation owner: user
                attribute public: bool
                permission view = {of_document}
            }}"
        )
    }

    /// A relationship that closes no cycle.
    fn relationship(&mut self) -> String {
        let [user, document, folder, group] = [USERS, DOCUMENTS, FOLDERS, GROUPS].map(|count| self.below(count));
        let viewer = match self.below(6) {
            0 => "user:*".to_owned(),
            1 | 2 => format!("group:g{group}#member"),
            _ => format!("user:u{user}"),
        };
        match self.below(11) {
            0 => format!("document:d{document}#viewer@{viewer}"),
            1 => format!("document:d{document}#owner@user:u{user}"),
            2 => format!("document:d{document}#parent@folder:f{folder}"),
            3 => format!("document:d{document}#public@bool:true"),
            4 => format!("user:u{user}#staff@bool:true"),
            5 => format!("folder:f{folder}#viewer@{viewer}"),
            6 => format!("folder:f{folder}#banned@user:u{user}"),
            7 => format!("folder:f{folder}#parent@folder:f{}", folder + 1),
            8 if self.has_nested_groups => format!("group:g{group}#member@group:g{}#member", group + 1),
            _ => format!("group:g{group}#member@user:u{user}"),
        }
    }

    async fn change(&mut self, node: &TestNode, services: &Services) {
        match self.below(24) {
            0 | 1 => drop(node.apply(schema_change(node, &self.schema()))),
            2 => {
                let user = format!("u{}", self.below(2 * USERS));
                suspend(services, &user).await;
            }
            3..=6 => {
                let user = SubjectRef::new("user", &format!("u{}", self.below(USERS)), "").expect("valid");
                let filter = TupleFilter { subject: Some(SubjectFilter::exactly(&user)), ..TupleFilter::default() };
                let (preconditions, metadata_json) = (Vec::new(), String::new());
                let (cursor, key) = (None, None);
                let delete =
                    DeleteTuples { filter, preconditions, limit: 0, allow_partial: false, cursor, metadata_json, key };
                services.tuples.delete_tuples(call(), delete).await.expect("valid");
            }
            7..=10 => drop(write(services, UpdateKind::Delete, &self.relationship()).await),
            _ => drop(touch(services, &self.relationship()).await),
        }
    }
}

/// How many checks have answered early, and how many have waited.
#[derive(Debug, Default)]
struct Counts {
    early: usize,
    waited: usize,
}

/// Fails with the first early answer that another state contradicts.
async fn run(seed: u64, counts: &mut Counts) -> Result<(), String> {
    let mut generator = Generator { random: StdRng::seed_from_u64(seed), has_nested_groups: seed.is_multiple_of(2) };
    let (node, services) = start();
    services.schemas.write_schema(call(), generator.schema()).await.expect("valid");
    for group in 0..GROUPS {
        touch(&services, &format!("document:d0#viewer@group:g{group}#member")).await;
    }
    for _ in 0..10 {
        touch(&services, &generator.relationship()).await;
    }
    for _ in 0..ROUNDS {
        node.hold_stable_index();
        let stable = node.applied().index();
        for _ in 0..=generator.below(3) {
            generator.change(&node, &services).await;
        }
        for (document, user) in (0..DOCUMENTS).flat_map(|document| (0..USERS).map(move |user| (document, user))) {
            let asked = format!("document:d{document}#view@user:u{user}");
            let early = match generator.below(3) {
                0 => check(&services, FULL, &asked).await,
                1 => services
                    .checks
                    .check(call(), FULL.into(), item(&asked), Explain::Yes)
                    .await
                    .map(|it| it.answer.decision),
                _ => {
                    let bulk = services.checks.check_bulk(call(), FULL.into(), vec![item(&asked)], Explain::No).await;
                    bulk.and_then(|mut bulk| bulk.answers.remove(0)).map(|answer| answer.decision)
                }
            };
            if waits(early.clone()) {
                counts.waited += 1;
                continue;
            }
            counts.early += 1;
            assert!(early.is_ok(), "seed {seed}, {asked}: {early:?}");
            for index in stable..=node.applied().index() {
                let zookie = Zookie {
                    lineage: Lineage(LINEAGE),
                    shard: 0,
                    revision: Revision::new(index),
                    store: StoreId::DEFAULT,
                };
                let then = check(&services, &Consistency::AtExactSnapshot(zookie.encode()), &asked).await;
                if then != early {
                    return Err(format!("seed {seed}: {asked} is {early:?} early, but {then:?} at index {index}"));
                }
            }
        }
    }
    Ok(())
}

fn run_all() -> Result<Counts, String> {
    let mut counts = Counts::default();
    (0..SEEDS).try_for_each(|seed| block_on(run(seed, &mut counts)))?;
    Ok(counts)
}

#[test]
fn an_early_answer_is_that_of_every_state_since_the_stable_one() {
    let counts = run_all().unwrap();
    let all = counts.early + counts.waited;
    assert!(counts.early > all / 4 && counts.waited > all / 10, "{counts:?}");
}

#[test]
fn each_deliberate_bug_gives_a_wrong_early_answer() {
    for mutant in [Mutant::ReadsDoNotWait, Mutant::ReverseReadsUnnoticed, Mutant::SchemaChangeUnnoticed] {
        mutant.during(run_all).expect_err(&format!("{mutant:?} is not caught"));
    }
}
