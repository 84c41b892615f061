//! The results of [`Client::delete_relationships`] and [`Client::delete_object`]. Both calls wait until every node and edge
//! enforces the deletion.

use std::collections::BTreeMap;

use quorate_wire::authzed::v1::DeleteRelationshipsRequest;
use quorate_wire::quorate::v1::DeleteObjectRequest;
use quorate_wire::quorate::v1::object_service_client::ObjectServiceClient;

use crate::client::{Client, permissions, unawaited_edges};
use crate::error::Error;
use crate::internal::NodeChannel;
use crate::relationships::Pattern;
use crate::requests::Object;

/// The result of [`Client::delete_relationships`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// The first state without the relationships.
    pub zookie: String,
    /// The number of deleted relationships.
    pub deleted: u64,
    /// Up to 100 edges that run with `--max-staleness`, for which no write waits.
    pub unawaited_edges: Vec<String>,
}

/// The result of [`Client::delete_object`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedObject {
    /// The first state without the object.
    pub zookie: String,
    /// The number of deleted relationships.
    pub deleted: u64,
    /// How many deleted relationships could deny access, by relation, such as `document#banned`.
    pub lifted_restrictions: BTreeMap<String, u64>,
    /// The object is deleted, but its restrictions could not be listed.
    pub restrictions_unknown: bool,
    /// Up to 100 edges that run with `--max-staleness`, for which no write waits.
    pub unawaited_edges: Vec<String>,
}

impl Client {
    /// Deletes all relationships that match, and waits until that is enforced.
    ///
    /// ```no_run
    /// use quorate_client::{Object, Pattern};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let viewers = Pattern::resource(&Object::new("document", "plan")).relation("viewer");
    /// let count = client.delete_relationships(&viewers).await?.deleted;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the pattern has an empty part, a node refuses the deletion, or it is not enforced within the
    /// [time limit](crate::ClientBuilder::wait_timeout). See [`Error::effect`].
    pub async fn delete_relationships(&self, pattern: &Pattern) -> Result<Deleted, Error> {
        let request =
            DeleteRelationshipsRequest { relationship_filter: Some(pattern.to_filter()?), ..Default::default() };
        let call = self.keyed_write(self.wait);
        let send = |channel: NodeChannel| {
            let request = request.clone();
            async move { permissions(channel).delete_relationships(request).await }
        };
        let response = self.send(&call, send).await.map_err(|error| call.error(error))?;
        let (unawaited_edges, answer) = (unawaited_edges(&response), response.into_inner());
        let zookie = answer.deleted_at.unwrap_or_default().token;
        Ok(Deleted { zookie, deleted: answer.relationships_deleted_count, unawaited_edges })
    }

    /// Deletes every relationship that has the object as its resource or subject, bans too, and waits until that is enforced.
    ///
    /// ```no_run
    /// use quorate_client::Object;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.delete_object(&Object::new("document", "plan")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the id is empty or `*`, a node refuses the deletion, or it is not enforced within the
    /// [time limit](crate::ClientBuilder::wait_timeout). See [`Error::effect`].
    pub async fn delete_object(&self, object: &Object) -> Result<DeletedObject, Error> {
        let request = DeleteObjectRequest { object: Some(object.to_single()?), dry_run: false };
        let call = self.keyed_write(self.wait);
        let send = |channel: NodeChannel| {
            let request = request.clone();
            async move { ObjectServiceClient::new(channel).delete_object(request).await }
        };
        let response = self.send(&call, send).await.map_err(|error| call.error(error))?;
        let (unawaited_edges, answer) = (unawaited_edges(&response), response.into_inner());
        Ok(DeletedObject {
            zookie: answer.zookie,
            deleted: answer.deleted,
            lifted_restrictions: answer.lifted_restrictions.into_iter().map(|it| (it.relation, it.count)).collect(),
            restrictions_unknown: answer.restrictions_unknown,
            unawaited_edges,
        })
    }
}
