//! `quorate permission filter --verify`: compares the descriptions of the columns with the real table, and a filter with checks,
//! on a sample of its rows.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, arriving};
use quorate_cli_common::consistency::BatchConsistency;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note};
use quorate_cli_common::{store_schema, text_file};
use quorate_connect::postgres::ApplicationUrl;
use quorate_core::model::{Decision, Language, ObjectId};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as Answer;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem, ObjectReference, ReadRelationshipsRequest,
    RelationshipFilter, SubjectFilter,
};
use quorate_wire::quorate::v1::{FilterFormat, FilterResourcesRequest};
use serde_json::{Value, json};

use super::check::decision;
use super::filter_sample::{self, Row, TableColumn};
use super::filter_spelling::{self, Relationships, Spelling};
use super::filter_types::{self, Misfit};
use super::{bulk, filter, filter_description};

const TIMEOUT: Duration = Duration::from_secs(60);
const CHECKS_PER_REQUEST: usize = 1_000;
/// The relationships that are searched for misspelled ids: so many of the subject, and so many of anybody.
const MAX_RELATIONSHIPS: usize = 100_000;
/// The differing rows that are printed as text.
const SHOWN: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct VerifyArgs {
    /// Compare the filter with checks on real rows: postgresql://USER@HOST/DATABASE, the same as a URL of JDBC or Prisma, or a CSV
    /// file with a header
    #[arg(long, value_name = "DATABASE|FILE", help_heading = "Verification")]
    pub(super) verify: Option<String>,
    /// The table or view in the database: NAME or SCHEMA.NAME
    #[arg(long, value_name = "NAME", requires = "verify", help_heading = "Verification")]
    table: Option<String>,
    /// The most rows to compare [default: 2000]
    #[arg(long, value_name = "ROWS", requires = "verify", help_heading = "Verification")]
    #[arg(value_parser = clap::value_parser!(u32).range(2..=100_000))]
    sample: Option<u32>,
    /// File with the password of the database [default: the variable PGPASSWORD]
    #[arg(long, value_name = "FILE", requires = "verify", help_heading = "Verification")]
    password_file: Option<PathBuf>,
}

enum Source<'a> {
    Postgres(Box<ApplicationUrl>, &'a str),
    Csv(&'a Path),
}

impl VerifyArgs {
    /// No message repeats the source, which may contain a password.
    fn source(&self) -> Result<Source<'_>, Failure> {
        let source = self.verify.as_deref().unwrap_or_default();
        let user = quorate_io::variable("PGUSER").and_then(|it| it.into_string().ok()).unwrap_or_default();
        if let Some(url) = ApplicationUrl::parse(source, &user) {
            let url = url.map_err(|error| Failure::usage(error.to_string()))?;
            let table = self.table.as_deref().ok_or_else(|| Failure::usage("name the table with --table"))?;
            let password = match url.password.clone().filter(|_| self.password_file.is_none()) {
                Some(password) => {
                    note(
                        "other users of this machine can read a password in the URL; prefer PGPASSWORD or --password-file",
                    );
                    Some(password)
                }
                None => text_file::secret(self.password_file.as_deref(), "PGPASSWORD")?,
            };
            let url = ApplicationUrl { address: url.address.with_password(password), ..url };
            return Ok(Source::Postgres(Box::new(url), table));
        }
        if source == "-" || Path::new(source).exists() {
            return Ok(Source::Csv(Path::new(source)));
        }
        Err(Failure::usage("--verify names neither a file nor postgresql://USER@HOST/DATABASE")
            .hint("for another database, export some rows as CSV, with the names of the columns in the first line"))
    }
}

