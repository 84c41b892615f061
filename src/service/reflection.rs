//! The schema as data: what it defines, how it differs from another one, what depends on what.

use quorate_consistency::Zookie;
use quorate_core::model::{Error, Language};
use quorate_core::schema::{
    MemberRef, Reflection, ReflectionFilter, Schema, SchemaChange, computable, dependencies, diff, openfga, reflect,
    spicedb,
};

use crate::{Call, Consistency, Services};

/// An answer about the schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReflectionAnswer<T> {
    /// The answer.
    pub answer: T,
    /// The state that it is based on.
    pub zookie: Zookie,
}

/// The subjects whose relations and permissions are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ComputableQuestion {
    /// The definition of the subjects.
    pub definition: String,
    /// The member that they have; empty for the objects themselves.
    pub member: String,
    /// The prefix of the names of definitions in the answer.
    pub definition_prefix: String,
}

impl Services {
    /// What the schema defines; empty if there is none.
    pub async fn reflect_schema(
        &self,
        call: Call,
        consistency: &Consistency,
        filters: Vec<ReflectionFilter>,
    ) -> Result<ReflectionAnswer<Reflection>, Error> {
        self.about_schema(call, consistency, move |schema| reflect(schema, &filters)).await
    }

    /// The changes from the schema to the one in `text`, which need not be valid as a whole.
    pub async fn diff_schema(
        &self,
        call: Call,
        consistency: &Consistency,
        text: String,
    ) -> Result<ReflectionAnswer<Vec<SchemaChange>>, Error> {
        let other = move || match call.language {
            Language::Spicedb => spicedb::parse_unjudged(&text),
            Language::Openfga => openfga::parse(&text),
        };
        self.about_schema(call, consistency, move |schema| diff(schema, &other()?)).await
    }

    /// Which relations and permissions subjects of a kind can have.
    pub async fn computable_permissions(
        &self,
        call: Call,
        consistency: &Consistency,
        question: ComputableQuestion,
    ) -> Result<ReflectionAnswer<Vec<MemberRef>>, Error> {
        let ComputableQuestion { definition, member, definition_prefix } = question;
        self.about_schema(call, consistency, move |schema| computable(schema, &definition, &member, &definition_prefix))
            .await
    }

    /// What a permission is computed from.
    pub async fn dependent_relations(
        &self,
        call: Call,
        consistency: &Consistency,
        definition: String,
        permission: String,
    ) -> Result<ReflectionAnswer<Vec<MemberRef>>, Error> {
        self.about_schema(call, consistency, move |schema| dependencies(schema, &definition, &permission)).await
    }

    async fn about_schema<T: Send + 'static>(
        &self,
        call: Call,
        consistency: &Consistency,
        answer: impl FnOnce(&Schema) -> Result<T, Error> + Send + 'static,
    ) -> Result<ReflectionAnswer<T>, Error> {
        let read_context = self.read_context_as_asked(call, consistency).await?;
        let zookie = read_context.zookie;
        let answer = self.pool.run(call.deadline, move || answer(read_context.schema()?.schema())).await?;
        Ok(ReflectionAnswer { answer, zookie })
    }
}
