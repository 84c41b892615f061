//! Determines which relations an enforcement point (a process that answers checks from its own replica) must replicate
//! for its *questions* (the permissions that it answers), and the schema that they are evaluated under. Also reads the
//! relationships of those relations in pages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{Error, Language, RelationName, Rollout, TupleFilter, TupleKey, TypeName};
use quorate_core::schema::{Question, Schema, matters, stored_for, stored_for_known};
use quorate_storage::store::{ReadView, TupleRow};

use super::messages::FollowedSchema;
use crate::backend::ReadContext;
use crate::schema_cache::ReadySchema;

/// Relationships that are read at once.
const TUPLES_AT_ONCE: usize = 500;
/// Rows that are read at once for them, whether they match or not.
const ROWS_AT_ONCE: usize = 50_000;

/// Relations whose relationships are all held.
pub(super) type Relations = BTreeSet<(TypeName, RelationName)>;

/// What a point needs at one state.
pub(super) struct RelationScope {
    pub(super) relations: Relations,
    pub(super) schemas: ActiveSchemas,
    pub(super) schema: FollowedSchema,
}

/// The schemas that apply at one state: the active one, and one that is being rolled out.
pub(super) struct ActiveSchemas(Vec<Arc<ReadySchema>>);

impl ActiveSchemas {
    pub(super) fn types(&self) -> impl Iterator<Item = &TypeName> {
        self.0.iter().flat_map(|ready| ready.schema().definitions.keys())
    }

    /// Whether these could allow something that the `next` ones do not allow.
    pub(super) fn change_matters(&self, next: &Self) -> bool {
        self.0.iter().any(|before| next.0.iter().any(|after| matters(before.schema(), after.schema())))
    }
}

/// What `questions` need at the state of `read_context`. With `strict`, all of them must be valid there. Otherwise an
/// invalid one needs nothing: a later schema may lack what an earlier one had.
pub(super) fn needed(read_context: &ReadContext, questions: &[Question], strict: bool) -> Result<RelationScope, Error> {
    let active = read_context.active_schema()?;
    let mut schemas = vec![Arc::clone(&active)];
    let mut relations = BTreeSet::new();
    let mut add = |schema: &Schema| -> Result<(), Error> {
        relations.extend(if strict { stored_for(schema, questions)? } else { stored_for_known(schema, questions) });
        Ok(())
    };
    add(active.schema())?;
    let mut rollout: Option<(Rollout, Arc<str>)> = None;
    if let Some((found, version)) = read_context.rollout() {
        let ready = read_context.ready(version)?;
        add(ready.schema())?;
        rollout = Some((found, Arc::clone(&ready.text)));
        schemas.push(ready);
    }
    let stored = read_context.view.metadata().schema()?;
    let schema = FollowedSchema {
        index: read_context.view.revision(),
        written_at: active.revision.unwrap_or_default(),
        text: Arc::clone(&active.text),
        language: stored.map_or(Language::Spicedb, |stored| stored.language),
        rollout,
        reloads: false,
        adds: false,
        relations: relations.clone(),
    };
    Ok(RelationScope { relations, schemas: ActiveSchemas(schemas), schema })
}

/// The relations by type: relationships are stored by type, so each type is read once.
pub(super) fn by_type(relations: &Relations) -> BTreeMap<TypeName, BTreeSet<RelationName>> {
    let mut types: BTreeMap<TypeName, BTreeSet<RelationName>> = BTreeMap::new();
    for (resource_type, relation) in relations {
        types.entry(resource_type.clone()).or_default().insert(relation.clone());
    }
    types
}

/// Some relationships of a type, those of `relations`, and the position to continue after; `None` at the end.
pub(super) fn page(
    view: &dyn ReadView,
    resource_type: &TypeName,
    relations: &BTreeSet<RelationName>,
    after: Option<&TupleKey>,
) -> Result<(Vec<TupleRow>, Option<TupleKey>), Error> {
    let filter = TupleFilter { resource_type: Some(resource_type.clone()), ..TupleFilter::default() };
    let mut page: Vec<TupleRow> = Vec::new();
    let passed = view.tuples().scan_some(&filter, after, ROWS_AT_ONCE, &mut |row| {
        if relations.contains(&row.tuple.key.relation) {
            page.push(row);
        }
        if page.len() < TUPLES_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    let full = page.last().filter(|_| page.len() == TUPLES_AT_ONCE);
    let next = full.map(|last| last.tuple.key.clone()).or(passed);
    Ok((page, next))
}
