//! The users, groups and memberships of a source, in memory. Each change notes the rows that it concerns, so that they
//! can be stored together.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::attributes::{ENTERPRISE, ResourceKind};

/// A user or a group, as the cluster stores it with its row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Resource {
    /// All attributes but members, `id` and `meta` included.
    pub(super) attributes: Value,
    /// False from `active: false` until `active: true`: a document without the attribute lets nobody back in.
    pub(super) is_active: bool,
    /// The [round](Directory::round) in which the provider last named it.
    pub(super) round: u64,
}

impl Resource {
    pub(super) fn kind(&self) -> ResourceKind {
        if self.attributes["meta"]["resourceType"] == ResourceKind::Group.name() {
            ResourceKind::Group
        } else {
            ResourceKind::User
        }
    }

    pub(super) fn manager(&self) -> Option<&str> {
        self.attributes[ENTERPRISE]["manager"]["value"].as_str()
    }

    /// Its values of the attributes that no two resources of a kind may share.
    fn unique(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let names = [self.kind().name_attribute(), "externalId"];
        names.into_iter().filter_map(|name| Some((name, self.attributes[name].as_str()?)))
    }
}

/// A row of the source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowId {
    User(String),
    Group(String),
    Membership { group: String, member: String },
}

impl RowId {
    pub(super) fn resource(kind: ResourceKind, id: &str) -> Self {
        match kind {
            ResourceKind::User => Self::User(id.to_owned()),
            ResourceKind::Group => Self::Group(id.to_owned()),
        }
    }

    pub(super) fn membership(group: &str, member: &str) -> Self {
        Self::Membership { group: group.to_owned(), member: member.to_owned() }
    }
}

/// Everything that the provider has sent.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Grows whenever the provider must send everything again. What it has not named in this round may be gone there.
    pub(super) round: u64,
    /// By id. Ids grow with time, so that new resources do not shift the pages of a list.
    resources: BTreeMap<String, Resource>,
    /// The members of each group, each with its round.
    members: HashMap<String, BTreeMap<String, u64>>,
    /// The groups of each member.
    groups: HashMap<String, BTreeSet<String>>,
    /// The users of each manager.
    reports: HashMap<String, BTreeSet<String>>,
    /// Ids by unique values. Case does not count, since a mapping may ignore it too.
    unique: HashMap<(ResourceKind, &'static str, String), String>,
    changed: BTreeSet<RowId>,
}

impl Directory {
    pub(super) fn get(&self, id: &str) -> Option<&Resource> {
        self.resources.get(id)
    }

    pub(super) fn all(&self, kind: ResourceKind) -> impl Iterator<Item = (&str, &Resource)> {
        let all = self.resources.iter().map(|(id, resource)| (id.as_str(), resource));
        all.filter(move |(_, resource)| resource.kind() == kind)
    }

    /// The id of the resource with this value of a unique attribute, in any case.
    pub(super) fn find(&self, kind: ResourceKind, name: &'static str, value: &str) -> Option<&str> {
        self.unique.get(&(kind, name, value.to_lowercase())).map(String::as_str)
    }

    /// A unique attribute of `resource` whose value another resource than `id` has, and that one's id.
    pub(super) fn conflict(&self, id: &str, resource: &Resource) -> Option<(&'static str, &str)> {
        let mut holders =
            resource.unique().filter_map(|(name, value)| Some((name, self.find(resource.kind(), name, value)?)));
        holders.find(|(_, holder)| *holder != id)
    }

