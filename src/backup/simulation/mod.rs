//! A seeded simulation of continuous backups: runs the real backup processes, retention and restore against a simulated
//! bucket and simulated clusters, on a paused clock.
//!
//! Each seed gives a sequence of faults (a *story*). The *ledger* is a simulated cluster's log. These properties must
//! hold:
//!
//! - A restore gives a state that a cluster had, or is refused. Unless objects were lost that no check can have noticed yet, it is
//!   a state of the current cluster, at least as late as the status says.
//! - A restore to a time gives exactly the ledger's state at that time, or is refused.
//! - A removal by retention changes neither the latest state, nor one within the retention period.
//! - Once the faults end, the backup catches up, and only a flipped bit justifies a refusal.
//! - If the active process cannot reach the bucket, the standby takes over.
//!
//! `QUORATE_SEED=7` runs one seed and prints its story; `QUORATE_SEEDS=500` runs so many.

mod bucket;
mod bucket_features;
mod site;

use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use parking_lot::Mutex;
use quorate_core::model::Lineage;
use quorate_core::mutant::Mutant;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep};

use self::bucket::{Bucket, Connection, Removal, Weather, archive};
use self::site::{Machine, Record, Site, Status, write_files};
use crate::{
    Ancestry, BackupError, ErrorKind, Location, Plan, PrivateKeys, PublicKeys, Schedule, StateInfo, Target, restore,
    run_continuously,
};

const SEEDS: u64 = 12;
const EVENTS: usize = 14;
const KEEP: Duration = Duration::from_secs(120);

/// Random numbers that depend only on the seed.
#[derive(Debug)]
struct Dice(Mutex<u64>);

impl Dice {
    fn below(&self, limit: u64) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb).rotate_left(31) % limit.max(1)
    }
}

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

fn say(epoch: Instant, line: impl Display) {
    if number_in("QUORATE_SEED").is_some() {
        println!("{:7.1} {line}", epoch.elapsed().as_secs_f64());
    }
}

