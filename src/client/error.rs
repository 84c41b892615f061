//! The error type of the client: its kind, its gRPC code, the reason that the node gave, and whether a failed write took effect.

use std::fmt;
use std::sync::Arc;

use quorate_core::model::Effect;
use tonic::{Code, Status};
use tonic_types::{RpcStatusExt as _, StatusExt as _};

use crate::internal::{CallError, SetupError};

/// Why a client was not built, or a call failed. Treat a failed check as denied.
///
/// If a call has failed, `source()` is the status of gRPC, and its sources lead to the error of the connection, if there was one.
#[derive(Clone)]
pub struct Error {
    kind: ErrorKind,
    effect: Effect,
    code: Option<Code>,
    reason: Option<String>,
    zookie: Option<Box<str>>,
    idempotency_key: Option<Box<str>>,
    missing_context: Box<[String]>,
    message: String,
    status: Option<Arc<Status>>,
}

// Programs may hold an error across `catch_unwind`. Nothing changes the status, or its sources.
impl std::panic::UnwindSafe for Error {}
impl std::panic::RefUnwindSafe for Error {}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.status.as_deref()?)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Omits the status, whose headers and encoded details would bury the message in the output of `unwrap`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("kind", &self.kind)
            .field("effect", &self.effect)
            .field("code", &self.code)
            .field("reason", &self.reason)
            .field("zookie", &self.zookie)
            .field("idempotency_key", &self.idempotency_key)
            .field("missing_context", &self.missing_context)
            .field("message", &self.message)
            .finish_non_exhaustive()
    }
}

/// The kinds of [`Error`]. Whether a write took effect is a separate query: see [`Error::effect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting, a context, a subject, a pattern or an idempotency key cannot be used. Nothing has changed.
    InvalidInput,
    /// No node could serve the call now: unreachable, without a leader, or overloaded. A later call may succeed.
    Unavailable,
    /// The answer was not known in time. A later call may succeed.
    DeadlineExceeded,
    /// A node refused the request or the key; [`Error::code`] and [`Error::reason`] say why.
    Refused,
    /// A node had a fault, or the server is not a node.
    Internal,
    /// An [awaited write](crate::Write::await_enforced) is stored at [`Error::zookie`], but a node or an edge may still answer
    /// without it. Its effect counts as [`Effect::Unknown`]: send the same write again to keep waiting.
    NotEnforced,
    /// The subject of [`Client::authorize`](crate::Client::authorize) lacks the permission, or has it only with
    /// [more context](Error::missing_context).
    Denied,
}

impl Error {
    /// The kind of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// What the call has changed, over all of its attempts. After [`Effect::Unknown`], send the same [`Write`](crate::Write)
    /// again: only a success settles it, since a later [`Effect::None`] says nothing about this call.
    #[must_use]
    pub fn effect(&self) -> Effect {
        self.effect
    }

    /// The gRPC code of a failed call. A call without an answer has [`Code::Unavailable`] or [`Code::DeadlineExceeded`]. `None` if no
    /// call has failed, as with [`ErrorKind::InvalidInput`] and [`ErrorKind::Denied`].
    ///
    /// ```no_run
    /// use quorate_client::grpc::Code;
    ///
    /// # async fn run(client: quorate_client::Client, write: quorate_client::Write) {
    /// match client.write(&write).await {
    ///     Ok(zookie) => println!("written at {zookie}"),
    ///     Err(error) if error.code() == Some(Code::Unauthenticated) => println!("renew the token"),
    ///     Err(error) => println!("{error}"),
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.code
    }

    /// The reason that a node gave, such as `UNKNOWN_DEFINITION`; `docs/reference/errors.md` lists them.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// The zookie of a write that is stored but [not enforced](ErrorKind::NotEnforced).
    #[must_use]
    pub fn zookie(&self) -> Option<&str> {
        self.zookie.as_deref()
    }

    /// The idempotency key of a failed call that writes. To repeat a call that takes no [`Write`](crate::Write), send this key
    /// as the [metadata](crate::Client::with_metadata) `quorate-idempotency-key`.
    #[must_use]
    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.as_deref()
    }

    /// After [`ErrorKind::Denied`]: the caveat parameters that the answer depends on, and that the context lacks.
    #[must_use]
    pub fn missing_context(&self) -> &[String] {
        &self.missing_context
    }

    /// An error of a call that changed nothing.
    pub(crate) fn new(kind: ErrorKind, message: impl ToString) -> Self {
        Self {
            kind,
            effect: Effect::None,
            code: None,
            reason: None,
            zookie: None,
            idempotency_key: None,
            missing_context: Box::default(),
            message: message.to_string(),
            status: None,
        }
    }

    /// `denial` says who lacks which permission.
    pub(crate) fn denied(denial: String, missing_context: Vec<String>) -> Self {
        let hint = match missing_context.as_slice() {
            [] => String::new(),
            names => format!(" without the context {}", names.join(", ")),
        };
        Self { missing_context: missing_context.into(), ..Self::new(ErrorKind::Denied, denial + &hint) }
    }

    pub(crate) fn with_idempotency_key(self, key: Option<&str>) -> Self {
        Self { idempotency_key: key.map(Box::from), ..self }
    }

    pub(crate) fn with_code(self, code: Code) -> Self {
        Self { code: Some(code), ..self }
    }

    pub(crate) fn from_setup(error: SetupError) -> Self {
        Self::new(ErrorKind::InvalidInput, error)
    }

    /// The error of one check in a bulk check.
    pub(crate) fn from_item(item: &tonic_types::Status) -> Self {
        let status = Status::with_error_details(item.code.into(), item.message.clone(), item.get_error_details());
        Self::from_call(CallError::in_stream(status))
    }

    pub(crate) fn from_call(error: CallError) -> Self {
        let reason = error.reason();
        let kind = match reason.as_deref() {
            _ if error.is_not_enforced() => ErrorKind::NotEnforced,
            _ if error.timed_out() => ErrorKind::DeadlineExceeded,
            _ if error.is_transient() => ErrorKind::Unavailable,
            None | Some("INTERNAL") => ErrorKind::Internal,
            Some(_) => ErrorKind::Refused,
        };
        let zookie = error.detail("zookie").filter(|_| kind == ErrorKind::NotEnforced).map(Box::from);
        // tonic reports its own timeout as CANCELLED, and a broken connection as UNKNOWN or INTERNAL.
        let code = match error.code() {
            _ if kind == ErrorKind::DeadlineExceeded => Code::DeadlineExceeded,
            _ if !error.is_answer() => Code::Unavailable,
            code => code,
        };
        let status = Some(Arc::new(error.status().clone()));
        Self { effect: error.effect(), code: Some(code), reason, zookie, status, ..Self::new(kind, error) }
    }
}
