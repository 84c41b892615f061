//! Verifies a connector's work: compares the rows of a database with the relationships that the cluster has stored for
//! them, while both continue to change. The caller reads the rows, and waits for their changes to arrive.
//!
//! A difference may be a change that the connector has not stored yet. So further passes look at the differing rows
//! again, and only a difference that persists is reported. The first pass keeps only digests of the rows.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use quorate_core::model::Tuple;
use quorate_wire::quorate::v1 as wire;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::RowError;
use crate::row_comparison::{FAILED, RelationshipsText, text_of_row, text_of_tuples};

/// The most differences that are checked again; with more, something else is wrong.
const MAX_DIFFERENCES: usize = 10_000;
/// How many rows the cluster returns per call.
const PAGE_ROWS: u32 = 5_000;

#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of rows in the database.
    pub rows: u64,
    /// Rows whose relationships differ from those in the cluster, by table and key.
    pub differences: Vec<Difference>,
    pub has_more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    pub table: String,
    pub key: String,
    /// The relationships of the row; `None` if the database has no such row.
    pub source: Option<String>,
    /// The relationships in the cluster; `None` if it has no such row.
    pub cluster: Option<String>,
}

/// A comparison in progress. Its maps have digests of a row's table and key as their keys.
#[derive(Default)]
pub(crate) struct Verifier {
    /// A random key, so that others cannot predict the digests.
    digests: RandomState,
    passes: usize,
    rows: u64,
    has_more: bool,
    /// The rows that differed in the last pass, and in this one.
    suspects: HashMap<u64, Difference>,
    differing: HashMap<u64, Difference>,
    /// The database's rows of the current table: digests of their relationships; of suspects, also keys and texts.
    seen: HashMap<u64, u64>,
    texts: HashMap<u64, (String, RelationshipsText)>,
}

impl Verifier {
    /// The digest of a row's name, if this pass looks at the row.
    fn wanted(&self, table: &str, key: &str) -> Option<u64> {
        Some(self.digests.hash_one((table, key))).filter(|row| self.passes == 0 || self.suspects.contains_key(row))
    }

    fn digest(&self, given: &str) -> u64 {
        // Another version may give another reason for the same failure.
        self.digests.hash_one(if given.starts_with(FAILED) { FAILED } else { given })
    }

    /// Notes a row of the database. [`Self::compare`] must follow the last row of each table.
    pub(crate) fn add(&mut self, table: &str, key: &str, given: &Result<Vec<Tuple>, RowError>) {
        let Some(row) = self.wanted(table, key) else { return };
        let given = given.as_ref().map_or_else(|error| format!("{FAILED}{error}"), |tuples| text_of_tuples(tuples));
        self.seen.insert(row, self.digest(&given));
        if self.passes == 0 {
            self.rows += 1;
        } else {
            self.texts.insert(row, (key.to_owned(), given));
        }
    }

    /// Compares the noted rows with those of the cluster. Ignores stored rows with a version above `newest`. `spelling`
    /// converts a stored key to the form of the noted ones.
    pub(crate) async fn compare<C: ConnectorApi>(
        &mut self,
        cluster: &C,
        source: &str,
        table: &str,
        newest: u64,
        spelling: fn(String) -> String,
    ) -> Result<(), ConnectorError> {
        let (source, name) = (source.to_owned(), table.to_owned());
        let mut request = wire::ReadSourceRowsRequest { source, table: name, limit: PAGE_ROWS, ..Default::default() };
        loop {
            let page = cluster.rows(request.clone()).await?;
            for stored in page.rows {
                let text = text_of_row(&stored);
                let key = spelling(stored.key);
                let Some(row) = self.wanted(table, &key) else { continue };
                if self.seen.remove(&row) != Some(self.digest(&text)) && stored.version <= newest {
                    self.differs(row, table, key, Some(text));
                }
            }
            if page.cursor.is_empty() {
                break;
            }
            request.cursor = page.cursor;
        }
        std::mem::take(&mut self.seen).into_keys().for_each(|row| self.differs(row, table, String::new(), None));
        Ok(())
    }

    fn differs(&mut self, row: u64, table: &str, key: String, cluster: Option<RelationshipsText>) {
        // The first pass has no texts of the database; the next one will.
        let (key, source) = self.texts.remove(&row).map_or((key, None), |(key, given)| (key, Some(given)));
        // A row that changes all the time is never equal on both sides, but its changes arrive.
        let is_followed = |last: &Difference| self.passes > 1 && last.source != source && last.cluster != cluster;
        if self.differing.len() >= MAX_DIFFERENCES {
            self.has_more = true;
        } else if !self.suspects.get(&row).is_some_and(is_followed) {
            self.differing.insert(row, Difference { table: table.to_owned(), key, source, cluster });
        }
    }

    /// Ends a pass. Returns whether rows differed in it.
    pub(crate) fn end_pass(&mut self) -> bool {
        self.passes += 1;
        self.texts.clear();
        self.suspects = std::mem::take(&mut self.differing);
        !self.suspects.is_empty()
    }

    /// Ignores a row in all further passes.
    pub(crate) fn ignore(&mut self, table: &str, key: &str) {
        self.suspects.remove(&self.digests.hash_one((table, key)));
    }

    pub(crate) fn finish(self) -> Result<Comparison, ConnectorError> {
        if self.has_more && self.suspects.is_empty() {
            return Err(ConnectorError::Later(format!(
                "more than {MAX_DIFFERENCES} changes were on their way, so not all rows were compared; try again"
            )));
        }
        let mut differences: Vec<Difference> = self.suspects.into_values().collect();
        differences.sort();
        Ok(Comparison { rows: self.rows, differences, has_more: self.has_more })
    }
}
