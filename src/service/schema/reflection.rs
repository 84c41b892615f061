//! Schema reflection: lists the definitions of a schema, its differences from another schema, and the dependencies
//! between its relations and permissions.

use futures::future::BoxFuture;
use quorate_consistency::Zookie;
use quorate_core::model::{Error, Language};
use quorate_core::schema::{
    MemberRef, Reflection, ReflectionFilter, Schema, SchemaChange, computable, dependencies, diff, openfga, reflect,
    spicedb,
};

use super::SchemaService;
use crate::{Call, Consistency};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReflectionAnswer<T> {
    pub answer: T,
    /// The state that it is based on.
    pub zookie: Zookie,
}

/// The subjects whose relations and permissions are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ComputableQuery {
    pub definition: String,
    /// The member that they have; empty for the objects themselves.
    pub member: String,
    /// The prefix of the names of definitions in the answer.
    pub definition_prefix: String,
}

impl SchemaService {
    /// What the schema defines; empty if there is none.
    pub fn reflect_schema<'a>(
        &'a self,
        call: Call,
        consistency: &'a Consistency,
        filters: Vec<ReflectionFilter>,
    ) -> BoxFuture<'a, Result<ReflectionAnswer<Reflection>, Error>> {
        Box::pin(async move { self.about_schema(call, consistency, move |schema| reflect(schema, &filters)).await })
    }

    /// The changes from the schema to the one in `text`, which need not be valid as a whole.
    pub fn diff_schema<'a>(
        &'a self,
        call: Call,
        consistency: &'a Consistency,
        text: String,
    ) -> BoxFuture<'a, Result<ReflectionAnswer<Vec<SchemaChange>>, Error>> {
        Box::pin(async move {
            let other = move || match call.language {
                Language::Spicedb => spicedb::parse_without_validation(&text),
                Language::Openfga => openfga::parse(&text),
            };
            self.about_schema(call, consistency, move |schema| diff(schema, &other()?)).await
        })
    }

    /// Which relations and permissions subjects of a kind can have.
    pub fn computable_permissions<'a>(
        &'a self,
        call: Call,
        consistency: &'a Consistency,
        query: ComputableQuery,
    ) -> BoxFuture<'a, Result<ReflectionAnswer<Vec<MemberRef>>, Error>> {
        Box::pin(async move {
            let ComputableQuery { definition, member, definition_prefix } = query;
            self.about_schema(call, consistency, move |schema| {
                computable(schema, &definition, &member, &definition_prefix)
            })
            .await
        })
    }

    /// What a permission is computed from.
    pub fn dependent_relations<'a>(
        &'a self,
        call: Call,
        consistency: &'a Consistency,
        definition: String,
        permission: String,
    ) -> BoxFuture<'a, Result<ReflectionAnswer<Vec<MemberRef>>, Error>> {
        Box::pin(async move {
            self.about_schema(call, consistency, move |schema| dependencies(schema, &definition, &permission)).await
        })
    }

    async fn about_schema<T: Send + 'static>(
        &self,
        call: Call,
        consistency: &Consistency,
        answer: impl FnOnce(&Schema) -> Result<T, Error> + Send + 'static,
    ) -> Result<ReflectionAnswer<T>, Error> {
        let read_context = self.backend.context_without_floors(call, consistency).await?;
        let zookie = read_context.zookie;
        let answer = self.backend.pool.run(call.deadline, move || answer(read_context.schema()?.schema())).await?;
        Ok(ReflectionAnswer { answer, zookie })
    }
}
