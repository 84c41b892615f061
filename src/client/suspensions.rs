//! The requests and results of [`Client::suspend`] and [`Client::resume`]. Every check of a suspended subject is denied, whatever
//! the relationships say.
//!
//! Unlike a [`Write`](crate::Write), these requests have no idempotency key: each call chooses a new one. Otherwise a request that
//! is sent again after a resumption would count as a retry, and suspend nobody.

use std::time::SystemTime;

use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::suspension_service_client::SuspensionServiceClient;
use quorate_wire::quorate::v1::{ResumeRequest, SuspendRequest};

use crate::client::{Client, Wait, unawaited_edges};
use crate::error::Error;
use crate::internal::NodeChannel;
use crate::requests::Object;

/// The request of [`Client::suspend`].
#[derive(Debug, Clone)]
pub struct Suspension {
    subjects: Vec<Object>,
    /// Without the subjects.
    request: SuspendRequest,
}

impl Suspension {
    /// Suspends 1 to 1,000 subjects in the client's store, until they are resumed. `reason` has 1 to 500 bytes, on one line.
    #[must_use]
    pub fn new<'a>(subjects: impl IntoIterator<Item = &'a Object>, reason: impl Into<String>) -> Self {
        let request = SuspendRequest { reason: reason.into(), ..Default::default() };
        Self { subjects: subjects.into_iter().cloned().collect(), request }
    }

    /// The suspension ends by itself at `time`. A longer suspension stays as it is.
    #[must_use]
    pub fn until(mut self, time: SystemTime) -> Self {
        self.request.until = Some(time.into());
        self
    }

    /// The suspension holds in every store, also in future ones.
    #[must_use]
    pub fn all_stores(mut self) -> Self {
        self.request.all_stores = true;
        self
    }

    /// The system on whose behalf you act. Only a [`Resumption`] with the same origin ends the suspension.
    #[must_use]
    pub fn origin(mut self, origin: impl Into<String>) -> Self {
        self.request.origin = origin.into();
        self
    }
}

/// The request of [`Client::resume`].
#[derive(Debug, Clone)]
pub struct Resumption {
    subjects: Vec<Object>,
    /// Without the subjects.
    request: ResumeRequest,
}

impl Resumption {
    /// Ends the suspensions of 1 to 1,000 subjects that hold in the client's store only, and have no origin.
    #[must_use]
    pub fn new<'a>(subjects: impl IntoIterator<Item = &'a Object>) -> Self {
        Self { subjects: subjects.into_iter().cloned().collect(), request: ResumeRequest::default() }
    }

    /// Ends the suspensions for [all stores](Suspension::all_stores) instead.
    #[must_use]
    pub fn all_stores(mut self) -> Self {
        self.request.all_stores = true;
        self
    }

    /// Ends the suspensions with this [origin](Suspension::origin) instead.
    #[must_use]
    pub fn origin(mut self, origin: impl Into<String>) -> Self {
        self.request.origin = origin.into();
        self
    }
}

/// The result of [`Client::suspend`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Suspended {
    /// The first state in which the subjects are suspended.
    pub zookie: String,
    /// The subjects that no relationship of the store names, which may be misspelled. They are suspended too.
    pub unknown_subjects: Vec<Object>,
    /// The subjects that were suspended beyond [`Suspension::until`] already, and stay so.
    pub longer_suspended: Vec<Object>,
    /// Up to 100 edges that run with `--max-staleness`, for which no write waits.
    pub unawaited_edges: Vec<String>,
}

/// The result of [`Client::resume`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resumed {
    /// The first state without these suspensions.
    pub zookie: String,
    /// The number of suspensions that ended.
    pub ended: u32,
    /// The number of other suspensions of these subjects that still hold, such as those of other origins.
    pub remaining: usize,
}

impl Client {
    /// Denies every check of the subjects, and waits until that is enforced. The key needs the scope `suspend`.
    ///
    /// ```no_run
    /// use quorate_client::Object;
    /// use quorate_client::suspensions::Suspension;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.suspend(&Suspension::new([&Object::new("user", "emil")], "token stolen")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If an id is empty or `*`, a node refuses the suspension, or it is not enforced within the
    /// [time limit](crate::ClientBuilder::wait_timeout). See [`Error::effect`].
    pub async fn suspend(&self, suspension: &Suspension) -> Result<Suspended, Error> {
        let request = SuspendRequest { subjects: to_subjects(&suspension.subjects)?, ..suspension.request.clone() };
        let call = self.keyed_write(self.wait);
        let send = |channel: NodeChannel| {
            let request = request.clone();
            async move { SuspensionServiceClient::new(channel).suspend(request).await }
        };
        let response = self.send(&call, send).await.map_err(|error| call.error(error))?;
        let (unawaited_edges, answer) = (unawaited_edges(&response), response.into_inner());
        Ok(Suspended {
            zookie: answer.zookie,
            unknown_subjects: answer.unknown_subjects.into_iter().map(Object).collect(),
            longer_suspended: answer.longer_suspended.into_iter().map(Object).collect(),
            unawaited_edges,
        })
    }

    /// Ends suspensions, without waiting for enforcement.
    ///
    /// ```no_run
    /// use quorate_client::Object;
    /// use quorate_client::suspensions::Resumption;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.resume(&Resumption::new([&Object::new("user", "emil")])).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If an id is empty or `*`, a node refuses the call, or none confirms it in time. See [`Error::effect`].
    pub async fn resume(&self, resumption: &Resumption) -> Result<Resumed, Error> {
        let request = ResumeRequest { subjects: to_subjects(&resumption.subjects)?, ..resumption.request.clone() };
        let send = |channel: NodeChannel| {
            let request = request.clone();
            async move { SuspensionServiceClient::new(channel).resume(request).await }
        };
        let call = self.keyed_write(Wait::Never);
        let answer = self.send(&call, send).await.map_err(|error| call.error(error))?.into_inner();
        Ok(Resumed { zookie: answer.zookie, ended: answer.ended, remaining: answer.remaining.len() })
    }
}

fn to_subjects(subjects: &[Object]) -> Result<Vec<ObjectReference>, Error> {
    subjects.iter().map(Object::to_single).collect()
}
