//! `quorate permission review`: every permission on a resource or of a subject, with the relationships that grant it and
//! the records of their writes. It is put together from lookups, explained checks and the log of relationships.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use prost_types::Struct;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, PastQuery};
use quorate_cli_common::consistency::{ConsistencyArgs, exactly};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::note;
use quorate_convert::ProofForm;
use quorate_core::caveat::ValueType;
use quorate_core::model::{ObjectId, ObjectRef, RelationName, SubjectRef, TupleKey};
use quorate_validation::text_format::relationship_syntax::{
    object_to_wire, parse_object, parse_relation, parse_subject, subject_to_wire,
};
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{
    CheckPermissionRequest, Consistency, LookupResourcesRequest, LookupSubjectsRequest, ObjectReference,
    ReflectSchemaRequest, ReflectionDefinition, ResolvedSubject, SubjectReference,
};
use quorate_wire::quorate::v1::LoggedRelationship;

use super::deleted_exclusions::DeletedExclusions;
use super::lookup::MissingContext;
use super::proof_tree::{ProofTree, ReasonKind};
use super::review_report::{self, Grant, ReportFormat};
use super::{ContextArgs, explain};
use crate::relationship::{only, read_log};

const EXAMPLES: &str = "\
Examples:
  quorate permission review payment:5
  quorate permission review payment:5 --at 2026-12-01T10:00:00Z --permission approve
  quorate permission review payment:5 --at 2026-12-01T10:00:00Z --backup /backup/quorate --format csv
  quorate permission review --subject user:tom --at 2026-12-01T10:00:00Z

For each permission, the report shows one path that grants it: the relationships, when each was written, with which key and \
why. The report also shows who deleted or weakened a ban, a flag or a suspension that would deny the permission, as far back \
as history is retained. There may be further paths; `permission expand` shows all. Without --at, the command reads the latest \
state. The whole report comes from one state; for types with a floor, that needs a key of the scope `audit`.";

const TIMEOUT: Duration = Duration::from_secs(600);
/// The most permissions in one review, which are all held in memory.
const MAX_GRANTS: usize = 100_000;
/// How often a review begins at most, if subjects are suspended meanwhile.
const ATTEMPTS: u32 = 3;
/// Permissions that are explained at the same time.
const MAX_CONCURRENT_CHECKS: usize = 8;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReviewArgs {
    /// The resource, type:id
    #[arg(value_parser = parse_object, required_unless_present = "subject", conflicts_with = "subject")]
    resource: Option<ObjectRef>,
    /// Review what this subject can do instead: type:id or type:id#relation
    #[arg(long, value_parser = parse_subject)]
    subject: Option<SubjectRef>,
    /// Only this permission or relation [default: all permissions; all relations of a type without any]
    #[arg(long, value_parser = parse_relation)]
    permission: Option<RelationName>,
    /// Format of the report
    #[arg(long, value_enum, value_name = "FORM", default_value = "table")]
    format: ReportFormat,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ReviewArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let asked = args.consistency.to_wire_or_full()?;
    let is_named = connection.past().is_some() || matches!(asked.requirement, Some(Requirement::AtExactSnapshot(_)));
    let query = ReviewQuery { connection, args: &args, asked, is_named };
    let mut reviewed = query.attempt().await?;
    // An earlier state has no answer about a subject that was suspended since. The next attempt reads a newer state.
    for _ in 1..ATTEMPTS {
        if !query.may_retry(&reviewed.grants, "SUBJECT_SUSPENDED") {
            break;
        }
        reviewed = query.attempt().await?;
    }
    review_report::print(connection, args.format, reviewed.grants?, reviewed.is_one_state)?;
    Ok(Exit::Done)
}

/// What the user has asked for.
struct ReviewQuery<'a> {
    connection: &'a ConnectionArgs,
    args: &'a ReviewArgs,
    asked: Consistency,
    /// Whether the user has named a time or an exact state. Then no other state may answer.
    is_named: bool,
}

struct Reviewed {
    grants: Result<Vec<Grant>, Failure>,
    is_one_state: bool,
}

