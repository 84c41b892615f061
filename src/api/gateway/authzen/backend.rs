//! Calls the gRPC services on behalf of one AuthZEN request.

use http::{Extensions, HeaderMap};
use parking_lot::Mutex;
use quorate_convert::{RequiredFreshness, from_consistency};
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Language, RelationName, TypeName};
use quorate_gate::authzen::CONSISTENCY;
use quorate_gate::{
    Answer, Answers, Cause, Decide, DecisionError, FoundObjects, Freshness, Page, PagedLookup, QueryContext,
    SearchPage, bulk_check_request, check_request,
};
use quorate_runtime::sharing::Client;
use quorate_service::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use quorate_wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use tonic::{Request, Status};

use super::model::NamedModel;
use crate::audit::PeerAddress;
use crate::auth::{Admission, RequireKey};
use crate::deadline::{Arrival, arrival};
use crate::gateway::dispatch::{Services, metadata};
use crate::methods::Method;
use crate::shared_checks::SharedChecks;
use crate::store_selector::{LanguageLookup, StoreSelector};

/// The calls that answer queries.
pub(super) const CHECK: &str = "/authzed.api.v1.PermissionsService/CheckPermission";
pub(super) const CHECKS: &str = "/authzed.api.v1.PermissionsService/CheckBulkPermissions";
pub(super) const RESOURCES: &str = "/authzed.api.v1.PermissionsService/LookupResources";
pub(super) const SUBJECTS: &str = "/authzed.api.v1.PermissionsService/LookupSubjects";
pub(super) const SCHEMA: &str = "/authzed.api.v1.SchemaService/ReflectSchema";

/// One request, with its client's identity.
pub(super) struct GrpcBackend {
    services: Services,
    key: RequireKey,
    headers: HeaderMap,
    extensions: Extensions,
    /// The schema language of the store.
    language: Language,
    /// The model that decides, if it need not be the latest.
    model: Option<NamedModel>,
    /// The admission of the request when it arrived. It is valid for the first call only; each further call is admitted
    /// again.
    admitted: Mutex<Option<Admission>>,
    pub(super) client: Client,
}

impl GrpcBackend {
    /// Begins a request with these `headers` and its connection's `extensions`, if its key may make the call `first`.
    pub(super) fn begin(
        services: &Services,
        key: &RequireKey,
        headers: HeaderMap,
        extensions: Extensions,
        first: &str,
    ) -> Result<Self, Status> {
        let admission = key.begin(&headers, &extensions, Method::at(first))?;
        let client = admission.permit.client().clone();
        let admitted = Mutex::new(Some(admission));
        let services = services.clone();
        let key = key.clone();
        let language = Language::Spicedb;
        Ok(Self { services, key, headers, extensions, language, model: None, admitted, client })
    }

    /// Looks up the schema language of the store, and sets it, with the model that the request names.
    pub(super) async fn in_language(self, languages: &LanguageLookup) -> Result<Self, DecisionError> {
        let called = self.admitted.lock().as_ref().map(|admission| admission.called.clone());
        let asked = StoreSelector::from_call_info(&metadata(&self.headers), called.as_ref());
        let (language, store) = languages(&self.headers, asked).await.map_err(DecisionError::from)?;
        let model = match language {
            Language::Openfga => NamedModel::find(&self.headers, store)?,
            Language::Spicedb => None,
        };
        Ok(Self { language, model, ..self })
    }

    /// Refuses a search that names a model: its pages would need lists that begin in the middle.
    fn search_by_latest(&self) -> Result<(), DecisionError> {
        const MESSAGE: &str = "this search always uses the latest model; omit the header \
                               Openfga-Authorization-Model-Id, or use ListObjects or ListUsers of openfga.v1";
        if self.model.is_some() { Err(DecisionError::new(Cause::Malformed, MESSAGE)) } else { Ok(()) }
    }

