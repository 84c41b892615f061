//! Sets one relation of one resource to exactly the given subjects.

use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1::{RelationSubject, SetRelationRequest};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::requests::{Object, Subject, Write};

impl Client {
    /// Makes `subjects` the only ones in a relation of a resource, in one atomic write, and waits until that is enforced. Returns
    /// the zookie of the write. For caveats, expirations and preconditions, use [`Write::replace_relation`].
    ///
    /// ```no_run
    /// use quorate_client::Object;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.set_relation(&Object::new("document", "plan"), "owner", [&Object::new("user", "bob")]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the relation has more than 1,000 subjects before or after, a node refuses the write, or it is not enforced within the
    /// [time limit](crate::ClientBuilder::wait_timeout). See [`Error::effect`].
    pub async fn set_relation(
        &self,
        resource: &Object,
        relation: &str,
        subjects: impl IntoIterator<Item = impl Into<Subject>>,
    ) -> Result<String, Error> {
        let write = subjects.into_iter().fold(Write::new(), |write, subject| write.touch(resource, relation, subject));
        self.write(&write.replace_relation(resource, relation)).await
    }
}

/// The request for a write whose touches replace all subjects of `relation`.
pub(crate) fn to_set_request(
    write: &wire::WriteRelationshipsRequest,
    (resource, relation): &(Object, String),
) -> Result<SetRelationRequest, Error> {
    let resource = Some(resource.to_single()?);
    let to_subject = |update: &wire::RelationshipUpdate| match update.relationship.clone() {
        Some(touched)
            if update.operation() == Operation::Touch
                && touched.resource == resource
                && touched.relation == *relation =>
        {
            Ok(RelationSubject {
                subject: touched.subject,
                caveat: touched.optional_caveat,
                expires_at: touched.optional_expires_at,
            })
        }
        Some(_) | None => {
            Err(Error::new(ErrorKind::InvalidInput, "a write that replaces a relation can only touch that relation"))
        }
    };
    Ok(SetRelationRequest {
        subjects: write.updates.iter().map(to_subject).collect::<Result<_, _>>()?,
        clear: write.updates.is_empty(),
        resource,
        relation: relation.clone(),
        preconditions: write.optional_preconditions.clone(),
        transaction_metadata: None,
    })
}