pub(super) async fn run(
    connection: &ConnectionArgs,
    args: &VerifyArgs,
    request: FilterResourcesRequest,
) -> Result<Exit, Failure> {
    let (source, most) = (args.source()?, args.sample.unwrap_or(2_000) as usize);
    let cluster = connection.open(TIMEOUT)?;
    let (language, schema) = store_schema::read(connection).await?;
    let mut columns = TableColumn::all(&request, &schema)?;
    let mut asked = FilterResourcesRequest { placeholder: String::new(), placeholder_offset: 0, ..request.clone() };
    let (rows, filtered_at) = match source {
        Source::Postgres(url, table) => {
            asked.set_format(FilterFormat::Postgresql);
            let answer = filter::ask(&cluster, &asked).await?;
            let sql = answer.sql.unwrap_or_default();
            let timeout = connection.timeout_or(TIMEOUT);
            let rows = filter_sample::from_postgres((&*url, table), &mut columns, &sql, most / 2, timeout).await?;
            (rows, answer.filtered_at)
        }
        Source::Csv(file) => {
            // The plan is asked without the descriptions, so the node must first have accepted them.
            asked.set_format(FilterFormat::Sqlite);
            filter::ask(&cluster, &asked).await?;
            asked.set_format(FilterFormat::Plan);
            asked.column_types.clear();
            (asked.id_type, asked.escaped_ids, asked.native_ids) = (None, false, false);
            let answer = filter::ask(&cluster, &asked).await?;
            (filter_sample::from_csv(file, &columns, &answer.filter.unwrap_or_default(), most)?, answer.filtered_at)
        }
    };
    let mut typed = columns.clone();
    let (misfits, unusable) = filter_types::correct(&mut typed, &rows);
    if rows.is_empty() && misfits.is_empty() {
        return Err(Failure::new("the table has no rows, so nothing was verified"));
    }
    let mut consistency = BatchConsistency::new(request.consistency.clone());
    consistency.pin(&filtered_at.unwrap_or_default().token);
    let compared = if misfits.is_empty() { &rows[..] } else { &[] };
    let checks = check(&cluster, consistency, &request, language, &columns[0], compared).await?;
    let differences = compared.iter().filter_map(|row| {
        let check = row.cells[0].as_deref().and_then(|cell| checks.get(cell));
        let problem = match (check, row.is_selected, has_fixed_values(&request, &columns, row)) {
            (Some(Err(error)), ..) => format!("its check failed: {error}"),
            (_, true, false) => "the filter selects it, but it lacks a fixed value".to_owned(),
            (Some(Ok(false)), true, _) => "the filter selects it, but a check does not allow it".to_owned(),
            (None, true, _) => "the filter selects it, but no object can have its id".to_owned(),
            (Some(Ok(true)), false, true) => "a check allows it, but the filter does not select it".to_owned(),
            _ => return None,
        };
        Some((row, problem))
    });
    let (stored, is_whole) = relationships(&cluster, &request).await?;
    let spellings = filter_spelling::find(&typed, &rows, &stored);
    let mut right = filter_spelling::correct(&typed, &spellings);
    let misspelled = spellings.iter().filter(|it| !it.is_matched_in(&typed[it.column]));
    let has_remedy = |at: usize| spellings.iter().all(|it| it.column != at || it.is_matched_in(&right[at]));
    let has_remedy: Vec<bool> = (0..right.len()).map(has_remedy).collect();
    let misspellings = misspelled.map(|it| (columns[it.column].name.as_str(), it, has_remedy[it.column])).collect();
    right.retain(|column| column.relation.is_none() || !unusable.contains(&column.name));
    let remedy = filter_description::flags(&columns, &right);
    let report = Report { rows: compared, differences: differences.collect(), misfits, misspellings, remedy, is_whole };
    if report.is_clean() && is_whole && spellings.is_empty() {
        return Err(Failure::new("no row of the sample has a relationship in the cluster, so nothing was verified")
            .hint("check the store, the table and --id-column, or raise --sample"));
    }
    let mut output = Output::new();
    if connection.json {
        output.json(&report.to_json())?;
    } else {
        report.to_lines().into_iter().try_for_each(|line| output.line(line))?;
    }
    output.flush()?;
    Ok(if report.is_clean() { Exit::Done } else { Exit::Failed })
}

