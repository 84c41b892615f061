//! Refuses an OpenFGA model under which a stored ban would stop counting. A *ban* is any relationship that can turn an allow into
//! a denial, such as the membership of a barred group. A store with SpiceDB's language refuses such a schema by itself; one with
//! models must accept it, as OpenFGA does.

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::store_schema;
use quorate_core::model::{Language, SchemaVersionId, Tuple};
use quorate_core::schema::{DependencyGraph, Member, Schema, TypeMember, TypeRestriction};
use quorate_wire::authzed::v1::{ReadRelationshipsRequest, ReadSchemaRequest, RelationshipFilter};
use quorate_wire::quorate::v1::PlanSchemaRequest;
use tonic::Code;

use crate::schema_file::LoadedSchema;
use crate::version_text;

/// A model that accepts no relationship, and that a store with SpiceDB's language refuses.
const EMPTY_MODEL: &str = "model\n  schema 1.1\ntype user\n";

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct BanArgs {
    /// Accept an OpenFGA model under which stored bans stop counting
    #[arg(long)]
    lift_bans: bool,
}

impl BanArgs {
    /// Fails if writing `source` would lift a ban.
    pub(crate) async fn check_write(self, connection: &ConnectionArgs, source: &LoadedSchema) -> Result<(), Failure> {
        // The node says what is wrong with a text that does not compile.
        let Ok((Language::Openfga, new)) = store_schema::parse(&source.text) else { return Ok(()) };
        match self.active_model(connection, &source.text).await? {
            Some(old) => refuse_lifted(connection, &old, &new).await,
            None => Ok(()),
        }
    }

    /// Fails if a rollout of `version` would lift a ban.
    pub(crate) async fn check_rollout(
        self,
        connection: &ConnectionArgs,
        version: SchemaVersionId,
    ) -> Result<(), Failure> {
        let Some(old) = self.active_model(connection, EMPTY_MODEL).await? else { return Ok(()) };
        refuse_lifted(connection, &old, &version_text::compiled(connection, &version.to_string()).await?).await
    }

    /// The model to compare with; `None` if there is nothing to check. A key that may not read the model passes only if the
    /// model `new` accepts all stored relationships.
    async fn active_model(self, connection: &ConnectionArgs, new: &str) -> Result<Option<Schema>, Failure> {
        if self.lift_bans {
            return Ok(None);
        }
        let cluster = connection.open(DEFAULT_TIMEOUT)?;
        match cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await {
            Ok(read) => match store_schema::parse(&read.schema_text) {
                Ok((language, schema)) => Ok((language == Language::Openfga).then_some(schema)),
                Err(error) => Err(Failure::new(format!("the active schema cannot be read: {error}")).hint(UNCHECKED)),
            },
            // The write explains an unknown store.
            Err(error) if error.code() == Code::NotFound => Ok(None),
            Err(error) if lacks_scope(&error) && leaves_nothing_behind(&cluster, new).await => Ok(None),
            Err(error) => Err(unreadable(error)),
        }
    }
}

const UNCHECKED: &str = "the schema was not changed; --lift-bans skips the search for bans that would stop counting";

fn lacks_scope(error: &CallError) -> bool {
    error.reason().as_deref() == Some("SCOPE_MISSING")
}

fn unreadable(error: CallError) -> Failure {
    if !lacks_scope(&error) {
        return error.into();
    }
    let failure = Failure::from(error).at("cannot tell whether the model lifts a ban");
    failure.hint(format!("use a key with the scope read too; {UNCHECKED}"))
}

/// Whether all stored relationships would count under the model `text`, or the store takes no models. Needs only the scope `schema`.
async fn leaves_nothing_behind(cluster: &Connection, text: &str) -> bool {
    let request = PlanSchemaRequest { schema: text.to_owned() };
    match cluster.read(async |node| node.schema_plans().plan_schema(request.clone()).await).await {
        Ok(plan) => plan.without_effect.is_empty() && !plan.incomplete,
        Err(error) => matches!(error.code(), Code::InvalidArgument | Code::FailedPrecondition),
    }
}

/// Reads the relations in danger, and fails at the first ban that counts under `old`, but not under `new`.
async fn refuse_lifted(connection: &ConnectionArgs, old: &Schema, new: &Schema) -> Result<(), Failure> {
    let cluster = connection.open_streams()?;
    for (resource_type, relation) in narrowed_bans(old, new) {
        let request = ReadRelationshipsRequest {
            consistency: Some(fully_consistent()),
            relationship_filter: Some(RelationshipFilter {
                resource_type: resource_type.to_string(),
                optional_relation: relation.to_string(),
                ..RelationshipFilter::default()
            }),
            ..ReadRelationshipsRequest::default()
        };
        let read = cluster.read(async |node| node.permissions().read_relationships(request.clone()).await);
        let mut stream = read.await.map_err(unreadable)?;
        while let Some(found) = stream.message().await.map_err(CallError::in_stream)? {
            let ban = quorate_convert::to_stored_tuple(found.relationship.unwrap_or_default())
                .map_err(|error| Failure::new(format!("a relationship cannot be read: {error}")).hint(UNCHECKED))?;
            if let (None, Some(why)) = (why_ignored(old, &ban), why_ignored(new, &ban)) {
                let message = format!("the model is refused, since the ban `{}` would stop counting: {why}", ban.key);
                return Err(Failure::new(message).because("LIFTS_BAN").with("relationship", ban.key.to_string()).hint(
                    "first rewrite or delete such relationships, under a model that accepts both forms; or add --lift-bans, \
                     which lets in those whom they keep out",
                ));
            }
        }
    }
    Ok(())
}

/// The relations that can deny under `old`, and of which `new` may ignore a relationship.
fn narrowed_bans(old: &Schema, new: &Schema) -> Vec<TypeMember> {
    let graph = DependencyGraph::of(old);
    let keeps_parameters = |allowed: &TypeRestriction| {
        let Some(name) = &allowed.caveat else { return true };
        let Some((before, after)) = old.caveats.get(name).zip(new.caveats.get(name)) else { return false };
        before.parameters().iter().all(|(name, of)| after.parameters().get(name) == Some(of))
    };
    let mut narrowed = Vec::new();
    for (resource_type, definition) in &old.definitions {
        for (name, member) in &definition.members {
            let Some(before) = member.written() else { continue };
            let after =
                new.definitions.get(resource_type).and_then(|it| it.members.get(name)).and_then(Member::written);
            let stays = |allowed| after.is_some_and(|it| it.allowed.contains(allowed)) && keeps_parameters(allowed);
            let member = (resource_type.clone(), name.clone());
            if !before.allowed.iter().all(stays) && graph.possible_effect(member.clone()).restricts {
                narrowed.push(member);
            }
        }
    }
    narrowed
}

/// Why `tuple` has no effect under `model`; `None` if it counts.
fn why_ignored(model: &Schema, tuple: &Tuple) -> Option<String> {
    let mut without_values = tuple.clone();
    if let Some(condition) = &mut without_values.qualifiers.caveat {
        condition.context_json = Default::default();
    }
    let void =
        || "it stores a value for a parameter that its condition no longer has, or has with another type".to_owned();
    model
        .check_tuple(&without_values)
        .err()
        .map(|error| error.message)
        .or_else(|| model.is_void(&tuple.qualifiers).then(void))
}
