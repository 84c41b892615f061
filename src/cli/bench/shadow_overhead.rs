//! Measures the cost of a shadow test (evaluating live checks under a second schema too): `quorate bench` runs the same
//! load without a shadow, and with a shadow of all checks.

use parking_lot::Mutex;
use quorate_cli_common::connection::{Connection, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_core::model::RolloutShare;
use quorate_wire::quorate::v1::other_schema::Schema;
use quorate_wire::quorate::v1::{GetShadowRequest, OtherSchema, StartShadowRequest, StopShadowRequest};
use serde_json::{Value, json};

use super::BenchArgs;
use super::ab_comparison::{ComparisonSummary, alternate};
use super::dataset::SCHEMA;
use super::load_generator::{LoadResult, LoadSetup};
use super::prepared_workload::PreparedWorkload;
use super::report::time;

#[derive(Debug, Default)]
struct ShadowTotals {
    compared: u64,
    dropped: u64,
}

struct Shadow {
    any: Connection,
    each: Vec<Connection>,
}

impl Shadow {
    /// Tries the schema that is in force: as much work, and no difference.
    async fn start(&self) -> Result<(), Failure> {
        let schema = OtherSchema { schema: Some(Schema::Text(SCHEMA.to_owned())), name: "benchmark".to_owned() };
        let request = StartShadowRequest { schema: Some(schema), share: RolloutShare::WHOLE.hundredths().into() };
        let start = |node: quorate_cli_common::connection::NodeClient| {
            let request = request.clone();
            async move { node.schema_shadows().start_shadow(request).await }
        };
        self.any.write(start).await?;
        Ok(())
    }

    async fn stop(&self) -> Result<(), Failure> {
        self.any.write(async |node| node.schema_shadows().stop_shadow(StopShadowRequest {}).await).await?;
        Ok(())
    }

    /// What all nodes found since it was started. A difference between a schema and itself is a wrong answer.
    async fn count(&self) -> Result<ShadowTotals, Failure> {
        let mut tried = ShadowTotals::default();
        for node in &self.each {
            let response = node.read(async |node| node.schema_shadows().get_shadow(GetShadowRequest {}).await).await?;
            if let Some(difference) = response.differences.first() {
                let what = format!("{}#{}", difference.object_type, difference.permission);
                return Err(Failure::new(format!("the shadow of the same schema answered {what} otherwise")));
            }
            tried.add(ShadowTotals { compared: response.compared, dropped: response.dropped });
        }
        Ok(tried)
    }
}

/// Each level twice: without a shadow, and with one.
pub(super) async fn measure(
    args: &BenchArgs,
    stage: &LoadSetup,
    prepared: &PreparedWorkload,
) -> Result<(Vec<LoadResult>, ComparisonSummary), Failure> {
    let any = args.connection.open(DEFAULT_TIMEOUT)?;
    let each = args.connection.open_each(DEFAULT_TIMEOUT)?;
    let shadow = Shadow { any, each };
    let tried = Mutex::new(ShadowTotals::default());
    let begin =
        async |with: bool| -> Result<(), Failure> { if with { shadow.start().await } else { shadow.stop().await } };
    let end = async |with: bool| -> Result<(), Failure> {
        if with {
            let counted = shadow.count().await?;
            tried.lock().add(counted);
        }
        Ok(())
    };
    let measured = alternate(args, stage, [prepared; 2], begin, end).await;
    // Whatever became of it, the cluster is left without one.
    shadow.stop().await?;
    let measured = measured?;
    let tried = tried.into_inner();
    let compared = ComparisonSummary { name: "shadow", json: tried.json(&measured), lines: tried.lines(&measured) };
    Ok((measured, compared))
}

/// By how much the shadow made the slowest hundredth of the answers later.
fn ratio(without: &LoadResult, with: &LoadResult) -> f64 {
    with.measurements.quantile(0.99).as_secs_f64() / without.measurements.quantile(0.99).as_secs_f64().max(1e-6)
}

impl ShadowTotals {
    fn add(&mut self, more: Self) {
        self.compared += more.compared;
        self.dropped += more.dropped;
    }

    /// For people, a line for each level.
    fn lines(&self, measured: &[LoadResult]) -> Vec<String> {
        let line = |pair: &[LoadResult; 2]| {
            let [without, with] = [&pair[0], &pair[1]].map(|half| time(half.measurements.quantile(0.99)));
            format!("p99 {without} without a shadow, {with} with one: {:.2} times", ratio(&pair[0], &pair[1]))
        };
        let tried = format!("the shadow tried {} checks, and dropped {}", self.compared, self.dropped);
        measured.as_chunks::<2>().0.iter().map(line).chain([tried]).collect()
    }

    /// For programs.
    fn json(&self, measured: &[LoadResult]) -> Value {
        let ratios: Vec<f64> = measured.as_chunks::<2>().0.iter().map(|pair| ratio(&pair[0], &pair[1])).collect();
        json!({ "compared": self.compared, "dropped": self.dropped, "p99_ratios": ratios })
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::level;
    use super::*;

    #[test]
    fn the_slowest_answers_are_compared() {
        let measured = [level(1000.0, 1000, 100), level(1000.0, 1000, 110)];
        let tried = ShadowTotals { compared: 900, dropped: 100 };
        assert!((ratio(&measured[0], &measured[1]) - 1.1).abs() < 0.01);
        let lines = tried.lines(&measured);
        assert!(lines[0].ends_with("1.10 times") && lines[1].contains("dropped 100"), "{lines:?}");
    }
}