async fn pause(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

async fn restore_from(store: impl ObjectStore, target: Target<'_>) -> Result<(Plan, Record), BackupError> {
    let archive = archive(store);
    let load = async |plan: &Plan| {
        let mut bytes = Vec::new();
        for file in &plan.full.files {
            archive.read(&plan.full, file, &mut bytes).await?;
        }
        Ok(Record::decode(&bytes))
    };
    restore(
        &Location::Archive(archive.clone()),
        archive.listing().await?,
        target,
        &PrivateKeys::default(),
        load,
        &|_| (),
    )
    .await
}

/// A cluster with its clients and its two backup processes.
struct Deployment {
    site: Rc<RefCell<Site>>,
    processes: Vec<(Machine, JoinHandle<()>)>,
}

impl Deployment {
    fn set_reachable(&self, is_up: bool) {
        self.site.borrow_mut().is_up = is_up;
        self.processes.iter().for_each(|(machine, _)| machine.connection.line.lock().is_cut = !is_up);
    }
}

struct World {
    bucket: Arc<Bucket>,
    schedule: Schedule,
    epoch: Instant,
    /// The last one is the current one.
    deployments: Vec<Deployment>,
    /// What was lost by rollbacks.
    abandoned: Vec<Vec<Record>>,
    /// Whether the status may be wrong, since no check can have seen the last loss or rollback.
    is_unchecked: bool,
    flipped: Vec<Path>,
    damage_times: Vec<Instant>,
}

impl World {
    fn below(&self, limit: u64) -> u64 {
        self.bucket.dice.below(limit)
    }

    fn connect(&self) -> Connection {
        Connection { bucket: Arc::clone(&self.bucket), line: Arc::default() }
    }

    fn current(&self) -> &Deployment {
        self.deployments.last().unwrap()
    }

    fn site(&self) -> std::cell::RefMut<'_, Site> {
        self.current().site.borrow_mut()
    }

    /// Starts a process that is started again when it ends, and asked to stop every few minutes.
    fn start(&self, machine: &Machine, delay_s: u64) -> JoinHandle<()> {
        let (machine, schedule) = (machine.clone(), self.schedule);
        spawn_local(async move {
            pause(delay_s).await;
            // Each restore here is meant to replace the earlier clusters.
            let ancestors = Vec::from_iter(machine.site.borrow().ancestry.keys().copied());
            loop {
                let (archive, stop) =
                    (archive(machine.connection.clone()), pause(200 + machine.connection.bucket.dice.below(900)));
                if let Err(error) =
                    run_continuously(&machine, &archive, &PublicKeys::default(), schedule, &ancestors, stop).await
                {
                    assert_eq!(error.kind, ErrorKind::OtherCluster, "{error}");
                    say(machine.site.borrow().epoch, format_args!("{} ends: {error}", machine.name));
                    pause(100).await;
                }
            }
        })
    }

    fn found(&mut self, ancestry: Ancestry, ledger: Vec<Record>) {
        let (id, purged, epoch) = (Lineage(self.below(u64::MAX)), ledger.len() as u64 - 1, self.epoch);
        let site =
            Site { id, ancestry, ledger, purged, status: Status::default(), is_up: true, skews_ms: [0; 2], epoch };
        let site = Rc::new(RefCell::new(site));
        let (clients, bucket) = (Rc::clone(&site), Arc::clone(&self.bucket));
        spawn_local(async move {
            loop {
                sleep(Duration::from_millis(bucket.dice.below(12_000))).await;
                if clients.borrow().is_up {
                    clients.borrow_mut().commit(1 + bucket.dice.below(1 << 60));
                }
            }
        });
        let process = |number| {
            let name = format!("site {} process {number}", self.deployments.len());
            let machine = Machine { name, site: Rc::clone(&site), connection: self.connect(), process: Rc::default() };
            let task = self.start(&machine, 0);
            (machine, task)
        };
        let processes = vec![process(0), process(1)];
        self.deployments.push(Deployment { site, processes });
    }

    fn kill(&mut self, number: usize, down_s: u64) {
        let (machine, task) = &self.current().processes[number];
        task.abort();
        let task = self.start(machine, down_s);
        self.deployments.last_mut().unwrap().processes[number].1 = task;
    }

    /// The objects, the oldest first.
    async fn objects(&self) -> Vec<Path> {
        let listed: Vec<_> = self.bucket.objects.list(None).try_collect().await.unwrap();
        let mut listed = std::collections::BTreeSet::from_iter(listed.into_iter().map(|object| object.location));
        self.bucket.uploads.lock().iter().filter(|path| listed.remove(*path)).cloned().collect()
    }

    /// Mostly a recent one, and as often a part of a full backup as one of a log.
    async fn some_object(&self) -> Option<Path> {
        let (mut objects, of_log) = (self.objects().await, self.below(2) == 0);
        objects.retain(|path| path.as_ref().contains("/log/") == of_log);
        let back = self.below(1 + self.below(2 * objects.len() as u64));
        objects.into_iter().rev().nth(back as usize)
    }

    async fn lose(&mut self, paths: impl IntoIterator<Item = Path>) {
        for path in paths {
            say(self.epoch, format_args!("lost: {path}"));
            self.bucket.objects.delete(&path).await.unwrap();
        }
        self.is_unchecked = true;
        self.damage_times.push(Instant::now());
    }

    async fn flip(&mut self, path: Path) {
        let mut bytes = self.bucket.objects.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        let at = self.below(bytes.len() as u64) as usize;
        bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte = byte.wrapping_add(1));
        say(self.epoch, format_args!("flipped: {path}"));
        self.bucket.objects.put(&path, bytes.into()).await.unwrap();
        self.flipped.push(path);
        self.damage_times.push(Instant::now());
    }

    /// Cuts the newest segment short.
    async fn truncate(&mut self) {
        let Some(path) = self.objects().await.into_iter().rfind(|path| path.as_ref().contains("/log/")) else { return };
        let bytes = self.bucket.objects.get(&path).await.unwrap().bytes().await.unwrap();
        say(self.epoch, format_args!("truncated: {path}"));
        self.bucket.objects.put(&path, bytes.slice(..bytes.len() / 2).into()).await.unwrap();
        self.is_unchecked = true;
        self.damage_times.push(Instant::now());
    }

    fn ledgers(&self) -> Vec<Vec<Record>> {
        self.deployments
            .iter()
            .map(|it| it.site.borrow().ledger.clone())
            .chain(self.abandoned.iter().cloned())
            .collect()
    }

    /// Restores the latest state through `store`, and judges it unless it is refused.
    async fn audit(&self, store: impl ObjectStore) -> Result<Result<(Plan, Record), BackupError>, String> {
        let promised = self.site().status.progress.index;
        let restored = restore_from(store, Target::Latest).await;
        say(
            self.epoch,
            format_args!("status {promised}, restored {:?}", restored.as_ref().map(|(_, state)| state.position)),
        );
        let Ok((plan, state)) = &restored else { return Ok(restored) };
        let has = |ledger: &[Record]| ledger.get(state.position.index as usize) == Some(state);
        if !self.ledgers().iter().any(|ledger| has(ledger)) {
            return Err(format!("no cluster ever had {state:?}"));
        }
        let site = self.site();
        if promised > 0
            && !self.is_unchecked
            && !(plan.cluster() == site.id && has(&site.ledger) && state.position.index >= promised)
        {
            return Err(format!("the status says {promised} of {}, but {} gave {state:?}", site.id, plan.full.name));
        }
        Ok(restored)
    }

    async fn audit_time(&self, time: u64) -> Result<Result<Record, BackupError>, String> {
        let restored = restore_from(self.bucket.objects.fork(), Target::Time(time)).await;
        if let Ok((plan, _)) = &restored {
            let listing = archive(self.bucket.objects.fork()).listing().await.unwrap();
            let site = self.site();
            let is_known = listing.manifests().any(|it| it.state.lineage == site.id && it.predecessors.is_some());
            if is_known && site.ancestry.get(&plan.cluster()).is_some_and(|replaced| *replaced < Some(time)) {
                return Err(format!("{} was replaced before {time}", plan.cluster()));
            }
        }
        let restored = restored.map(|(_, state)| state);
        let is_right =
            |state: &Record, ledger: &Vec<Record>| ledger.iter().rfind(|it| it.time_ms <= time) == Some(state);
        match &restored {
            Ok(state) if !self.ledgers().iter().any(|it| is_right(state, it)) => {
                Err(format!("{state:?} is not that of {time}"))
            }
            Ok(_) | Err(_) => Ok(restored),
        }
    }

    async fn audit_removals(&self) -> Result<(), String> {
        let removals = std::mem::take(&mut *self.bucket.removals.lock());
        for Removal { at, before, after } in removals {
            // What is damaged between the reading and the removal is nobody's fault.
            if self.damage_times.iter().any(|damaged| *damaged <= at && at - *damaged < Duration::from_secs(20)) {
                continue;
            }
            let Ok((_, latest)) = restore_from(before.fork(), Target::Latest).await else { continue };
            for target in [Target::Latest, Target::Time(latest.time_ms + 1 - KEEP.as_millis() as u64 * 3 / 4)] {
                let Ok((_, old)) = restore_from(before.fork(), target).await else { continue };
                let new = restore_from(after.fork(), target).await.map(|(_, state)| state);
                if new != Ok(old) {
                    return Err(format!(
                        "a removal at {:?} changed {target:?} from {old:?} to {new:?}",
                        at - self.epoch
                    ));
                }
            }
        }
        Ok(())
    }

    async fn write_and_wait(&self, limit_s: u64) -> Result<Record, String> {
        let written = self.site().commit(1);
        for _ in 0..limit_s {
            pause(1).await;
            if self.site().status.progress.index >= written.position.index {
                return Ok(written);
            }
        }
        Err(format!("entry {} is not backed up after {limit_s} s", written.position.index))
    }

    /// Ends all faults, and expects a backup that works.
    async fn settle(&mut self) -> Result<(), String> {
        *self.bucket.weather.lock() = Weather::default();
        self.site().skews_ms[0] = 0;
        pause(140).await;
        self.write_and_wait(600).await?;
        self.is_unchecked = false;
        let written = self.write_and_wait(30).await?;
        self.write_and_wait(30).await?;
        let has_flips = self.objects().await.iter().any(|path| self.flipped.contains(path));
        let latest = self.audit(self.bucket.objects.fork()).await?.map(drop);
        let at_time = self.audit_time(written.time_ms + 1).await?;
        if at_time.as_ref().is_ok_and(|state| !self.site().ledger.contains(state)) {
            return Err(format!("a recent time gave {at_time:?}, which is of another history"));
        }
        match latest.and(at_time) {
            Err(refusal) if !has_flips => Err(format!("refused without a cause: {refusal}")),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The site is cut off, and the operator restores elsewhere.
    async fn disaster(&mut self) -> Result<(), String> {
        self.current().set_reachable(false);
        let restored = match self.audit(self.bucket.objects.fork()).await? {
            Err(BackupError { alternatives, .. }) if !alternatives.is_empty() => {
                restore_from(self.bucket.objects.fork(), Target::Index(alternatives[0].0, alternatives[0].1)).await
            }
            restored => restored,
        };
        let Ok((plan, state)) = restored else {
            self.current().set_reachable(true);
            return Ok(());
        };
        let mut ledger =
            self.ledgers().into_iter().find(|ledger| ledger.contains(&state)).ok_or("no cluster had that state")?;
        ledger.truncate(state.position.index as usize + 1);
        ledger.last_mut().unwrap().position.hash ^= 1;
        let parent = self.deployments.iter().map(|it| it.site.borrow()).find(|site| site.id == plan.cluster());
        let mut ancestry = parent.unwrap().ancestry.clone();
        let latest = ancestry.values().flatten().copied().max().unwrap_or_default();
        ancestry.insert(plan.cluster(), Some(self.site().true_time_ms().max(state.time_ms).max(latest + 1)));
        // As the manual says, the operator removes the backups of clusters that are abandoned.
        for other in self.deployments.iter().filter(|it| !ancestry.contains_key(&it.site.borrow().id)) {
            other.set_reachable(false);
            let prefix = other.site.borrow().id.to_string();
            for path in self.objects().await.iter().filter(|path| path.as_ref().starts_with(&prefix)) {
                self.bucket.objects.delete(path).await.unwrap();
            }
        }
        self.found(ancestry, ledger);
        Ok(())
    }

    /// The site that the current cluster was restored from comes back. Its backup may be of version 1.0, which never looks again.
    async fn old_site_returns(&self) {
        let parent = self.site().ancestry.iter().max_by_key(|(_, replaced)| **replaced).map(|(cluster, _)| *cluster);
        let Some(old) = self.deployments.iter().find(|it| Some(it.site.borrow().id) == parent) else { return };
        old.set_reachable(true);
        if self.below(2) == 0 {
            let archive = archive(self.bucket.objects.clone());
            let sequence =
                1 + archive.listing().await.unwrap().manifests().map(|it| it.state.sequence).max().unwrap_or(0);
            let record = old.site.borrow_mut().commit(1);
            let state = StateInfo { sequence, ..old.site.borrow().state() };
            let mut writer = archive.begin(state, None, &PublicKeys::default(), self.below(u64::MAX)).unwrap();
            write_files(record, &mut writer).await.unwrap();
            let name = writer.finish().await.unwrap().name;
            self.bucket
                .uploads
                .lock()
                .extend(["files/data", "files/state", "manifest"].map(|it| format!("{name}/{it}").into()));
        }
    }

    async fn cut_active_process(&mut self) -> Result<(), String> {
        self.settle().await?;
        let active = self.site().status.process;
        let machines = self.current().processes.iter().map(|(machine, _)| machine);
        let Some(machine) = machines.into_iter().find(|it| *it.process.borrow() == active) else { return Ok(()) };
        machine.connection.line.lock().is_cut = true;
        self.write_and_wait(45).await.map_err(|late| format!("no standby took over: {late}"))?;
        machine.connection.line.lock().is_cut = false;
        Ok(())
    }

    async fn happen(&mut self) -> Result<(), String> {
        let event = self.below(21);
        say(self.epoch, format_args!("event {event}"));
        match event {
            0 | 1 => self.bucket.weather.lock().failing_percent = self.below(30),
            2 => {
                self.bucket.weather.lock().refuses_manifests = true;
                self.kill(self.below(2) as usize, 0);
                pause(self.below(90)).await;
                self.bucket.weather.lock().refuses_manifests = false;
            }
            3 => self.kill(self.below(2) as usize, self.below(30)),
            4 => {
                (0..2).for_each(|number| self.kill(number, 20));
                let mut site = self.site();
                site.purged = site.commit(1).position.index;
            }
            5 | 6 => self.lose(self.some_object().await).await,
            7..=9 => {
                if let Some(path) = self.some_object().await {
                    self.flip(path).await;
                }
            }
            10 => {
                // A lifecycle rule, which may be far too short.
                let objects = self.objects().await;
                let count = self.below(objects.len() as u64 * 5 / 4);
                self.lose(objects.into_iter().take(count as usize)).await;
            }
            11 => {
                let skews = [2 * (self.below(50_000) as i64 - 25_000), self.below(200_000_000) as i64 - 100_000_000];
                self.site().skews_ms = skews;
            }
            12 | 13 => self.disaster().await?,
            14 | 15 => self.old_site_returns().await,
            16 => {
                let back = self.below(150);
                let mut site = self.site();
                let (ledger, purged) = (site.ledger.clone(), site.purged as usize);
                site.ledger.truncate(ledger.len().saturating_sub(back as usize).max(purged + 1));
                site.status = Status::default();
                drop(site);
                self.abandoned.push(ledger);
                self.is_unchecked = true;
            }
            17 => self.cut_active_process().await?,
            20 => self.truncate().await,
            _ => self.settle().await?,
        }
        pause(self.below(70)).await;
        let _ = self.audit(self.connect()).await?;
        let time = self.site().true_time_ms() + 1 - 2 * self.below(100_000);
        let _ = self.audit_time(time).await?;
        self.audit_removals().await
    }
}

fn bucket(seed: u64) -> Arc<Bucket> {
    let (objects, dice) = (Default::default(), Dice(Mutex::new(seed)));
    let (weather, uploads, removals, lists, reads, notes) = Default::default();
    Arc::new(Bucket { objects, dice, weather, uploads, removals, lists, reads, notes })
}

/// Runs `story` in a world whose backup has run for half a minute.
fn simulate<T>(seed: u64, story: impl AsyncFnOnce(World) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let bucket = bucket(seed);
        let full_every = Duration::from_secs([60, 100, 3_600][bucket.dice.below(3) as usize]);
        let mut world = World {
            bucket,
            schedule: Schedule { keep: KEEP, full_every },
            epoch: Instant::now(),
            deployments: Vec::new(),
            abandoned: Vec::new(),
            is_unchecked: false,
            flipped: Vec::new(),
            damage_times: Vec::new(),
        };
        world.found(Ancestry::new(), vec![Record::FIRST]);
        pause(30).await;
        story(world).await
    })
}

