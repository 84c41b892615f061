//! Finds the permissions that `quorate permission review` reports, by lookups.

use prost_types::Struct;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_core::caveat::ValueType;
use quorate_core::model::{RelationName, TypeName};
use quorate_wire::authzed::v1::{
    Consistency, Cursor, LookupResourcesRequest, LookupSubjectsRequest, ObjectReference, ReadRelationshipsRequest,
    ReflectionDefinition, RelationshipFilter, ResolvedSubject, SubjectReference,
};

use super::lookup::MissingContext;
use super::review_report::Grant;

/// The most permissions of one resource or subject, which are all held in memory.
const MAX_GRANTS: usize = 100_000;
/// The relationships that are read at a time to find the resources of a type.
const PAGE_RELATIONSHIPS: u32 = 1_000;

/// The calls of one review, all with the same consistency.
pub(super) struct Review {
    pub(super) cluster: Connection,
    pub(super) consistency: Consistency,
    pub(super) context: Option<Struct>,
    pub(super) definitions: Vec<ReflectionDefinition>,
    pub(super) permission: Option<RelationName>,
}

/// Lists the resources of a type that have relationships, each once.
pub(super) struct Resources {
    /// `None` at the end.
    request: Option<ReadRelationshipsRequest>,
    last: Option<ObjectReference>,
}

impl Resources {
    /// The next resources, which may be none; `None` at the end.
    pub(super) async fn next_page(&mut self, cluster: &Connection) -> Result<Option<Vec<ObjectReference>>, Failure> {
        let Some(request) = self.request.take() else { return Ok(None) };
        let mut stream =
            cluster.read(async |node| node.permissions().read_relationships(request.clone()).await).await?;
        let (mut resources, mut count) = (Vec::new(), 0);
        let mut cursor: Option<Cursor> = None;
        while let Some(item) = stream.message().await.map_err(CallError::in_stream)? {
            count += 1;
            cursor = item.after_result_cursor;
            // Relationships come in the order of their resources.
            let resource = item.relationship.and_then(|relationship| relationship.resource);
            if resource != self.last {
                resources.extend(resource.clone());
                self.last = resource;
            }
        }
        self.request =
            (count == PAGE_RELATIONSHIPS).then_some(ReadRelationshipsRequest { optional_cursor: cursor, ..request });
        Ok(Some(resources))
    }
}

impl Review {
    pub(super) fn resources(&self, resource_type: &TypeName) -> Result<Resources, Failure> {
        let permissions = self.permissions(self.definition(resource_type.as_str())?);
        self.require_permission(!permissions.is_empty())?;
        if permissions.is_empty() {
            return Err(Failure::usage(format!("`{resource_type}` has no relations and no permissions"))
                .hint("to review what one subject can do, use --subject"));
        }
        let filter = RelationshipFilter { resource_type: resource_type.to_string(), ..RelationshipFilter::default() };
        let request = ReadRelationshipsRequest {
            consistency: Some(self.consistency.clone()),
            relationship_filter: Some(filter),
            optional_limit: PAGE_RELATIONSHIPS,
            ..ReadRelationshipsRequest::default()
        };
        Ok(Resources { request: Some(request), last: None })
    }

    fn definition(&self, name: &str) -> Result<&ReflectionDefinition, Failure> {
        let found = self.definitions.iter().find(|definition| definition.name == name);
        found.ok_or_else(|| Failure::new(format!("the schema of that state has no type `{name}`")))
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

    pub(super) async fn grants_on_object(&self, resource: ObjectReference) -> Result<Vec<Grant>, Failure> {
        let definition = self.definition(&resource.object_type)?;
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

    pub(super) async fn grants_to_subject(&self, subject: &SubjectReference) -> Result<Vec<Grant>, Failure> {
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
}

fn add(grants: &mut Vec<Grant>, grant: Grant) -> Result<(), Failure> {
    if grants.len() == MAX_GRANTS {
        return Err(Failure::new(format!("there are more than {MAX_GRANTS} permissions to review"))
            .hint("choose one with --permission, or list them with `lookup-subjects` or `lookup-resources`"));
    }
    grants.push(grant);
    Ok(())
}
