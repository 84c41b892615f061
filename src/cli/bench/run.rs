//! Drives one run of `quorate bench`: prepares the data, measures each level of load, and prints the report.

use quorate_cli_common::connection::DEFAULT_TIMEOUT;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_cli_common::tls::GrpcEndpoint;
use quorate_convert::Zookie;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::quorate::v1::HeldState;

use super::ab_comparison::ComparisonSummary;
use super::connection::RequestMetadata;
use super::dataset::{Dataset, MIN_RELATIONSHIPS};
use super::enforcement_points::SimulatedPoints;
use super::load_generator::{Levels, LoadResult, LoadSetup};
use super::prepared_workload::{PreparedWorkload, WorkloadSpec};
use super::report::{self, RunSettings};
use super::target::Target;
use super::workload::Workload;
use super::{BenchArgs, new_enemy, openfga, plot, shadow_overhead};

pub(crate) async fn run(args: BenchArgs) -> Result<Exit, Failure> {
    if args.workload == Workload::NewEnemy {
        let measures = args.etcd || args.shadow || args.openfga || args.openfga_only || args.sweep;
        if measures || args.points.is_some() || args.plot.is_some() || !args.rate.is_empty() || args.clients.len() > 1 {
            return Err(Failure::usage(
                "--workload new-enemy measures nothing; it takes --seconds, --edge and one --clients",
            ));
        }
        return Box::pin(new_enemy::run(&args)).await;
    }
    if !args.edge.is_empty() {
        return Err(Failure::usage("--edge needs --workload new-enemy"));
    }
    let dataset = Dataset::new(args.tuples.max(MIN_RELATIONSHIPS), args.seed);
    let (endpoints, authorization) = args.connection.endpoints()?;
    let store = args.connection.store_metadata();
    let timeout = args.connection.timeout_or(DEFAULT_TIMEOUT);
    let metadata = RequestMetadata::new(authorization, store, timeout);
    let target = Target::new(&args, &endpoints, &metadata)?;
    let spec = WorkloadSpec {
        dataset: &dataset,
        workload: args.workload,
        args: &args.what,
        consistency: args.consistency,
        zookie: args.zookie.as_deref(),
        seed: args.seed,
        imports_dataset: !args.no_load,
    };
    let prepared = target.prepare(&spec).await?;
    let points = start_points(&args, &endpoints, &metadata, &prepared).await?;
    let stage = LoadSetup {
        endpoints,
        metadata: if points.is_some() { metadata.awaiting() } else { metadata },
        connections: usize::from(args.connections),
        threads: args.threads.map_or_else(half_of_the_processors, usize::from),
        warm_up: args.warm_up,
        seconds: std::time::Duration::from_secs(args.seconds),
        pids: args.pid.clone(),
    };
    let setting = setting(&args, &dataset, &stage, &prepared);
    if let Some(loaded) = prepared.import {
        let rate = loaded.relationships as f64 / loaded.took.as_secs_f64();
        note(format_args!("loaded {} relationships in {:.1?}, {rate:.0}/s", loaded.relationships, loaded.took));
    }
    let (measured, compared) = if args.shadow {
        let (measured, compared) = shadow_overhead::measure(&args, &stage, &prepared).await?;
        (measured, Some(compared))
    } else if args.openfga {
        let (measured, compared) = openfga::measure(&args, &stage, &dataset, &prepared).await?;
        (measured, Some(compared))
    } else {
        (measure(&args, &target, &stage, &prepared).await?, None)
    };
    if let Some(points) = points {
        points.leave().await?;
    }
    print_report(&args, &setting, &measured, compared.as_ref())?;
    exit_status(&measured)
}

/// The enforcement points that are wanted.
async fn start_points(
    args: &BenchArgs,
    nodes: &[GrpcEndpoint],
    metadata: &RequestMetadata,
    prepared: &PreparedWorkload,
) -> Result<Option<SimulatedPoints>, Failure> {
    let Some(count) = args.points else { return Ok(None) };
    match args.workload {
        Workload::Write | Workload::Mix | Workload::ReadYourWrites => {}
        _ => return Err(Failure::usage("--points needs --workload write, mix or read-your-writes")),
    }
    let held = match &prepared.initial_consistency {
        Requirement::AtLeastAsFresh(token) => Zookie::decode(&token.token).ok(),
        _ => None,
    };
    let held =
        held.map(|state| HeldState { lineage: state.lineage.0, index: state.revision.index(), history_hash: None });
    SimulatedPoints::start(usize::from(count), nodes, metadata, held).await.map(Some)
}

