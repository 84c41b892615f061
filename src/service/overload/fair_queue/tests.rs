//! Tests the fair queue of evaluations with jobs of known cost, without threads or clocks.

use super::*;

const MS: Duration = Duration::from_millis(1);

/// The percentage of one thread that each client gets. Each is a store, a key, the milliseconds of a job, and how many jobs it
/// keeps waiting.
fn shares(clients: &[(&str, &str, u32, usize)]) -> Vec<u32> {
    let now = Instant::now();
    let mut queue = FairQueue::new(1, MS);
    let push = |queue: &mut FairQueue<usize>, at: usize| {
        queue.push(&Client::new(clients[at].0, clients[at].1), Work::Call, at, Wait::UNLIMITED, now)
    };
    for (at, (.., jobs)) in clients.iter().enumerate() {
        (0..*jobs).for_each(|_| push(&mut queue, at));
    }
    let mut used = vec![0; clients.len()];
    while used.iter().sum::<u32>() < 100_000 {
        let (Dequeued { item: at, .. }, running) = queue.pop(now).expect("jobs wait");
        used[at] += clients[at].2;
        queue.finish(running, clients[at].2 * MS);
        push(&mut queue, at);
    }
    used.into_iter().map(|ms| (ms + 500) / 1_000).collect()
}

#[test]
fn cpu_time_is_shared_among_stores_and_then_among_keys() {
    assert_eq!(shares(&[("alone", "app", 7, 3)]), [100]);
    assert_eq!(shares(&[("noisy", "app", 100, 300), ("quiet", "app", 1, 1)]), [50, 50]);
    assert_eq!(shares(&[("one", "a", 50, 1), ("one", "b", 2, 40), ("two", "a", 9, 5)]), [25, 25, 50]);
    let keys = ["a", "b", "c", "d", "e"].map(|key| ("many", key, 20, 10));
    assert_eq!(shares(&[&keys[..], &[("few", "a", 3, 1)]].concat()), [10, 10, 10, 10, 10, 50]);
}

#[test]
fn an_idle_client_goes_next_but_has_saved_up_nothing() {
    let now = Instant::now();
    let mut queue = FairQueue::new(1, MS);
    let run = |queue: &mut FairQueue<char>, jobs: usize| -> String {
        let run_one = |_| {
            let (job, running) = queue.pop(now).expect("jobs wait");
            queue.finish(running, MS);
            job.item
        };
        (0..jobs).map(run_one).collect()
    };
    queue.push(&Client::new("quiet", "app"), Work::Call, 'q', Wait::UNLIMITED, now);
    (0..1_000).for_each(|_| queue.push(&Client::new("noisy", "app"), Work::Call, 'n', Wait::UNLIMITED, now));
    run(&mut queue, 500);
    (0..100).for_each(|_| queue.push(&Client::new("quiet", "app"), Work::Call, 'q', Wait::UNLIMITED, now));
    assert_eq!(run(&mut queue, 6), "qnqnqn");
}

#[test]
fn long_jobs_keep_no_other_client_waiting() {
    let now = Instant::now();
    let mut queue = FairQueue::new(4, MS);
    let mut begin = |client: Client| {
        (0..10).for_each(|_| queue.push(&client, Work::Call, (), Wait::UNLIMITED, now));
        std::iter::from_fn(|| queue.pop(now).map(drop)).count()
    };
    assert_eq!(begin(Client::new("noisy", "app")), 4);
    assert_eq!(["a", "b", "c"].map(|key| begin(Client::new("noisy", key))), [1, 1, 0]);
    assert_eq!(begin(Client { is_change: true, ..Client::new("noisy", "app") }), 1);
    assert_eq!(["quiet", "late"].map(|store| begin(Client::new(store, "app"))), [1, 0]);
}

#[test]
fn idle_stores_and_keys_are_forgotten() {
    let now = Instant::now();
    let mut queue = FairQueue::new(1, MS);
    for number in 0..100_000 {
        for client in [Client::new(&number.to_string(), "app"), Client::new("tokens", &number.to_string())] {
            queue.push(&client, Work::Call, (), Wait::UNLIMITED, now);
            let (_, running) = queue.pop(now).expect("a thread is free");
            queue.finish(running, MS);
        }
    }
    let members: usize = queue.stores.members.values().map(|store| 1 + store.inner.members.len()).sum();
    assert!(members <= 4 * IDLE_MEMBERS && queue.stores.turns.is_empty(), "{members}");
}
