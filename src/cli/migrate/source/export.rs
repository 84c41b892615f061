//! Reads all relationships of one state, in pages, from a position on.
//!
//! There are three methods, and not every server supports each: the bulk export, the same call under its earlier name, and
//! reading type by type. The first supported one is used. A position includes the method, since each has its own cursors.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, arriving};
use quorate_cli_common::consistency::{at_least, exactly, exported_at};
use quorate_wire::authzed::v1::{
    BulkExportRelationshipsRequest, BulkExportRelationshipsResponse, Cursor, ExportBulkRelationshipsRequest,
    ExportBulkRelationshipsResponse, ReadRelationshipsRequest, ReadRelationshipsResponse, Relationship,
    RelationshipFilter,
};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status, Streaming};

/// The number of relationships in a page: as many as fit into one write.
const PAGE: u32 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExportState {
    Exact,
    /// The requested state, or a later one if a floor forbids reading exactly this state.
    ExactOrLater,
    /// A later state that satisfies the floors. It is not known yet.
    Later,
    /// A later state that satisfies the floors, and is known.
    Found,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ExportMethod {
    ExportBulk,
    BulkExport,
    ByType,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExportPosition {
    #[serde(rename = "way")] // as in the state files of earlier versions
    method: ExportMethod,
    /// The type that is being read, if pages are read type by type.
    object_type: Option<String>,
    /// Absent before the first page of a type.
    cursor: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) relationships: Vec<Relationship>,
    pub(crate) position: ExportPosition,
}

enum Stream {
    ExportBulk(Streaming<ExportBulkRelationshipsResponse>),
    BulkExport(Streaming<BulkExportRelationshipsResponse>),
    ByType(Streaming<ReadRelationshipsResponse>),
}

pub(crate) struct Pages {
    connection: Arc<Connection>,
    token: String,
    state: ExportState,
    position: ExportPosition,
    /// The types that remain to be read, if pages are read type by type.
    types: VecDeque<String>,
    stream: Option<Stream>,
    ended: bool,
}

impl Pages {
    pub(super) fn new(
        connection: Arc<Connection>,
        token: &str,
        types: &[String],
        position: Option<ExportPosition>,
    ) -> Self {
        let position =
            position.unwrap_or(ExportPosition { method: ExportMethod::ExportBulk, object_type: None, cursor: None });
        let mut types: VecDeque<String> = types.iter().cloned().collect();
        if let Some(at) = &position.object_type {
            while types.pop_front().is_some_and(|read| read != *at) {}
        }
        Self {
            connection,
            token: token.to_owned(),
            state: ExportState::Exact,
            position,
            types,
            stream: None,
            ended: false,
        }
    }

    /// Allows a later state if floors forbid reading exactly this one. All pages are still of the same state.
    pub(crate) fn or_later(self) -> Self {
        Self { state: ExportState::ExactOrLater, ..self }
    }

    /// Begins the export, if necessary, and returns the state that is read.
    pub(crate) async fn begin(&mut self) -> Result<&str, CallError> {
        while self.stream.is_none() && !self.ended {
            arriving(self.open()).await?;
        }
        Ok(&self.token)
    }

    /// Returns the next page; `None` at the end. After a transient error, the next call continues after the last page.
    pub(crate) async fn next(&mut self) -> Result<Option<Page>, CallError> {
        let next = arriving(self.read()).await;
        if next.is_err() {
            self.stream = None;
        }
        next
    }

    async fn read(&mut self) -> Result<Option<Page>, CallError> {
        while !self.ended {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let read = match stream {
                Stream::ExportBulk(stream) => {
                    stream.message().await.map(|page| page.map(|page| (page.relationships, page.after_result_cursor)))
                }
                Stream::BulkExport(stream) => {
                    stream.message().await.map(|page| page.map(|page| (page.relationships, page.after_result_cursor)))
                }
                Stream::ByType(stream) => gather(stream).await,
            };
            match read {
                // Some servers report an unsupported call only here.
                Err(status) if status.code() == Code::Unimplemented && self.position.cursor.is_none() => {
                    self.fall_back(CallError::in_stream(status))?;
                }
                Err(status) => {
                    self.stream = None;
                    return Err(CallError::in_stream(status));
                }
                Ok(None) => self.end_of_stream(),
                Ok(Some((relationships, cursor))) => {
                    self.position.cursor = cursor.map(|cursor| cursor.token);
                    if !relationships.is_empty() {
                        return Ok(Some(Page { relationships, position: self.position.clone() }));
                    }
                }
            }
        }
        Ok(None)
    }

    fn end_of_stream(&mut self) {
        self.stream = None;
        if self.position.method == ExportMethod::ByType {
            self.next_type();
        } else {
            self.ended = true;
        }
    }

    fn next_type(&mut self) {
        self.position.cursor = None;
        self.position.object_type = self.types.pop_front();
        self.ended = self.position.object_type.is_none();
    }

    /// Switches to the next call after an unsupported one. Returns `error` if there is none.
    fn fall_back(&mut self, error: CallError) -> Result<(), CallError> {
        self.stream = None;
        match self.position.method {
            ExportMethod::ExportBulk => self.position.method = ExportMethod::BulkExport,
            ExportMethod::BulkExport => {
                self.position.method = ExportMethod::ByType;
                self.next_type();
            }
            ExportMethod::ByType => return Err(error),
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<(), CallError> {
        let consistency = Some(match self.state {
            ExportState::Exact | ExportState::ExactOrLater => exactly(&self.token),
            ExportState::Later | ExportState::Found => at_least(&self.token),
        });
        let optional_cursor = self.position.cursor.clone().map(|token| Cursor { token });
        let opened = match self.position.method {
            ExportMethod::ExportBulk => {
                let request = ExportBulkRelationshipsRequest {
                    consistency,
                    optional_limit: PAGE,
                    optional_cursor,
                    ..Default::default()
                };
                let call = self.connection.read(async |node| {
                    let response = node.permissions().export_bulk_relationships(request.clone()).await?;
                    let at = exported_at(response.metadata());
                    Ok(response.map(|stream| (at, stream)))
                });
                match call.await {
                    Ok((at, stream)) => self.found(at).map(|()| Stream::ExportBulk(stream)),
                    Err(error) => Err(error),
                }
            }
            ExportMethod::BulkExport => {
                let request = BulkExportRelationshipsRequest {
                    consistency,
                    optional_limit: PAGE,
                    optional_cursor,
                    ..Default::default()
                };
                let call = self
                    .connection
                    .read(async |node| node.experimental().bulk_export_relationships(request.clone()).await);
                call.await.map(Stream::BulkExport)
            }
            ExportMethod::ByType => {
                let relationship_filter = Some(RelationshipFilter {
                    resource_type: self.position.object_type.clone().unwrap_or_default(),
                    ..RelationshipFilter::default()
                });
                let request = ReadRelationshipsRequest {
                    consistency,
                    relationship_filter,
                    optional_cursor,
                    ..Default::default()
                };
                let call =
                    self.connection.read(async |node| node.permissions().read_relationships(request.clone()).await);
                call.await.map(Stream::ByType)
            }
        };
        match opened {
            Ok(stream) => {
                self.stream = Some(stream);
                Ok(())
            }
            Err(error) if error.code() == Code::Unimplemented && self.position.cursor.is_none() => {
                self.fall_back(error)
            }
            Err(error)
                if self.state == ExportState::ExactOrLater && error.reason().as_deref() == Some("BELOW_FLOOR") =>
            {
                self.state = ExportState::Later;
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Records the state that the server reports for its answer. After a page, the cursor determines the state; before
    /// the first page, a new stream may be of another state.
    fn found(&mut self, at: Option<String>) -> Result<(), CallError> {
        let (ExportState::Later | ExportState::Found, Some(at)) = (self.state, at) else { return Ok(()) };
        if self.state == ExportState::Found && at != self.token {
            const MOVED_ON: &str =
                "the connection was lost before the first page, and the state has changed since; start again";
            return Err(CallError::in_stream(Status::aborted(MOVED_ON)));
        }
        self.state = ExportState::Found;
        self.token = at;
        Ok(())
    }
}

type ExportedPage = Option<(Vec<Relationship>, Option<Cursor>)>;

/// Collects a page from a stream of single relationships.
async fn gather(stream: &mut Streaming<ReadRelationshipsResponse>) -> Result<ExportedPage, tonic::Status> {
    let mut relationships = Vec::new();
    let mut cursor = None;
    while relationships.len() < PAGE as usize {
        let Some(item) = stream.message().await? else { break };
        relationships.extend(item.relationship);
        cursor = item.after_result_cursor;
    }
    Ok((!relationships.is_empty()).then_some((relationships, cursor)))
}