impl ReviewQuery<'_> {
    /// Reviews the state whose schema the cluster shows now, in the first of three ways that the cluster allows.
    async fn attempt(&self) -> Result<Reviewed, Failure> {
        let cluster = self.connection.open(TIMEOUT)?;
        let request = ReflectSchemaRequest { consistency: Some(self.asked.clone()), ..ReflectSchemaRequest::default() };
        let schema = cluster.read(async |node| node.schema().reflect_schema(request.clone()).await).await?;
        let state = exactly(&schema.read_at.unwrap_or_default().token);
        let grants = self.grants(self.connection, &state, &schema.definitions).await;
        if !self.may_retry(&grants, "BELOW_FLOOR") {
            return Ok(Reviewed { grants, is_one_state: true });
        }
        // Under a floor, only queries about the past can stay at one state. These need the scope `audit`.
        let as_audit = self.connection.clone().about_past(Arc::new(PastQuery::new(None, ())));
        let grants = self.grants(&as_audit, &state, &schema.definitions).await;
        if !self.may_retry(&grants, "SCOPE_MISSING") {
            return Ok(Reviewed { grants, is_one_state: true });
        }
        // Without that scope, each query reads the state of its own moment.
        Ok(Reviewed {
            grants: self.grants(self.connection, &self.asked, &schema.definitions).await,
            is_one_state: false,
        })
    }

    /// Whether the review was refused for `reason`, and may be tried in another way.
    fn may_retry(&self, grants: &Result<Vec<Grant>, Failure>, reason: &str) -> bool {
        !self.is_named && grants.as_ref().is_err_and(|failure| failure.reason() == Some(reason))
    }

    async fn grants(
        &self,
        connection: &ConnectionArgs,
        consistency: &Consistency,
        definitions: &[ReflectionDefinition],
    ) -> Result<Vec<Grant>, Failure> {
        let review = Review {
            cluster: connection.open(TIMEOUT)?,
            consistency: consistency.clone(),
            context: self.args.context.to_wire(),
            definitions: definitions.to_vec(),
            permission: self.args.permission.clone(),
            logged: Mutex::default(),
            exclusions: DeletedExclusions::new(definitions),
        };
        let grants = review.grants(self.args).await?;
        if review.exclusions.is_incomplete() {
            note("note: not all deleted relationships could be tried, so the deletion of an exclusion may be missing");
        }
        Ok(grants)
    }
}

/// The calls of one review, all with the same consistency.
struct Review {
    cluster: Connection,
    consistency: Consistency,
    context: Option<Struct>,
    definitions: Vec<ReflectionDefinition>,
    permission: Option<RelationName>,
    /// The relationships whose writes were looked up.
    logged: Mutex<HashMap<TupleKey, LoggedRelationship>>,
    exclusions: DeletedExclusions,
}

impl Review {
    /// The permissions that `args` ask about, each with its explanation.
    async fn grants(&self, args: &ReviewArgs) -> Result<Vec<Grant>, Failure> {
        let grants = match (&args.resource, &args.subject) {
            (Some(resource), _) => self.grants_on_object(resource).await?,
            (None, Some(subject)) => self.grants_to_subject(&subject_to_wire(subject)).await?,
            (None, None) => return Err(Failure::usage("name a resource, or a subject with --subject")),
        };
        stream::iter(grants).map(|grant| self.explain(grant)).buffered(MAX_CONCURRENT_CHECKS).try_collect().await
    }

