//! Tests the Kafka connector with random histories of a small database, with snapshots, repetitions, compaction, expiry,
//! restarts, reloads, comparisons and confirmations in between. [`Rule`] lists what must hold.
//!
//! `make test-kafka-histories` runs more seeds: `TEST_HISTORIES` of them, from `QUORATE_SEED` on. `TEST_MUTANT` gives their
//! connectors a deliberate bug.

mod database;
mod world;

use futures::{StreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::Mode::{Ordinary, Released, Reload, SmallCalls};
use self::Step::{
    Compact, Confirm, Day, Expire, Interrupt, Misfit, Miss, Recreate, Remap, Repair, Repeat, RollBack, Send, Start,
    Stop, Today,
};
use self::database::Change::{self, Clear, Delete, Put, Rekey, Rename, Truncate};
use self::database::Snapshot::{self, Blocking, Initial, Interrupted, Unfinished, Without};
use self::database::Table::{self, Bans, Members, Shares, TeamBans, Viewers};
use super::reloads::{GoneLogin, end_holds_of_joined_users};
use crate::harness::{say, seed};

const HISTORIES: u64 = 12;
const ROUNDS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// The cluster equals the database, without trouble. After a loss or an incomplete snapshot, that takes a repair.
    Converges,
    /// A ban that the database still has is never removed without a confirmation, and follows its user's login.
    KeepsBans,
    /// A hold stops neither later changes nor an ordinary start, and removes no grants.
    KeepsFollowing,
    /// A loss of unread messages stops the source, also during a hold. So does a message that does not fit the mapping.
    StopsAtLoss,
    /// Nobody is allowed who was denied in each state of the database since the connector last caught up, under the mapping
    /// of that time. Exempt are lost messages, premature confirmations, and the manual's limits of the order.
    GivesNoAccess,
    /// Nobody is denied who was allowed in each of those states. Exempt are lost messages, and in a reload the users whom the
    /// bans and revocations of those states alone deny.
    DeniesNobody,
    /// If the database has not changed, a reload changes no relationship, not even during a repetition or a snapshot.
    ReloadIsIdle,
    /// Without losses, a reload ends as the stream would: equal to the database, and without a confirmation.
    ReloadEqualsStream,
    /// The daily comparison of a correct source starts no reload, even while rows change.
    ComparisonOnlyReads,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Ordinary,
    Reload,
    /// A reload whose calls have at most three deferred rows.
    SmallCalls,
    /// A reload by the binary `TEST_RELEASED`.
    Released,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Send(Change),
    /// A change that Debezium does not send.
    Miss(Change),
    /// Debezium begins to send the last changes again, and pauses after this many events, until its next message.
    Repeat {
        changes: usize,
        events: usize,
    },
    /// A message that does not fit the mapping, and its correction.
    Misfit,
    Snapshot(Snapshot),
    /// Messages are no longer backdated by days.
    Today,
    Compact {
        tombstones: bool,
    },
    /// Retention keeps only the last messages of a topic.
    Expire {
        table: Table,
        keep: usize,
    },
    /// The topic is deleted and created again.
    Recreate(Table),
    Stop,
    Start(Mode),
    /// A reload is killed after about this many calls.
    Interrupt {
        calls: u64,
    },
    /// The mapping changes, unless rows are missing: those would lack the new column.
    Remap,
    /// The daily comparison is due.
    Day,
    /// The position loses what 1.4.0 does not know.
    RollBack,
    Confirm,
    /// A snapshot of all tables, and a confirmation.
    Repair,
}

fn random_change(random: &mut StdRng) -> Change {
    let table = [Bans, Members, Members, Members, Shares, Shares, TeamBans, Viewers][random.random_range(0..8)];
    // Tables of bans are small, so that they are often empty.
    let row = (
        table,
        random.random_range(0..if matches!(table, Bans | TeamBans) { 1 } else { 2 }),
        random.random_range(0..2),
    );
    match random.random_range(0..20) {
        0..8 => Put(row),
        8..14 => Delete(row),
        14 => Clear(row),
        15..18 => Rekey(row),
        18 => Truncate(table, row.2),
        _ => Rename(row.2),
    }
}