fn has_fixed_values(request: &FilterResourcesRequest, columns: &[TableColumn], row: &Row) -> bool {
    columns.iter().zip(&row.cells).all(|(column, cell)| {
        let Some(fixed) = column.relation.as_ref().and_then(|it| request.fixed_values.get(it)) else { return true };
        let fixed = column.attribute.map_or_else(|| Some(fixed.clone()), |of| filter_sample::plain(of, fixed));
        cell.as_deref().and_then(|cell| column.value(cell)) == fixed
    })
}

/// Whether a check allows each row, or why the check failed, by the cell of the row's id. Lacks rows that no object can be.
async fn check<'r>(
    cluster: &Connection,
    mut consistency: BatchConsistency,
    request: &FilterResourcesRequest,
    language: Language,
    id_column: &TableColumn,
    rows: &'r [Row],
) -> Result<HashMap<&'r str, Result<bool, String>>, Failure> {
    let is_id = |id: &String| ObjectId::of(language, id).is_ok_and(|id| !id.is_wildcard());
    let cells = rows.iter().filter_map(|row| row.cells[0].as_deref());
    let ids: Vec<(&str, String)> =
        cells.filter_map(|cell| Some((cell, id_column.value(cell).filter(is_id)?))).collect();
    let item = |(_, id): &(&str, String)| CheckBulkPermissionsRequestItem {
        resource: Some(ObjectReference { object_type: request.resource_object_type.clone(), object_id: id.clone() }),
        permission: request.permission.clone(),
        subject: request.subject.clone(),
        context: request.context.clone(),
    };
    let mut checks = HashMap::new();
    for ids in ids.chunks(CHECKS_PER_REQUEST) {
        let answer = loop {
            let items = ids.iter().map(item).collect();
            let asked = CheckBulkPermissionsRequest { consistency: consistency.to_wire(), items, with_tracing: false };
            match bulk::ask(cluster, &consistency, asked).await {
                Err(failure) if consistency.unpin(&failure) => {}
                answer => break answer?,
            }
        };
        let mut answers = answer.pairs.into_iter().map(|pair| pair.response);
        for (cell, _) in ids {
            let check = match answers.next().flatten() {
                Some(Answer::Item(item)) => {
                    Ok(matches!(decision(item.permissionship(), item.partial_caveat_info.as_ref())?, Decision::Allowed))
                }
                Some(Answer::Error(status)) => Err(status.message),
                None => Err("the server gave no answer".to_owned()),
            };
            checks.insert(*cell, check);
        }
    }
    Ok(checks)
}

/// Relationships of the rows' type, and whether they are all. Those of the subject are read apart, since they hold its bans.
async fn relationships(
    cluster: &Connection,
    request: &FilterResourcesRequest,
) -> Result<(Relationships, bool), Failure> {
    let subject = request.subject.clone().and_then(|subject| subject.object).unwrap_or_default();
    let subject = SubjectFilter {
        subject_type: subject.object_type,
        optional_subject_id: subject.object_id,
        optional_relation: None,
    };
    let mut stored = Relationships::new();
    for optional_subject_filter in [None, Some(subject)] {
        let is_of_anybody = optional_subject_filter.is_none();
        let resource_type = request.resource_object_type.clone();
        let read = ReadRelationshipsRequest {
            consistency: request.consistency.clone(),
            relationship_filter: Some(RelationshipFilter {
                resource_type,
                optional_subject_filter,
                ..Default::default()
            }),
            ..ReadRelationshipsRequest::default()
        };
        let mut stream = cluster.read(async |node| node.permissions().read_relationships(read.clone()).await).await?;
        for _ in 0..MAX_RELATIONSHIPS {
            let item = arriving(async { stream.message().await.map_err(CallError::in_stream) }).await?;
            let Some(found) = item.and_then(|item| item.relationship) else {
                if is_of_anybody {
                    return Ok((stored, true));
                }
                break;
            };
            let subject = found.subject.and_then(|subject| subject.object).unwrap_or_default();
            stored
                .entry(found.resource.unwrap_or_default().object_id)
                .or_default()
                .insert((found.relation, subject.object_id));
        }
    }
    Ok((stored, false))
}

