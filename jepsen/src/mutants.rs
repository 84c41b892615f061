//! The `mutants` command: makes chaos runs with each mutant (a deliberate bug in the binary), and expects the checkers
//! to catch it. Control runs use the same faults without a bug, and must pass: otherwise a failure would prove nothing.

mod plans;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_jepsen::check::{Property, Record, RunResult, Thresholds, verify};
use quorate_jepsen::cluster::{Capabilities, Regions, system};
use quorate_jepsen::nemesis::possible;
use quorate_jepsen::report::{self, ControlRow, MUTANTS as TABLES, MutantRow, MutantRun, MutantTable};
use quorate_jepsen::runner::{Options, SourceKind, run};
use tokio_util::sync::CancellationToken;

use self::plans::{MUTANTS, Mutant, Plan};

#[derive(Args)]
pub(super) struct Mutants {
    /// The binary, from a debug build with tests: only that has the bugs.
    #[arg(long)]
    binary: PathBuf,
    /// The binary without any bug; unless given, the other one, which then is not asked to have any.
    #[arg(long)]
    clean: Option<PathBuf>,
    /// Where reports go.
    #[arg(long, default_value = "store")]
    store: PathBuf,
    /// The longest that each run may be; by the bug, unless given.
    #[arg(long)]
    seconds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs of each, with seeds that follow each other, until the bug is caught.
    #[arg(long, default_value_t = 3)]
    tries: u16,
    /// Runs of each, all of them, to see how often the bug is caught.
    #[arg(long)]
    seeds: Option<u16>,
    /// Only these, by name or number, with commas.
    #[arg(long, value_delimiter = ',')]
    only: Option<Vec<String>>,
    /// Only the few that every change is tested with.
    #[arg(long)]
    quick: bool,
}

/// Tries to catch each bug, and reports the results. Fails if there was nothing to check.
pub(super) async fn catch_all(arguments: Mutants, interrupted: CancellationToken) -> Result<ExitCode, String> {
    let mut hunt = Hunt::begin(arguments, interrupted)?;
    hunt.all().await?;
    print!("{}", hunt.table.text());
    println!("table: {}", hunt.folder.display());
    Ok(ExitCode::from(u8::from(!hunt.table.is_in_order())))
}

struct Hunt {
    arguments: Mutants,
    interrupted: CancellationToken,
    ground: Capabilities,
    folder: PathBuf,
    table: MutantTable,
}

fn canonical(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))
}

impl Hunt {
    fn begin(arguments: Mutants, interrupted: CancellationToken) -> Result<Self, String> {
        let time = system("date -u +%Y%m%dT%H%M%SZ");
        let folder = arguments.store.join(TABLES).join(&time);
        std::fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let table = MutantTable {
            time,
            command: std::env::args().collect::<Vec<_>>().join(" "),
            commit: system("git rev-parse HEAD"),
            mutants: Vec::new(),
            controls: Vec::new(),
        };
        Ok(Self { arguments, interrupted, ground: Capabilities::find(), folder: canonical(&folder)?, table })
    }

    async fn all(&mut self) -> Result<(), String> {
        let wanted: Vec<&Mutant> = MUTANTS.iter().filter(|mutant| self.is_wanted(mutant)).collect();
        if wanted.is_empty() {
            return Err(format!("there is no such bug; there are {}", MUTANTS.map(|mutant| mutant.name).join(", ")));
        }
        for mutant in &wanted {
            let row = self.catch(mutant).await?;
            self.table.mutants.push(row);
            self.keep()?;
        }
        let mut plans: Vec<Plan> = Vec::new();
        for mutant in wanted.iter().filter(|mutant| self.is_possible(mutant)) {
            if !plans.contains(&mutant.plan) {
                plans.push(mutant.plan);
            }
        }
        for plan in plans {
            let row = self.control(plan, &wanted).await?;
            self.table.controls.push(row);
            self.keep()?;
        }
        Ok(())
    }

    fn is_wanted(&self, mutant: &Mutant) -> bool {
        let is_named = |only: &Vec<String>| only.iter().any(|name| name == mutant.name || name == mutant.id);
        self.arguments.only.as_ref().is_none_or(is_named) && (mutant.is_quick || !self.arguments.quick)
    }

    fn is_possible(&self, mutant: &Mutant) -> bool {
        let Plan { faults, has_local_reads, .. } = mutant.plan;
        (faults.is_empty() || faults.iter().any(|kind| possible(*kind, &self.ground)))
            && (!has_local_reads || self.ground.queues.is_ok())
    }

    /// Writes the table after each row: known results stay, however the rest ends.
    fn keep(&self) -> Result<(), String> {
        self.table.write(&self.folder).map_err(|error| format!("{}: {error}", self.folder.display()))
    }