    pub(super) fn members(&self, group: &str) -> impl Iterator<Item = &str> {
        self.members.get(group).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// The round of a membership, if it exists.
    pub(super) fn membership(&self, group: &str, member: &str) -> Option<u64> {
        self.members.get(group)?.get(member).copied()
    }

    pub(super) fn groups(&self, member: &str) -> impl Iterator<Item = &str> {
        self.groups.get(member).into_iter().flatten().map(String::as_str)
    }

    /// Adds or replaces a resource.
    pub(super) fn put(&mut self, id: &str, resource: Resource) {
        self.unlist(id);
        for (name, value) in resource.unique() {
            self.unique.insert((resource.kind(), name, value.to_lowercase()), id.to_owned());
        }
        if let Some(manager) = resource.manager() {
            self.reports.entry(manager.to_owned()).or_default().insert(id.to_owned());
        }
        self.changed.insert(RowId::resource(resource.kind(), id));
        self.resources.insert(id.to_owned(), resource);
    }

    /// Removes a resource with its memberships.
    pub(super) fn remove(&mut self, id: &str) {
        self.touch_dependents(id);
        for (group, member) in self.memberships(id) {
            self.leave(&group, &member);
        }
        if let Some(resource) = self.unlist(id) {
            self.changed.insert(RowId::resource(resource.kind(), id));
        }
    }

    fn unlist(&mut self, id: &str) -> Option<Resource> {
        let resource = self.resources.remove(id)?;
        for (name, value) in resource.unique() {
            self.unique.remove(&(resource.kind(), name, value.to_lowercase()));
        }
        if let Some(manager) = resource.manager() {
            remove_from_set(&mut self.reports, manager, id);
        }
        Some(resource)
    }

    /// Adds a membership, or gives it another round.
    pub(super) fn join(&mut self, group: &str, member: &str, round: u64) {
        if self.members.entry(group.to_owned()).or_default().insert(member.to_owned(), round) != Some(round) {
            self.groups.entry(member.to_owned()).or_default().insert(group.to_owned());
            self.changed.insert(RowId::membership(group, member));
        }
    }

    pub(super) fn leave(&mut self, group: &str, member: &str) {
        let Some(members) = self.members.get_mut(group) else { return };
        if members.remove(member).is_some() {
            if members.is_empty() {
                self.members.remove(group);
            }
            remove_from_set(&mut self.groups, member, group);
            self.changed.insert(RowId::membership(group, member));
        }
    }

    /// The memberships that `id` is the group or the member of.
    fn memberships(&self, id: &str) -> Vec<(String, String)> {
        let all = self.members(id).map(|member| (id, member)).chain(self.groups(id).map(|group| (group, id)));
        all.map(|(group, member)| (group.to_owned(), member.to_owned())).collect()
    }

    /// Notes the rows that can look up a value of `id`.
    pub(super) fn touch_dependents(&mut self, id: &str) {
        let memberships = self.memberships(id).into_iter().map(|(group, member)| RowId::Membership { group, member });
        let reports = self.reports.get(id).into_iter().flatten().cloned().map(RowId::User);
        self.changed.extend(memberships.chain(reports));
    }

    /// Notes that the provider still has this resource.
    pub(super) fn confirm(&mut self, id: &str) {
        if let Some(resource) = self.resources.get_mut(id).filter(|resource| resource.round < self.round) {
            resource.round = self.round;
            self.changed.insert(RowId::resource(resource.kind(), id));
        }
    }

    /// All rows whose round is below `round`.
    pub(super) fn rows_before(&self, round: u64) -> impl Iterator<Item = RowId> {
        let resources = self.resources.iter().filter(move |(_, resource)| resource.round < round);
        let memberships = self.members.iter().flat_map(move |(group, members)| {
            members.iter().filter(move |(_, of)| **of < round).map(move |(member, _)| RowId::membership(group, member))
        });
        resources.map(|(id, resource)| RowId::resource(resource.kind(), id)).chain(memberships)
    }

    /// The rows that changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<RowId> {
        std::mem::take(&mut self.changed)
    }
}

/// Removes `id` from the set at `key`, and the set if it is empty then.
fn remove_from_set(sets: &mut HashMap<String, BTreeSet<String>>, key: &str, id: &str) {
    if sets.get_mut(key).is_some_and(|set| set.remove(id) && set.is_empty()) {
        sets.remove(key);
    }
}