fn run(seed: u64) -> Result<(), String> {
    simulate(seed, async |mut world: World| {
        for _ in 0..EVENTS {
            world.happen().await?;
        }
        world.settle().await?;
        let has_panicked = world.deployments.iter().flat_map(|it| &it.processes).any(|(_, task)| task.is_finished());
        if has_panicked { Err("a process has panicked".to_owned()) } else { world.audit_removals().await }
    })
}

#[test]
fn a_restore_gives_what_the_status_promised() {
    let usual = 0..number_in("QUORATE_SEEDS").unwrap_or(SEEDS);
    let seeds = number_in("QUORATE_SEED").map_or_else(|| Vec::from_iter(usual), |seed| vec![seed]).into_iter();
    let failures = Vec::from_iter(seeds.filter_map(|seed| Some(format!("QUORATE_SEED={seed}: {}", run(seed).err()?))));
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn each_mutant_is_caught() {
    // The search begins at a seed that has caught the mutant.
    for (mutant, first, symptom) in [
        (Mutant::UnreadableIsAbsent, 124, "the status says"),
        (Mutant::LastWriterWins, 54, "the status says"),
        (Mutant::RetentionReadsNothing, 30, "a removal"),
        (Mutant::StatusIsNotChecked, 49, "refused without a cause"),
        (Mutant::SegmentsAreNotRead, 29, "refused without a cause"),
        (Mutant::ReplacedClusterCounts, 227, "was replaced before"),
        (Mutant::LeaseNeedsNoProgress, 2, "no standby took over"),
    ] {
        let caught = (first..first + 300)
            .find_map(|seed| Some((seed, mutant.during(|| run(seed)).err().filter(|it| it.contains(symptom))?)));
        println!("{mutant:?}: {caught:?}");
        assert!(caught.is_some(), "{mutant:?} survives");
    }
}

#[test]
fn a_standby_notices_that_its_location_only_has_the_same_name() {
    simulate(0, async |world: World| {
        let elsewhere = archive(Connection { bucket: bucket(1), line: Arc::default() });
        let (machine, keys) = (&world.current().processes[0].0, PublicKeys::default());
        let ended = run_continuously(machine, &elsewhere, &keys, world.schedule, &[], pause(60)).await;
        assert!(ended.unwrap_err().message.contains("are not there for this one"));
    });
}