/// Level after level, until one has a wrong answer.
async fn measure(
    args: &BenchArgs,
    target: &Target,
    stage: &LoadSetup,
    prepared: &PreparedWorkload,
) -> Result<Vec<LoadResult>, Failure> {
    // Names of what is written: nobody has written them before.
    let run: u32 = rand::random();
    let mut levels = Levels::new(args);
    let mut measured: Vec<LoadResult> = Vec::new();
    while let Some(load) = levels.next(measured.last()) {
        let sequences = prepared.sequences(args, load, &format!("{run:08x}-{}", measured.len()));
        let stage = stage.clone();
        let running = tokio::task::spawn_blocking(move || stage.run(load, sequences));
        let mut level = running.await.map_err(|_| Failure::new("the generator panicked"))??;
        if level.measurements.wrong == 0 {
            let lost = target.wrong_answers(&level.written).await?;
            level.measurements.wrong += lost.len() as u64;
            level.measurements.wrong_ones.extend(
                lost.into_iter()
                    .take(5)
                    .map(|one| format!("doc:{} was written and acknowledged, but is missing", one.document)),
            );
        }
        let is_wrong = level.measurements.wrong > 0;
        measured.push(level);
        if is_wrong {
            break;
        }
    }
    Ok(measured)
}

fn half_of_the_processors() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2))
}

fn setting(args: &BenchArgs, dataset: &Dataset, stage: &LoadSetup, prepared: &PreparedWorkload) -> RunSettings {
    use clap::ValueEnum;

    let consistency = args.consistency.to_possible_value().map(|value| value.get_name().to_owned());
    RunSettings {
        workload: args.workload.describe(&args.what),
        points: args.points.unwrap_or_default(),
        consistency: consistency.unwrap_or_default(),
        relationships: dataset.size(),
        seed: args.seed,
        endpoints: stage.endpoints.len(),
        connections: stage.connections,
        threads: stage.threads,
        warm_up: stage.warm_up,
        seconds: stage.seconds,
        loaded: prepared.import,
    }
}

fn print_report(
    args: &BenchArgs,
    setting: &RunSettings,
    measured: &[LoadResult],
    compared: Option<&ComparisonSummary>,
) -> Result<(), Failure> {
    let mut output = Output::new();
    if args.connection.json {
        let mut document = report::document(setting, measured);
        if let Some(ComparisonSummary { name, json, .. }) = compared {
            document[*name] = json.clone();
        }
        output.json(&document)?;
    } else {
        output.line(setting.line())?;
        output.table(&report::rows(measured))?;
        compared.iter().flat_map(|compared| &compared.lines).try_for_each(|line| output.line(line))?;
    }
    output.flush()?;
    if let Some(file) = &args.plot {
        std::fs::write(file, plot::page(setting, measured))
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", file.display())))?;
    }
    for level in measured {
        if let Some(limit) = level.generator_limit(setting.threads) {
            note(format_args!("{limit}"));
        }
        for (code, message) in &level.measurements.messages {
            note(format_args!("{code}: {message}"));
        }
    }
    Ok(())
}

/// A run with a wrong answer, or without any, has failed.
fn exit_status(measured: &[LoadResult]) -> Result<Exit, Failure> {
    let wrong: u64 = measured.iter().map(|level| level.measurements.wrong).sum();
    if wrong > 0 {
        let which =
            measured.iter().flat_map(|level| &level.measurements.wrong_ones).cloned().collect::<Vec<_>>().join("; ");
        return Err(Failure::new(format!("{wrong} wrong answers: {which}")));
    }
    if measured.iter().all(|level| level.measurements.completed == 0) {
        return Err(Failure::new("no operation was completed"));
    }
    Ok(Exit::Done)
}
