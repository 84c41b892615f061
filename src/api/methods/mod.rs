//! Looks up the static properties of a gRPC method, such as the key scope that it needs, in the table in `table.rs`.

mod table;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use foldhash::HashMap;
use http::Request;
use quorate_runtime::security::Scope;
use quorate_runtime::telemetry::{LatencyGroup, MethodMetrics};
use quorate_service::StoreUse;
use table::{ADMINISTRATION, Extent, Row, TABLE, TypeRule};
pub(crate) use table::{CallKind, Property};

static METHODS: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    let methods = TABLE.iter().flat_map(|(service, rows)| rows.iter().map(|row| Method::from_row(service, *row)));
    methods.map(|method| (format!("/{}", method.full_name), method)).collect()
});

#[derive(Debug)]
pub(crate) struct Method {
    /// `authzed.api.v1.PermissionsService/CheckPermission`.
    pub(crate) full_name: String,
    /// `authzed.api.v1.PermissionsService`.
    pub(crate) service: &'static str,
    /// The name within the service.
    pub(crate) name: &'static str,
    /// The way in which the node handles the call.
    pub(crate) kind: CallKind,
    /// How many checks the call has; `None` if it is about something else.
    pub(crate) checks: Option<Checks>,
    pub(crate) metrics: MethodMetrics,
    scope: Scope,
    extent: Extent,
    type_rule: TypeRule,
    properties: &'static [Property],
}

/// The number of checks in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    One,
    /// A list.
    Many,
}

impl Method {
    fn from_row(service: &'static str, row: Row) -> Self {
        let (name, scope, extent, type_rule, properties) = row;
        let kind = properties.iter().find_map(|it| if let Property::Kind(kind) = it { Some(*kind) } else { None });
        let kind = kind.unwrap_or(CallKind::Plain);
        let one = properties.contains(&Property::OneCheck).then_some(Checks::One);
        let checks = properties.contains(&Property::ManyChecks).then_some(Checks::Many).or(one);
        Self {
            full_name: format!("{service}/{name}"),
            service,
            name,
            kind,
            checks,
            metrics: MethodMetrics::new(name),
            scope,
            extent,
            type_rule,
            properties,
        }
    }

