//! Runs an A/B comparison for `quorate bench`. Two variants of one load alternate in short turns (A, B, B, A), so that
//! other activity on the machine affects both alike.

use quorate_cli_common::failure::Failure;
use serde_json::Value;

use super::BenchArgs;
use super::load_generator::{Levels, LoadLevel, LoadResult, LoadSetup};
use super::prepared_workload::PreparedWorkload;

/// Turns of each level, half of them of the second kind: first, second, second, first, and again. So neither is always the
/// later one.
const ROUNDS: u32 = 8;

/// The summary of the two variants, which is reported beside the levels of load.
pub(super) struct ComparisonSummary {
    /// In a document.
    pub(super) name: &'static str,
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
}

/// Each level twice: of the first kind, and of the second. `begin` and `end` are told which kind a turn is of.
pub(super) async fn alternate(
    args: &BenchArgs,
    stage: &LoadSetup,
    kinds: [&PreparedWorkload; 2],
    mut begin: impl AsyncFnMut(bool) -> Result<(), Failure>,
    mut end: impl AsyncFnMut(bool) -> Result<(), Failure>,
) -> Result<Vec<LoadResult>, Failure> {
    let stage = LoadSetup { seconds: stage.seconds * 2 / ROUNDS, ..stage.clone() };
    let mut levels = Levels::new(args);
    let mut measured = Vec::new();
    while let Some(load) = levels.next(measured.last()) {
        let mut halves = [None, None];
        for turn in 0..ROUNDS {
            let second = matches!(turn % 4, 1 | 2);
            begin(second).await?;
            let part = run(&stage, load, args, kinds[usize::from(second)], turn).await?;
            end(second).await?;
            join(&mut halves[usize::from(second)], part);
        }
        measured.extend(halves.into_iter().flatten());
    }
    Ok(measured)
}

async fn run(
    stage: &LoadSetup,
    load: LoadLevel,
    args: &BenchArgs,
    prepared: &PreparedWorkload,
    turn: u32,
) -> Result<LoadResult, Failure> {
    let sequences = prepared.sequences(args, load, &format!("{:08x}-{turn}", rand::random::<u32>()));
    let stage = stage.clone();
    let running = tokio::task::spawn_blocking(move || stage.run(load, sequences));
    running.await.map_err(|_| Failure::new("the generator panicked"))?
}

fn join(sum: &mut Option<LoadResult>, part: LoadResult) {
    let Some(sum) = sum else {
        *sum = Some(part);
        return;
    };
    sum.span += part.span;
    sum.generator += part.generator;
    sum.measurements.merge(part.measurements);
    if let (Some(sum), Some(part)) = (&mut sum.server, part.server) {
        sum.processor += part.processor;
        sum.resident_bytes = part.resident_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::level;
    use super::*;

    #[test]
    fn the_turns_of_each_variant_are_summed() {
        let mut halves = [None, None];
        for (half, us) in [(0, 100), (1, 110), (1, 110), (0, 100)] {
            join(&mut halves[half], level(1000.0, 500, us));
        }
        let measured: Vec<LoadResult> = halves.into_iter().flatten().collect();
        assert_eq!(measured.iter().map(|half| half.measurements.completed).collect::<Vec<_>>(), [1000, 1000]);
    }
}