    /// The mode in the message of a call. Without one, the headers and the node's default decide. That default never weakens
    /// a store with OpenFGA's models.
    pub(super) fn consistency(&self, freshness: &Freshness) -> Option<wire::Consistency> {
        let says_nothing = self.headers.get(CONSISTENCY).is_none_or(|mode| mode.is_empty());
        match (freshness, self.language) {
            (Freshness::Fast, Language::Spicedb) if says_nothing => None,
            (Freshness::Fast, Language::Openfga) if says_nothing => {
                Some(from_consistency(Freshness::Full(None).consistency()))
            }
            (freshness, _) => Some(from_consistency(freshness.consistency())),
        }
    }

    fn permissions(&self) -> PermissionsServiceClient<Services> {
        // The services limit their answers already, so a second limit here has no use.
        PermissionsServiceClient::new(self.services.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(super) fn openfga(&self) -> OpenFgaServiceClient<Services> {
        OpenFgaServiceClient::new(self.services.clone()).max_decoding_message_size(usize::MAX)
    }

    /// Makes the request for the call at `path` with this message.
    pub(super) fn request<T>(&self, path: &str, message: T) -> Result<Request<T>, DecisionError> {
        self.admit(path, message).map_err(|status| DecisionError::from_status(&status))
    }

    /// The same, with a refusal as the services would state it.
    fn admit<T>(&self, path: &str, message: T) -> Result<Request<T>, Status> {
        let method = Method::at(path);
        let is_for_this_call = |admission: &Admission| {
            admission.called.method.zip(method).is_some_and(|(a, b)| a.full_name == b.full_name)
        };
        let known = self.admitted.lock().take().filter(is_for_this_call);
        let admitted = known.map_or_else(|| self.key.begin(&self.headers, &self.extensions, method), Ok);
        let Admission { called, permit } = admitted?;
        let mut request = Request::new(message);
        *request.metadata_mut() = metadata(&self.headers);
        // A list of zookies becomes its newest, which a further page can name beside its exact state.
        let required = RequiredFreshness::of_metadata(request.metadata()).map_err(crate::to_status)?;
        required.add_to(request.metadata_mut());
        request.extensions_mut().insert(called);
        request.extensions_mut().insert(permit);
        request.extensions_mut().insert(Arrival(arrival(&self.extensions)));
        // The services cannot see the client's connection.
        if let Some(peer) = self.extensions.get::<PeerAddress>() {
            request.extensions_mut().insert(*peer);
        }
        Ok(request)
    }
}

impl Decide for GrpcBackend {
    fn language(&self) -> Language {
        self.language
    }

    async fn check(&self, query: CheckItem, asking: &QueryContext<'_>) -> Result<Answer, DecisionError> {
        if let Some(model) = &self.model {
            let Answers { decisions, zookie } = model.check_all(self, vec![query], asking).await?;
            let decision = decisions.into_iter().next();
            let decision = decision.unwrap_or_else(|| Err(DecisionError::unavailable("the query was not answered")))?;
            return Ok(Answer { decision, zookie });
        }
        let request = self.request(CHECK, check_request(&query, self.consistency(&asking.freshness)))?;
        let answer =
            self.permissions().check_permission(request).await.map_err(|status| DecisionError::from_status(&status))?;
        Answer::try_from(answer.into_inner())
    }

    async fn check_all(&self, queries: Vec<CheckItem>, asking: &QueryContext<'_>) -> Result<Answers, DecisionError> {
        if let Some(model) = &self.model {
            return model.check_all(self, queries, asking).await;
        }
        let message = bulk_check_request(&[], self.consistency(&asking.freshness));
        let mut request = self.request(CHECKS, message)?;
        request.extensions_mut().insert(SharedChecks(queries.into()));
        let answer = self
            .permissions()
            .check_bulk_permissions(request)
            .await
            .map_err(|status| DecisionError::from_status(&status))?;
        Ok(Answers::from(answer.into_inner()))
    }

    async fn resources(
        &self,
        query: ResourceQuery,
        given: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        self.search_by_latest()?;
        let consistency = self.consistency(&asking.freshness);
        let call = move |message: wire::LookupResourcesRequest, page: SearchPage| {
            let request = self.admit(RESOURCES, message).map(|request| page.add_to(request));
            let mut client = self.permissions();
            async move { client.lookup_resources(request?).await }
        };
        let lookup = PagedLookup { query, context: given, page, consistency };
        lookup.resources(call).await.map_err(|status| DecisionError::from_status(&status))
    }

    async fn subjects(
        &self,
        query: SubjectQuery,
        given: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        self.search_by_latest()?;
        let consistency = self.consistency(&asking.freshness);
        let call = move |message: wire::LookupSubjectsRequest, page: SearchPage| {
            let request = self.admit(SUBJECTS, message).map(|request| page.add_to(request));
            let mut client = self.permissions();
            async move { client.lookup_subjects(request?).await }
        };
        let lookup = PagedLookup { query, context: given, page, consistency };
        lookup.subjects(call).await.map_err(|status| DecisionError::from_status(&status))
    }

    async fn permissions(&self, of: &TypeName, asking: &QueryContext<'_>) -> Result<Vec<RelationName>, DecisionError> {
        if let Some(model) = &self.model {
            return model.relations(self, of).await;
        }
        let message = wire::ReflectSchemaRequest {
            consistency: self.consistency(&asking.freshness),
            // The filter matches by prefix.
            optional_filters: vec![wire::ReflectionSchemaFilter {
                optional_definition_name_filter: of.to_string(),
                ..wire::ReflectionSchemaFilter::default()
            }],
        };
        let request = self.request(SCHEMA, message)?;
        let mut schemas = SchemaServiceClient::new(self.services.clone()).max_decoding_message_size(usize::MAX);
        let answer = schemas.reflect_schema(request).await.map_err(|status| DecisionError::from_status(&status))?;
        let definition = answer.into_inner().definitions.into_iter().find(|definition| definition.name == of.as_str());
        let Some(definition) = definition else { return Ok(Vec::new()) };
        let mut names: Vec<String> = definition.permissions.into_iter().map(|permission| permission.name).collect();
        if names.is_empty() || self.language == Language::Openfga {
            names.extend(definition.relations.into_iter().map(|relation| relation.name));
        }
        let name =
            |name: &String| RelationName::kept(name).map_err(|error| DecisionError::unavailable(error.to_string()));
        names.iter().map(name).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Error, ErrorCode};

    use super::*;
    use crate::to_status;

    /// An edge, which has the errors themselves, must answer the same as a node, which sees only their statuses.
    #[test]
    fn a_status_maps_to_the_same_result_as_its_error() {
        use ErrorCode as E;
        for code in [
            E::InvalidArgument,
            E::SchemaNotFound,
            E::UnknownDefinition,
            E::UnknownRelation,
            E::NotAPermission,
            E::UnknownCaveat,
            E::CaveatEvaluation,
            E::CaveatParameterType,
            E::InvalidSubjectType,
            E::WildcardNotAllowed,
            E::TooManyChecks,
            E::InvalidCursor,
            E::InvalidZookie,
            E::ZookieFromFuture,
            E::RevisionExpired,
            E::BelowFloor,
            E::Unsupported,
            E::UnknownSchemaVersion,
            E::UnknownStore,
            E::StoreGone,
            E::DepthExceeded,
            E::WrongState,
            E::Unauthenticated,
            E::PermissionDenied,
            E::ScopeMissing,
            E::Unavailable,
            E::DeadlineExceeded,
            E::ResourceExhausted,
            E::RateLimited,
            E::Internal,
        ] {
            assert_eq!(
                DecisionError::from_status(&to_status(Error::new(code, "why"))).cause,
                Cause::from_code(code),
                "{code:?}"
            );
        }
    }
}