    async fn catch(&self, mutant: &Mutant) -> Result<MutantRow, String> {
        let mut row = MutantRow {
            id: mutant.id.to_owned(),
            name: mutant.name.to_owned(),
            bug: mutant.bug.to_owned(),
            meant: mutant.meant.to_vec(),
            faults: mutant.plan.faults.to_vec(),
            runs: Vec::new(),
            skipped: None,
        };
        if !self.is_possible(mutant) {
            row.skipped = Some("the faults that bring it out cannot be made here".to_owned());
            return Ok(row);
        }
        let all = self.arguments.seeds;
        for seed in (self.arguments.seed..).take(usize::from(all.unwrap_or(self.arguments.tries))) {
            let (record, run_result) = self.run(mutant.plan, seed, Some(mutant)).await?;
            let run = MutantRun {
                seed,
                broken: broken(&run_result),
                seconds: record.settings.seconds,
                incomplete: record.settings.incomplete.clone(),
            };
            eprintln!("{} {}, seed {seed}, {} s: {:?}", mutant.id, mutant.name, run.seconds, run.broken);
            row.runs.push(run);
            if all.is_none() && row.is_in_order() {
                break;
            }
        }
        Ok(row)
    }

    /// Runs the same plan without any bug, which must pass.
    async fn control(&self, plan: Plan, wanted: &[&Mutant]) -> Result<ControlRow, String> {
        let seed = self.arguments.seed;
        let (record, run_result) = self.run(plan, seed, None).await?;
        let broken = broken(&run_result);
        eprintln!("without a bug, {:?}, seed {seed}: {broken:?}", plan.faults);
        let of = wanted.iter().filter(|mutant| mutant.plan == plan).map(|mutant| mutant.id.to_owned()).collect();
        let incomplete = record.settings.incomplete.clone();
        let too_few = run_result.shortfalls.iter().map(|short| format!("{} {}", short.seen, short.what)).collect();
        Ok(ControlRow { of, seed, seconds: record.settings.seconds, broken, too_few, incomplete })
    }

    async fn run(&self, plan: Plan, seed: u64, mutant: Option<&Mutant>) -> Result<(Record, RunResult), String> {
        let name = match mutant {
            Some(mutant) => mutant.name.to_owned(),
            None => {
                let faults: Vec<&str> = plan.faults.iter().map(|kind| kind.name()).collect();
                let beside = format!("{}-{}-{}", plan.edges, plan.connectors, plan.ceiling_ms);
                ["control", &faults.join("-"), &plan.snapshot_after.to_string(), &beside].join("-")
            }
        };
        let folder = self.folder.join(&name).join(format!("seed-{seed}"));
        std::fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let clean = self.arguments.clean.as_ref().filter(|_| mutant.is_none());
        let seconds = self.arguments.seconds.unwrap_or(plan.seconds);
        // A run that passes because nothing happened proves nothing.
        let thresholds = match mutant {
            Some(_) => Thresholds::default(),
            None => Thresholds {
                writes: seconds * 5,
                checks: seconds * 50,
                by_edges: if plan.edges > 0 { seconds } else { 0 },
                enforced: if plan.edges > 0 { seconds / 10 } else { 0 },
                of_source: if plan.connectors > 0 { seconds } else { 0 },
                ..Thresholds::default()
            },
        };
        let options = Options {
            test: format!("mutants {name}"),
            binary: canonical(clean.unwrap_or(&self.arguments.binary))?,
            earlier: None,
            voters: 3,
            learners: 0,
            edges: plan.edges,
            connectors: plan.connectors,
            source: SourceKind::File,
            seconds,
            seed,
            folder: folder.clone(),
            mutant: mutant.map(|mutant| mutant.name.to_owned()),
            looks_for: mutant.map(|mutant| mutant.meant.to_vec()).unwrap_or_default(),
            factor: 1,
            writers: 0,
            pace: Duration::from_millis(5),
            apart: Duration::ZERO,
            faults: plan.faults.to_vec(),
            regions: if plan.has_local_reads {
                Regions { at_ms: vec![0, 30, 75], link_kib: None, local_reads: vec![2, 3] }
            } else {
                Regions::default()
            },
            idle: Duration::ZERO,
            snapshot_after: plan.snapshot_after,
            ceiling_ms: plan.ceiling_ms,
            thresholds,
            command: self.table.command.clone(),
            versions: vec![("commit".to_owned(), self.table.commit.clone())],
        };
        let record = run(&options, &CancellationToken::new(), self.interrupted.clone())
            .await
            .map_err(|error| error.to_string())?;
        let run_result = verify(&record);
        report::write(&folder, &record, &run_result).map_err(|error| error.to_string())?;
        Ok((record, run_result))
    }
}

fn broken(run_result: &RunResult) -> Vec<Property> {
    run_result.verdicts.iter().filter(|verdict| verdict.violations > 0).map(|verdict| verdict.property).collect()
}