    /// The permissions of a type that are reviewed.
    fn permissions<'a>(&self, definition: &'a ReflectionDefinition) -> Vec<&'a str> {
        let permissions = definition.permissions.iter().map(|it| it.name.as_str());
        let relations = definition.relations.iter().map(|it| it.name.as_str());
        match &self.permission {
            Some(only) => permissions.chain(relations).find(|name| *name == only.as_str()).into_iter().collect(),
            None if definition.permissions.is_empty() => relations.collect(),
            None => permissions.collect(),
        }
    }

    /// The types that can have permissions. The values of attributes are subjects only in form.
    fn subject_types(&self) -> impl Iterator<Item = &str> {
        let all = self.definitions.iter().map(|definition| definition.name.as_str());
        all.filter(|name| ValueType::of_name(name).is_none())
    }

    async fn grants_on_object(&self, object: &ObjectRef) -> Result<Vec<Grant>, Failure> {
        let name = object.object_type.as_str();
        let resource = object_to_wire(object);
        let Some(definition) = self.definitions.iter().find(|definition| definition.name == name) else {
            return Err(Failure::new(format!("the schema of that state has no type `{name}`")));
        };
        // Nothing can be done with it, so it is meant as a subject.
        if definition.relations.is_empty() && definition.permissions.is_empty() {
            return self
                .grants_to_subject(&SubjectReference { object: Some(resource), ..SubjectReference::default() })
                .await;
        }
        let mut grants = Vec::new();
        let permissions = self.permissions(definition);
        self.require_permission(!permissions.is_empty())?;
        for permission in permissions {
            for subject_type in self.subject_types() {
                let request = LookupSubjectsRequest {
                    consistency: Some(self.consistency.clone()),
                    resource: Some(resource.clone()),
                    permission: permission.to_owned(),
                    subject_object_type: subject_type.to_owned(),
                    context: self.context.clone(),
                    ..LookupSubjectsRequest::default()
                };
                let found = self.cluster.read(async |node| node.permissions().lookup_subjects(request.clone()).await);
                let mut found = found.await?;
                while let Some(one) = found.message().await.map_err(CallError::in_stream)? {
                    let subject = one.subject.unwrap_or_default();
                    let excluded = one.excluded_subjects;
                    let missing =
                        |it: &ResolvedSubject| MissingContext::new(it.permissionship(), it.partial_caveat_info.clone());
                    let name = |it: &ResolvedSubject| {
                        format!("{subject_type}:{}{}", it.subject_object_id, missing(it).suffix())
                    };
                    let object = ObjectReference {
                        object_type: subject_type.to_owned(),
                        object_id: subject.subject_object_id.clone(),
                    };
                    let grant = Grant {
                        resource: resource.clone(),
                        permission: permission.to_owned(),
                        subject: SubjectReference { object: Some(object), ..SubjectReference::default() },
                        missing: missing(&subject),
                        excluded: excluded.iter().map(name).collect(),
                        through: Vec::new(),
                        deleted_exclusions: Vec::new(),
                        lifted_suspensions: Vec::new(),
                        notes: Vec::new(),
                    };
                    add(&mut grants, grant)?;
                }
            }
        }
        Ok(grants)
    }

    async fn grants_to_subject(&self, subject: &SubjectReference) -> Result<Vec<Grant>, Failure> {
        self.require_permission(self.definitions.iter().any(|definition| !self.permissions(definition).is_empty()))?;
        let mut grants = Vec::new();
        for definition in &self.definitions {
            for permission in self.permissions(definition) {
                let request = LookupResourcesRequest {
                    consistency: Some(self.consistency.clone()),
                    resource_object_type: definition.name.clone(),
                    permission: permission.to_owned(),
                    subject: Some(subject.clone()),
                    context: self.context.clone(),
                    ..LookupResourcesRequest::default()
                };
                let mut found = super::lookup::resources(&self.cluster, &request).await?;
                while let Some(one) = found.message().await.map_err(CallError::in_stream)? {
                    let grant = Grant {
                        missing: MissingContext::new(one.permissionship(), one.partial_caveat_info),
                        resource: ObjectReference {
                            object_type: definition.name.clone(),
                            object_id: one.resource_object_id,
                        },
                        permission: permission.to_owned(),
                        subject: subject.clone(),
                        excluded: Vec::new(),
                        through: Vec::new(),
                        deleted_exclusions: Vec::new(),
                        lifted_suspensions: Vec::new(),
                        notes: Vec::new(),
                    };
                    add(&mut grants, grant)?;
                }
            }
        }
        Ok(grants)
    }

    /// A misspelt permission must not look like one that nobody has.
    fn require_permission(&self, is_known: bool) -> Result<(), Failure> {
        match &self.permission {
            Some(name) if !is_known => {
                Err(Failure::new(format!("the schema of that state has no permission `{name}` there")))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Adds the relationships that grant the permission, and the deleted ones that would deny it.
    async fn explain(&self, mut grant: Grant) -> Result<Grant, Failure> {
        let mut subject = grant.subject.clone();
        // What holds for everybody holds for somebody whom no relationship names.
        if let Some(object) = subject.object.as_mut().filter(|object| object.object_id == ObjectId::WILDCARD) {
            object.object_id = format!("anybody-{:016x}", rand::random::<u64>());
        }
        let check = CheckPermissionRequest {
            consistency: Some(self.consistency.clone()),
            resource: Some(grant.resource.clone()),
            permission: grant.permission.clone(),
            subject: Some(subject),
            context: self.context.clone(),
            with_tracing: true,
        };
        let request = || ProofForm::Typed.request(check.clone());
        let answer = self.cluster.read(async |node| node.permissions().check_permission(request()).await).await?;
        let proof = answer.debug_trace.as_ref().and_then(explain::proof_in);
        for reason in proof.map(ProofTree::granting_reasons).unwrap_or_default() {
            match reason.kind {
                ReasonKind::Relationship(key) => {
                    let logged = self.logged(key).await?.filter(|logged| !grant.through.contains(logged));
                    grant.through.extend(logged);
                }
                ReasonKind::Remark => grant.notes.push(reason.text),
                ReasonKind::Excludes | ReasonKind::Irrelevant => {}
            }
        }
        grant.deleted_exclusions = self.exclusions.find(&self.cluster, &check, &answer, &grant.through).await?;
        grant.lifted_suspensions =
            self.exclusions.lifted_suspensions(&self.cluster, &self.consistency, &grant.subject).await?;
        Ok(grant)
    }

    /// A relationship with its write; `None` if it was deleted meanwhile.
    async fn logged(&self, key: TupleKey) -> Result<Option<LoggedRelationship>, Failure> {
        let known = self.logged.lock().get(&key).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let found = read_log(&self.cluster, &self.consistency, only(&key)).await?.pop();
        self.logged.lock().extend(found.clone().map(|found| (key, found)));
        Ok(found)
    }
}

fn add(grants: &mut Vec<Grant>, grant: Grant) -> Result<(), Failure> {
    if grants.len() == MAX_GRANTS {
        return Err(Failure::new(format!("there are more than {MAX_GRANTS} permissions to review"))
            .hint("choose one with --permission, or list them with `lookup-subjects` or `lookup-resources`"));
    }
    grants.push(grant);
    Ok(())
}