    /// The call at `path`, if it is served.
    pub(crate) fn at(path: &str) -> Option<&'static Self> {
        METHODS.get(path)
    }

    /// The call that `request` makes, if it is served.
    pub(crate) fn from_request<B>(request: &Request<B>) -> Option<&'static Self> {
        Self::at(request.uri().path())
    }

    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        METHODS.values()
    }

    /// The scope that a key needs for a call. Only administrators learn that a call is not served.
    pub(crate) fn needed(method: Option<&Self>) -> Scope {
        method.map_or(Scope::Admin, |method| method.scope)
    }

    /// The scopes that the key needs besides the one in the call's row.
    pub(crate) fn further_scopes(&self) -> &'static [Scope] {
        match (self.has(Property::AlsoReads), self.has(Property::AlsoWrites)) {
            (false, false) => &[],
            (true, false) => &[Scope::Read],
            (false, true) => &[Scope::Write, Scope::Schema],
            (true, true) => &[Scope::Read, Scope::Write, Scope::Schema],
        }
    }

    /// The scopes that do as well as the one that the call needs.
    pub(crate) fn other_scopes(&self) -> &'static [Scope] {
        const WRITERS: &[Scope] = &[Scope::Write, Scope::Schema, Scope::Suspend, Scope::Admin];
        match self.scope {
            Scope::Backup => &[Scope::Admin],
            _ if self.has(Property::AnyWriter) => WRITERS,
            _ => &[],
        }
    }

    /// Whether the call only waits for a write, so that no key that may write needs it among its calls.
    pub(crate) fn waits_for_write(&self) -> bool {
        self.has(Property::AnyWriter)
    }

    /// The exports that need this call, so that a key with one of them among its calls may make this call too.
    pub(crate) fn needed_by(&self) -> impl Iterator<Item = &'static Self> {
        let is_needed = self.has(Property::AnyExporter);
        Self::all().filter(move |other| is_needed && other.has(Property::Exports))
    }

    /// Whether a key that is bound to relations can make the call.
    pub(crate) fn admits_relations(&self) -> bool {
        self.has(Property::Relations) || self.type_rule == TypeRule::NoObjects
    }

    /// Whether a key that is bound to types can make the call.
    pub(crate) fn admits_types(&self) -> bool {
        matches!(self.type_rule, TypeRule::Obeys | TypeRule::NoObjects)
    }

    /// Whether the call is about one store, not about the whole cluster.
    pub(crate) fn is_of_one_store(&self) -> bool {
        self.extent == Extent::Store
    }

    /// Whether the call is for operators, who must have access even to an overloaded node.
    pub(crate) fn is_administration(&self) -> bool {
        self.service == ADMINISTRATION
    }

    /// Whether the call's row lists `property`.
    pub(crate) fn has(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    /// Whether a small request waits for its turn at an overloaded node: those that applications make in large numbers.
    pub(crate) fn takes_turns(&self) -> bool {
        self.has(Property::Short) || self.has(Property::Page) || self.kind == CallKind::Evaluated
    }

    /// Whether the call evaluates permissions, or gives others what they need for that.
    pub(crate) fn decides(&self) -> bool {
        self.checks.is_some()
            || self.has(Property::Evaluates)
            || matches!(self.kind, CallKind::Evaluated | CallKind::Watch | CallKind::Follow)
    }

    /// Whether a closed cluster refuses the call: its answer has decisions or relationships, on which a program may act.
    /// Schemas and settings stay readable, since connectors need them.
    pub(crate) fn is_query(&self) -> bool {
        matches!(self.scope, Scope::Read | Scope::Edge)
            && self.is_of_one_store()
            && self.type_rule != TypeRule::NoObjects
            && (!self.has(Property::AnyState) || self.is_unsampled())
    }

    /// Whether the call keeps a copy of the data current, as a watch does. No such call passes while the cluster is closed.
    pub(crate) fn feeds_copy(&self) -> bool {
        self.scope == Scope::Edge || self.kind == CallKind::Watch || self.has(Property::NoSnapshot)
    }

    /// Whether a store that is being restored refuses the call: such a store may have grants without their bans.
    pub(crate) fn needs_complete_store(&self) -> bool {
        self.decides() || self.is_query() && self.store_use() == StoreUse::Data
    }

    pub(crate) fn store_use(&self) -> StoreUse {
        if !self.is_of_one_store() || self.has(Property::AnyState) {
            return StoreUse::Administration;
        }
        if self.decides() { StoreUse::Decisions } else { StoreUse::Data }
    }

    /// The latencies of the last hour among which the call counts, if any.
    pub(crate) fn latency_group(&self) -> Option<LatencyGroup> {
        if self.checks.is_some() {
            Some(LatencyGroup::Checks)
        } else if self.has(Property::TupleWrite) {
            Some(LatencyGroup::Writes)
        } else {
            self.has(Property::Lookup).then_some(LatencyGroup::Lists)
        }
    }

    /// Whether a request may be about the past: if it can name an exact zookie, or reads the schema.
    pub(crate) fn takes_past(&self) -> bool {
        self.properties.contains(&Property::Past)
    }

    /// Whether the audit log has a line for each call, although it only reads.
    pub(crate) fn is_unsampled(&self) -> bool {
        self.properties.contains(&Property::Unsampled)
    }

    pub(crate) fn changes(&self) -> bool {
        ![Scope::Read, Scope::Edge].contains(&self.scope) && !self.properties.contains(&Property::ReadOnly)
    }

    /// Whether the call writes to the Raft log, other than by changing the cluster.
    pub(crate) fn is_write(&self) -> bool {
        self.changes() && !self.is_administration() && !self.properties.contains(&Property::Unlogged)
    }

    /// Whether a failed call had no effect, unless its error says otherwise. A change to the cluster may have begun.
    pub(crate) fn fails_without_effect(&self) -> bool {
        !self.is_administration()
    }
}