struct Report<'a> {
    /// The rows that were compared with checks: none, if a description does not fit.
    rows: &'a [Row],
    differences: Vec<(&'a Row, String)>,
    misfits: Vec<Misfit>,
    /// Each with the name of its column, and whether `remedy` makes it match.
    misspellings: Vec<(&'a str, &'a Spelling<'a>, bool)>,
    /// The flags that correct all descriptions at once.
    remedy: Option<String>,
    /// Whether all relationships were searched for misspelled ids.
    is_whole: bool,
}

impl Report<'_> {
    fn is_clean(&self) -> bool {
        self.differences.is_empty() && self.misfits.is_empty() && self.misspellings.is_empty()
    }

    fn selected(&self) -> usize {
        self.rows.iter().filter(|row| row.is_selected).count()
    }

    fn to_json(&self) -> Value {
        let difference = |(row, problem): &(&Row, String)| json!({ "id": row.cells[0], "selected": row.is_selected, "problem": problem });
        let misspelling = |(column, it, has_remedy): &(&str, &Spelling<'_>, bool)| {
            let remedy = self.remedy.as_ref().filter(|_| *has_remedy);
            json!({ "column": column, "id": it.id, "cell": it.cell, "remedy": remedy })
        };
        let misfit = |it: &Misfit| json!({ "column": it.column, "problem": it.problem });
        json!({
            "rows": self.rows.len(),
            "selected": self.selected(),
            "differences": self.differences.iter().map(difference).collect::<Vec<_>>(),
            "wrong_descriptions": self.misfits.iter().map(misfit).collect::<Vec<_>>(),
            "misspellings": self.misspellings.iter().map(misspelling).collect::<Vec<_>>(),
            "remedy": self.remedy,
            "read_all_relationships": self.is_whole,
        })
    }

    fn to_lines(&self) -> Vec<String> {
        let shown = self.differences.iter().take(SHOWN);
        let mut lines: Vec<String> = shown
            .map(|(row, problem)| format!("row {}: {problem}", row.cells[0].as_deref().unwrap_or("NULL")))
            .collect();
        lines.extend(self.misfits.iter().map(|it| format!("column {}: {}", it.column, it.problem)));
        let mut kinds: BTreeMap<_, (&Spelling<'_>, u64)> = BTreeMap::new();
        for (column, it, has_remedy) in &self.misspellings {
            kinds.entry((*column, *has_remedy)).or_insert((it, 0)).1 += 1;
        }
        for ((column, has_remedy), (Spelling { id, cell, .. }, count)) in kinds {
            let rewrite = "; no column description matches them: rewrite the relationships with the table's spelling";
            let (count, rewrite) = (counted(count, "row", "rows"), if has_remedy { "" } else { rewrite });
            lines
                .push(format!("column {column}: the cluster has {id} where the table has {cell:?} ({count}){rewrite}"));
        }
        lines.extend(self.remedy.iter().map(|flags| format!("use {flags}")));
        lines.push(if self.misfits.is_empty() {
            format!(
                "compared {}, of which the filter selects {}: {}, {}",
                counted(self.rows.len() as u64, "row", "rows"),
                self.selected(),
                counted(self.differences.len() as u64, "difference", "differences"),
                counted(self.misspellings.len() as u64, "misspelled id", "misspelled ids"),
            )
        } else {
            "compared no rows, since the description does not fit the table".to_owned()
        });
        lines.extend(
            (!self.is_whole)
                .then(|| format!("only {MAX_RELATIONSHIPS} relationships were searched for misspelled ids")),
        );
        lines
    }
}
