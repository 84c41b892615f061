//! Serves OpenFGA's `Expand`: expands a relation on an object by one level. Computed relations are named, but not
//! expanded.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use futures::future::BoxFuture;
use quorate_consistency::AnswerTypes;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode, ObjectRef, RelationName, SubjectRef, TimestampMs};
use quorate_core::schema::{Member, Rewrite, Schema, TypeRestriction};

use super::{ModelAnswer, OpenfgaError, OpenfgaService, QueryOptions, validation};
use crate::Call;
use crate::backend::{ReadContext, ReadPath};

/// Limit of users in one tree.
const USERS: usize = 100_000;

/// A node of the tree, about a relation on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    pub object: ObjectRef,
    /// The relation, which is the same in all nodes.
    pub relation: RelationName,
    /// The users, or the rule that determines them.
    pub body: TreeBody,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TreeBody {
    /// The users that relationships name, in order.
    Users(Vec<SubjectRef>),
    /// The users with another relation of the same object.
    Computed(RelationName),
    /// The users with a relation of the objects that another relation names.
    From {
        /// The relation that names the objects.
        tupleset: RelationName,
        /// The objects, and the relation of each.
        computed: Vec<(ObjectRef, RelationName)>,
    },
    /// Any of these.
    Union(Vec<Tree>),
    /// All of these.
    Intersection(Vec<Tree>),
    /// The first without the second.
    Difference(Box<(Tree, Tree)>),
}

impl OpenfgaService {
    /// Expands a relation on an object.
    pub fn expand(
        &self,
        call: Call,
        options: QueryOptions,
        object: ObjectRef,
        relation: RelationName,
    ) -> BoxFuture<'_, Result<ModelAnswer<Tree>, OpenfgaError>> {
        Box::pin(async move {
            let QueryOptions { model, consistency, contextual, context: _ } = options;
            let model_context = self
                .model_context(call, &consistency, AnswerTypes::Type(&object.object_type), model, ReadPath::Local)
                .await?;
            let model_context = self.rolled_out(call, model_context, |rollout| rollout.has(&object)).await?;
            let fits = validation::object(model_context.ready.schema(), &object, &relation);
            fits.map_err(|problem| OpenfgaError::Validation(problem.to_string()))?;
            model_context.read_context.silent.refuse(model_context.ready.schema(), &object.object_type, &relation)?;
            let model_context = model_context.with(contextual)?;
            let read_context = model_context.read_context.clone();
            let ready = model_context.ready.clone();
            let grow = move |_: &CancelToken| {
                read_context.certain_tree(|now| {
                    let at = (object.clone(), relation.clone());
                    TreeBuilder { schema: ready.schema(), read_context: &read_context, at, now }.tree()
                })
            };
            let tree = self.backend.pool.evaluate(call.deadline, grow).await?;
            Ok(model_context.answer(tree))
        })
    }
}

struct TreeBuilder<'a> {
    schema: &'a Schema,
    read_context: &'a ReadContext,
    at: (ObjectRef, RelationName),
    now: TimestampMs,
}

impl TreeBuilder<'_> {
    fn tree(&self) -> Result<Tree, Error> {
        match self.schema.member(self.at.0.object_type.as_str(), self.at.1.as_str()) {
            Some(Member::Permission(permission)) => self.node(&permission.rewrite),
            Some(Member::Relation(_)) | None => self.node(&Rewrite::Written),
        }
    }

    /// Recursion is bounded by the depth of a rewrite.
    fn node(&self, rewrite: &Rewrite) -> Result<Tree, Error> {
        let each =
            |operands: &[Rewrite]| operands.iter().map(|operand| self.node(operand)).collect::<Result<Vec<_>, Error>>();
        let body = match rewrite {
            Rewrite::Written => TreeBody::Users(self.users(&self.at.1)?.into_iter().collect()),
            Rewrite::Computed(name) => TreeBody::Computed(name.clone()),
            Rewrite::Arrow { tupleset, target, kind: _ } => {
                let objects = self.users(tupleset)?.into_iter().map(|user| (user.object, target.clone()));
                TreeBody::From { tupleset: tupleset.clone(), computed: objects.collect() }
            }
            Rewrite::Union(operands) => TreeBody::Union(each(operands)?),
            Rewrite::Intersection(operands) => TreeBody::Intersection(each(operands)?),
            Rewrite::Exclusion(base, removed) => {
                TreeBody::Difference(Box::new((self.node(base)?, self.node(removed)?)))
            }
            // The language cannot express these.
            Rewrite::Nil | Rewrite::Itself | Rewrite::Call(_) => TreeBody::Users(Vec::new()),
        };
        let (object, relation) = self.at.clone();
        Ok(Tree { object, relation, body })
    }

    /// The users in relationships that the model accepts. Conditions are not evaluated.
    fn users(&self, relation: &RelationName) -> Result<BTreeSet<SubjectRef>, Error> {
        let object = &self.at.0;
        let written = self.schema.member(object.object_type.as_str(), relation.as_str()).and_then(Member::written);
        let allowed: &[TypeRestriction] = written.map(|relation| relation.allowed.as_slice()).unwrap_or_default();
        let mut users = BTreeSet::new();
        let mut failed = Ok(());
        self.read_context.view.tuples().subjects(object, relation, &mut |row| {
            let covers = |it: &TypeRestriction| {
                it.covers(row.subject_type, row.subject_id, row.subject_relation, row.qualifiers)
            };
            let counts = allowed.iter().any(covers) && !self.schema.is_void(row.qualifiers);
            if counts && !row.qualifiers.expired(self.now) {
                let relation = row.subject_relation.unwrap_or_default();
                match SubjectRef::kept(row.subject_type, row.subject_id, relation) {
                    Ok(user) => _ = users.insert(user),
                    Err(error) => failed = Err(Error::new(ErrorCode::Internal, error.to_string())),
                }
            }
            if users.len() > USERS {
                let message = format!("more than {USERS} users stand in the tree, which is too many for one answer");
                failed = Err(Error::new(ErrorCode::DepthExceeded, message));
            }
            if failed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        failed.map(|()| users)
    }
}
