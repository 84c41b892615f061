//! One line of a history, in the shape that Jepsen's tools read: index, type, process, time, f, value.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Request, Store, Workload};

/// The phase of an operation that an event marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The request is about to be sent.
    Invoke,
    /// It took effect, and this is the answer.
    Ok,
    /// It certainly had no effect.
    Fail,
    /// Whether it had an effect is unknown. For the nemesis: a fault began or ended.
    Info,
}

/// The process of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Process {
    /// One client, with one request at a time. After an unknown outcome it continues under another number.
    Client(u64),
    /// The injector of faults.
    Nemesis(NemesisName),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NemesisName {
    /// `"nemesis"`.
    Nemesis,
}

impl Process {
    pub const NEMESIS: Self = Self::Nemesis(NemesisName::Nemesis);
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Its position in the history.
    pub index: u64,
    /// The phase of its operation.
    #[serde(rename = "type")]
    pub kind: Kind,
    pub process: Process,
    /// Nanoseconds since the beginning, by one monotonic clock.
    pub time: u64,
    /// The name of the request or of the fault.
    pub f: String,
    /// An [`Invocation`], a [`Completion`], or the details of a fault.
    pub value: Value,
}

/// The value of an invocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// The workload that it belongs to.
    pub workload: Workload,
    /// The node that it is sent to, counted from 1.
    pub node: usize,
    #[serde(default, skip_serializing_if = "Store::is_default")]
    pub store: Store,
    pub request: Request,
}

/// The value of a completion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Completion {
    /// Of an event of type ok.
    Answer(super::Answer),
    /// Of an event of type fail or info.
    Error(super::Failure),
}