/// Every third history loses nothing, so that no rule has an exemption.
fn random_history(seed: u64) -> Vec<Step> {
    let random = &mut StdRng::seed_from_u64(seed);
    let kinds = if seed.is_multiple_of(3) { 28 } else { 41 };
    let mut steps = Vec::from_iter(random.random_bool(0.4).then_some(Today));
    for _ in 0..ROUNDS {
        for _ in 0..random.random_range(4..16) {
            let table = Table::ALL[random.random_range(0..Table::ALL.len())];
            steps.push(match random.random_range(0..kinds) {
                0..25 => Send(random_change(random)),
                25 => Step::Snapshot(if random.random_bool(0.7) { Initial } else { Blocking }),
                26 | 27 => Compact { tombstones: random.random() },
                28..31 => Miss(random_change(random)),
                31 => Step::Snapshot(Initial),
                32 => Step::Snapshot(Unfinished(table)),
                33 | 34 => Step::Snapshot(Without(table)),
                35 | 36 => Expire { table, keep: random.random_range(0..3) },
                37 => Confirm,
                38 => Repair,
                39 => Step::Snapshot(Interrupted),
                _ => [Recreate(table), RollBack][random.random_range(0..2)],
            });
        }
        let repetition = Repeat { changes: random.random_range(1..6), events: random.random_range(1..6) };
        steps.extend(random.random_bool(0.4).then_some(repetition));
        steps.extend(match random.random_range(0..12) {
            0 => Some(Remap),
            1 => Some(Misfit),
            2 | 3 => Some(Interrupt { calls: random.random_range(1..16) }),
            4 | 5 => Some(Day),
            _ => None,
        });
        steps.push(Start([Ordinary, Ordinary, Ordinary, Reload, Reload, SmallCalls][random.random_range(0..6)]));
        steps.extend(random.random_bool(0.15).then_some(Start(Reload)));
        steps.extend(random.random_bool(0.7).then_some(Stop));
        steps.extend(random.random_bool(0.1).then_some(Today));
    }
    steps
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_histories_keep_the_rules() {
    let first = seed("histories");
    let count = std::env::var("TEST_HISTORIES").map_or(HISTORIES, |count| count.parse().expect("a number"));
    let mutant = std::env::var("TEST_MUTANT").ok();
    let run = async |seed: u64| {
        // With several partitions, each ban that a snapshot lacks costs ten seconds. So these histories lose nothing.
        let partitions = if seed.is_multiple_of(6) { 2 } else { 1 };
        // Every fourth cluster stages no jobs.
        let (rule, finding) =
            world::run(&random_history(seed), partitions, mutant.as_deref(), seed % 4 != 1).await.err()?;
        say(&format!("QUORATE_SEED={seed} breaks {rule:?}: {finding}"));
        Some((seed, rule))
    };
    let results: Vec<_> =
        stream::iter(0..count).map(|at| run(first.wrapping_add(at))).buffer_unordered(2).collect().await;
    let failures: Vec<_> = results.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{failures:?}");
}

/// Checks that `steps` keep the rules, and that each mutant breaks its rule.
async fn check(steps: &[Step], mutants: &[(&str, Rule)]) {
    check_with_jobs(true, steps, mutants).await;
}

async fn check_with_jobs(stages: bool, steps: &[Step], mutants: &[(&str, Rule)]) {
    if let Err((rule, finding)) = world::run(steps, 1, None, stages).await {
        panic!("{rule:?}: {finding}");
    }
    for (mutant, rule) in mutants {
        let found = world::run(steps, 1, Some(mutant), stages).await;
        assert!(found.as_ref().is_err_and(|(broken, _)| broken == rule), "{mutant}: {found:?}");
    }
}

/// User 1 is a banned viewer. The messages of the viewers expire, and then a snapshot omits the bans.
const HOLD: [Step; 6] = [
    Send(Put((Bans, 0, 1))),
    Send(Put((Viewers, 0, 1))),
    Start(Ordinary),
    Expire { table: Viewers, keep: 0 },
    Step::Snapshot(Without(Bans)),
    Expire { table: Viewers, keep: 0 },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaver_neither_stays_nor_gets_a_later_grant_in_a_reload() {
    let member = (Members, 0, 1);
    let steps =
        [Send(Put(member)), Start(Ordinary), Stop, Send(Delete(member)), Send(Put((Shares, 0, 0))), Start(Reload)];
    let mutants = [("reloads-grant-first", Rule::GivesNoAccess), ("deleted-rows-are-held", Rule::GivesNoAccess)];
    check_with_jobs(false, &steps, &mutants).await;
    check(&steps, &[]).await;
}

/// Inserts the four rows of a table.
fn fill(table: Table) -> [Step; 4] {
    [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(object, subject)| Send(Put((table, object, subject))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_removes_any_number_of_truncated_rows() {
    let later = [Start(Ordinary), Stop, Send(Truncate(Members, 0)), Send(Truncate(Viewers, 0)), Start(Reload)];
    let steps = [&fill(Members)[..], &fill(Viewers), &later].concat();
    check(&steps, &[("deleted-rows-forgotten", Rule::ReloadEqualsStream)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_in_several_calls_denies_nobody_whose_row_gets_a_new_key() {
    let new_keys = [(0, 0), (0, 1), (1, 0)].map(|(object, subject)| Send(Rekey((Viewers, object, subject))));
    let later = [Send(Put((Shares, 0, 0))), Start(SmallCalls)];
    let steps = [&fill(Viewers)[..], &[Start(Ordinary), Stop], &new_keys, &later].concat();
    check_with_jobs(false, &steps, &[("rows-share-nothing", Rule::DeniesNobody)]).await;
    check(&steps, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_during_a_repetition_brings_no_grant_back() {
    let (cleared, deleted) = ((Viewers, 0, 0), (Viewers, 0, 1));
    let changes = [Today, Send(Put(cleared)), Send(Put(deleted)), Send(Clear(cleared)), Send(Delete(deleted))];
    // The second grant is repeated only after the reload.
    let later = [Start(Ordinary), Repeat { changes: 4, events: 1 }, Start(Reload), Repeat { changes: 3, events: 1 }];
    check(&[&changes[..], &later].concat(), &[("older-rows-win", Rule::ReloadIsIdle)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_keep_the_rows_that_they_join_during_an_interrupted_snapshot() {
    let shared = [Send(Put((Members, 1, 1))), Send(Put((Shares, 0, 1))), Start(Ordinary), Step::Snapshot(Interrupted)];
    // After a restart, a changed share finds its team too.
    let later = [Start(Reload), Start(Ordinary), Send(Rekey((Shares, 0, 1)))];
    check(&[&shared[..], &later].concat(), &[("doubtful-rows-leave-joins", Rule::ReloadIsIdle)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_comparison_overlooks_the_rows_that_change_meanwhile() {
    // A comparison that is faster than the stream meets no change, so there are several.
    let days =
        [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(object, subject)| [Stop, Send(Put((Members, object, subject))), Day]);
    let steps = [&[Start(Ordinary)], days.as_flattened()].concat();
    check(&steps, &[("comparison-always-reloads", Rule::ComparisonOnlyReads)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_outlasts_a_restart_a_reload_and_a_rollback() {
    let later = [Start(Ordinary), Send(Rename(1)), Start(Reload), Start(Ordinary), RollBack, Start(Ordinary)];
    let mutants = [("holds-force-reloads", Rule::KeepsFollowing), ("unseen-bans-are-deleted", Rule::KeepsBans)];
    check(&[&HOLD[..], &later].concat(), &mutants).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_after_full_follows_its_join_and_excuses_no_later_loss() {
    let loss = [Stop, Send(Rename(1)), Send(Put((Bans, 0, 0))), Expire { table: Bans, keep: 0 }, Start(Ordinary)];
    let steps = [&HOLD[..3], &loss, &[Send(Rename(1)), Start(Ordinary), Send(Rename(1))], &loss].concat();
    check(&steps, &[("holds-are-forgotten", Rule::KeepsBans), ("holds-excuse-losses", Rule::StopsAtLoss)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmation_waits_for_the_snapshot_that_preceded_it() {
    check(&[&HOLD[..], &[Stop, Step::Snapshot(Initial), Confirm, Start(Ordinary)]].concat(), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_load_during_a_snapshot_has_the_bans_that_the_snapshot_has_not_reached() {
    let later = [Send(Put((Bans, 0, 0))), Step::Snapshot(Unfinished(Bans)), Start(Ordinary), Start(Reload)];
    check(&[&HOLD[..2], &later].concat(), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binary of the last release in TEST_RELEASED"]
async fn an_earlier_release_takes_a_hold_over_and_hands_it_back() {
    check(&[&HOLD[..], &[Start(Released), Start(Reload), Start(Ordinary)]].concat(), &[]).await;
    // No history deletes a row that others join.
    let released = std::env::var("TEST_RELEASED").expect("an earlier binary");
    end_holds_of_joined_users(Some(&released)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binary of the last release in TEST_RELEASED"]
async fn neither_an_upgrade_nor_a_rollback_during_a_hold_joins_a_login_that_is_gone() {
    let released = std::env::var("TEST_RELEASED").expect("an earlier binary");
    let (upgrade, rollback) = ([Some(released.as_str()), None], [None, Some(released.as_str())]);
    for case in [
        GoneLogin { has_ban: true, released: upgrade, ..GoneLogin::default() },
        GoneLogin { is_renamed: true, reloads_again: true, released: upgrade, ..GoneLogin::default() },
        GoneLogin { released: rollback, ..GoneLogin::default() },
    ] {
        case.assert_is_never_joined().await;
    }
}
