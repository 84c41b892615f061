//! A stub of the trait `Decide` for tests, with fixed answers.

use http::HeaderMap;
use parking_lot::Mutex;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, EnforcementMode, Language, ObjectId, ObjectRef, RelationName, TypeName};

use crate::decide::{Answer, Answers, Cause, Decide, DecisionError, FoundObjects, Freshness, Page, QueryContext};

/// The state that it answers from.
pub(crate) const ZOOKIE: &str = "zookie-7";

/// Allows the queries listed as `resource#permission@subject`, and records all queries.
#[derive(Debug, Default)]
pub(crate) struct FixedDecider {
    pub(crate) allowed: Vec<&'static str>,
    /// The reason for not answering.
    pub(crate) silent: Option<Cause>,
    /// It never answers.
    pub(crate) hangs: bool,
    /// Whether the store has OpenFGA's models.
    pub(crate) is_openfga: bool,
    /// The enforcement mode, if it is not the default.
    pub(crate) mode: Option<EnforcementMode>,
    pub(crate) asked: Mutex<Vec<String>>,
    /// The contexts of queries that had one, as JSON.
    pub(crate) contexts: Mutex<Vec<String>>,
    pub(crate) freshness: Mutex<Option<Freshness>>,
}

impl FixedDecider {
    pub(crate) fn allowing(allowed: &[&'static str]) -> Self {
        Self { allowed: allowed.to_vec(), ..Self::default() }
    }

    pub(crate) fn silent(cause: Cause) -> Self {
        Self { silent: Some(cause), ..Self::default() }
    }

    async fn begin(&self, asking: &QueryContext<'_>) -> Result<(), DecisionError> {
        *self.freshness.lock() = Some(asking.freshness.clone());
        if self.hangs {
            std::future::pending::<()>().await;
        }
        self.silent.map_or(Ok(()), |cause| Err(DecisionError::new(cause, "told to say nothing")))
    }

    fn evaluate(&self, item: &CheckItem) -> Result<Decision, DecisionError> {
        let text = text(item);
        self.asked.lock().push(text.clone());
        if item.resource.object_type.as_str() == "nothing" {
            return Err(DecisionError::new(Cause::Unknown, "there is no type `nothing`"));
        }
        Ok(if self.allowed.contains(&text.as_str()) { Decision::Allowed } else { Decision::Denied })
    }
}

/// `resource#permission@subject`.
pub(crate) fn text(item: &CheckItem) -> String {
    format!("{}#{}@{}", item.resource, item.permission, item.subject)
}

/// Headers as a gateway sends them.
pub(crate) fn headers(given: &[(&str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let name = http::HeaderName::try_from(*name).expect("a name");
        headers.append(name, http::HeaderValue::from_bytes(value.as_bytes()).expect("a value"));
    }
    headers
}

impl Decide for FixedDecider {
    fn mode(&self, _: &TypeName, _: Option<&ObjectRef>) -> EnforcementMode {
        self.mode.unwrap_or(EnforcementMode::Enforce)
    }

    fn language(&self) -> Language {
        if self.is_openfga { Language::Openfga } else { Language::Spicedb }
    }

    async fn check(&self, query: CheckItem, asking: &QueryContext<'_>) -> Result<Answer, DecisionError> {
        self.begin(asking).await?;
        if !query.context.is_empty() {
            self.contexts.lock().push(query.context.to_json_text());
        }
        match query.resource.object_id.as_str() {
            "slow" => std::future::pending().await,
            "fenced" => Err(DecisionError::unavailable("fenced")),
            _ => Ok(Answer { decision: self.evaluate(&query)?, zookie: ZOOKIE.to_owned() }),
        }
    }

    async fn check_all(&self, queries: Vec<CheckItem>, asking: &QueryContext<'_>) -> Result<Answers, DecisionError> {
        self.begin(asking).await?;
        let decisions = queries.iter().map(|query| self.evaluate(query)).collect();
        Ok(Answers { decisions, zookie: ZOOKIE.to_owned() })
    }

    async fn resources(
        &self,
        query: ResourceQuery,
        _: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        self.begin(asking).await?;
        let end = format!("#{}@{}", query.permission, query.subject);
        let begin = format!("{}:", query.resource_type);
        let ids = self.allowed.iter().filter_map(|fact| fact.strip_suffix(end.as_str())?.strip_prefix(begin.as_str()));
        let after = page.token.and_then(|token| token.parse().ok()).unwrap_or(0);
        let mut ids: Vec<ObjectId> = ids.skip(after).map(|id| ObjectId::kept(id).expect("valid")).collect();
        let limit = page.limit.unwrap_or(usize::MAX);
        let next = (ids.len() > limit).then(|| (after + limit).to_string());
        ids.truncate(limit);
        Ok(FoundObjects { ids, everybody_but: None, next, zookie: ZOOKIE.to_owned() })
    }

    async fn subjects(
        &self,
        query: SubjectQuery,
        _: CaveatContext,
        _: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        self.begin(asking).await?;
        let begin = format!("{}#{}@{}:", query.resource, query.permission, query.subject_type);
        let ids = self.allowed.iter().filter_map(|fact| fact.strip_prefix(begin.as_str()));
        let ids: Vec<ObjectId> = ids.map(|id| ObjectId::new(id).expect("valid")).collect();
        let everybody = ids.iter().any(ObjectId::is_wildcard);
        let ids = ids.into_iter().filter(|id| !id.is_wildcard()).collect();
        Ok(FoundObjects { ids, everybody_but: everybody.then(Vec::new), next: None, zookie: ZOOKIE.to_owned() })
    }

    async fn permissions(&self, of: &TypeName, asking: &QueryContext<'_>) -> Result<Vec<RelationName>, DecisionError> {
        self.begin(asking).await?;
        if of.as_str() == "nothing" {
            return Err(DecisionError::new(Cause::Unknown, "there is no type `nothing`"));
        }
        Ok(["view", "edit"].map(|name| RelationName::new(name).expect("valid")).to_vec())
    }
}
