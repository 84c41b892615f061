//! The SCIM connector's *directory*: an identity provider's users, groups and memberships, in memory. Each of them is
//! one row in the cluster. Each change records the rows that it affects, so that they can be stored together. A *round*
//! is the number of a full resync from the provider.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use quorate_core::model::{self, ObjectRef};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::attributes::{ENTERPRISE, ResourceKind};
use super::message::elements;

/// The attributes by which providers look a user or a group up. An index has their values.
const INDEXED: [&str; 5] = ["userName", "displayName", "externalId", "emails", "employeeNumber"];

/// A user or a group, as the cluster stores it with its row.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Resource {
    /// All attributes but members, `id` and `meta` included.
    pub(super) attributes: Value,
    /// False from `active: false` until `active: true`: a document without the attribute lets nobody back in.
    pub(super) is_active: bool,
    /// The [round](Directory::round) in which the provider last named it.
    pub(super) round: u64,
    /// The subject that the mapping suspends when this user leaves. It follows from the attributes.
    #[serde(skip)]
    pub(super) subject: Option<String>,
    /// Whether a deleted user had that subject too. Deleted users have no rows, so those who share a subject remember.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_successor: bool,
    /// The subjects that this user had before, each with whether a deleted user had it too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) former_subjects: BTreeMap<String, bool>,
}

impl Resource {
    pub(super) fn subjects(&self) -> impl Iterator<Item = &String> {
        self.subject.iter().chain(self.former_subjects.keys())
    }

    pub(super) fn has(&self, subject: &str) -> bool {
        self.subject.as_deref() == Some(subject)
    }

    /// Whether it has or had `subject`, and knows that a deleted user had it too.
    fn succeeds(&self, subject: &str) -> bool {
        (self.has(subject) && self.is_successor) || self.former_subjects.get(subject) == Some(&true)
    }

    fn keys(&self) -> Vec<String> {
        let kind = self.kind();
        let mut keys: Vec<String> = self.subjects().map(|subject| subject_key(subject)).collect();
        for name in INDEXED {
            let value = self.attributes.get(name).unwrap_or(&self.attributes[ENTERPRISE][name]);
            let texts = elements(value).iter().filter_map(|one| one.get("value").unwrap_or(one).as_str());
            keys.extend(texts.map(|text| value_key(kind, name, text)));
        }
        keys
    }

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

/// Case does not count, since a mapping may ignore it too.
fn value_key(kind: ResourceKind, name: &str, value: &str) -> String {
    format!("{} {name} {}", kind.name(), value.to_lowercase())
}

fn subject_key(subject: &str) -> String {
    format!("subject {subject}")
}

/// The other spelling of a subject whose id has an equals sign. A suspension covers both spellings, and `Resume` ends both.
pub(super) fn other_spelling(subject: &str) -> Option<String> {
    let (object_type, id) = subject.split_once(':').filter(|(_, id)| id.contains('='))?;
    model::other_spelling(&ObjectRef::kept(object_type, id).ok()?).map(|(_, other)| other.to_string())
}

pub(super) fn spellings(subject: &str) -> impl Iterator<Item = String> {
    [subject.to_owned()].into_iter().chain(other_spelling(subject))
}

/// What the users of a directory say about the suspension of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SubjectState {
    Suspended,
    Resumed,
    /// It stays as it is: no user has or had it, or a row from before a restore decides, which may call a leaver active.
    Undecided,
}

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

/// The result of a search with several pages. Each page reports the number of all matches, so without this, each would scan all.
#[derive(Debug)]
pub(super) struct PagedSearch {
    pub(super) kinds: Vec<ResourceKind>,
    pub(super) filter: String,
    pub(super) ids: Arc<[String]>,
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
    /// The ids of each kind in order, so that a page is found by its number.
    ids: HashMap<ResourceKind, Vec<String>>,
    /// Each [key](Resource::keys) of each resource, with the resource's id.
    index: BTreeSet<(String, String)>,
    /// Subjects of deleted users. The cluster knows them as this source's suspensions that no user accounts for.
    pub(super) deleted_subjects: BTreeSet<String>,
    /// The last such search, until an attribute or a membership changes.
    pub(super) paged_search: Option<PagedSearch>,
    changed: BTreeSet<RowId>,
}

impl Directory {
    pub(super) fn get(&self, id: &str) -> Option<&Resource> {
        self.resources.get(id)
    }

    pub(super) fn ids(&self, kind: ResourceKind) -> &[String] {
        self.ids.get(&kind).map_or(&[], Vec::as_slice)
    }

    fn indexed(&self, key: &str) -> Vec<&str> {
        let from = self.index.range((key.to_owned(), String::new())..);
        from.take_while(|(other, _)| other == key).map(|(_, id)| id.as_str()).collect()
    }

    /// The ids of the resources with this value of an attribute, in any case; `None` if the attribute has no index.
    pub(super) fn find(&self, kind: ResourceKind, name: &str, value: &str) -> Option<Vec<&str>> {
        INDEXED.contains(&name).then(|| self.indexed(&value_key(kind, name, value)))
    }

    /// The unique attributes of `resource` whose values other resources than `id` have, each with such a resource's id.
    pub(super) fn conflicts(&self, id: &str, resource: &Resource) -> Vec<(&'static str, &str)> {
        let mut conflicts = Vec::new();
        for (name, value) in resource.unique() {
            let holders = self.indexed(&value_key(resource.kind(), name, value));
            conflicts.extend(holders.into_iter().filter(|holder| *holder != id).map(|holder| (name, holder)));
        }
        conflicts
    }

    /// The subjects that some user has or had.
    pub(super) fn subjects(&self) -> impl Iterator<Item = &String> {
        self.resources.values().flat_map(Resource::subjects)
    }

    pub(super) fn users_of(&self, subject: &str) -> Vec<&Resource> {
        self.indexed(&subject_key(subject)).into_iter().filter_map(|id| self.get(id)).collect()
    }

    /// Whether a deleted user had `subject`, in either spelling.
    pub(super) fn was_deleted(&self, subject: &str) -> bool {
        spellings(subject).any(|subject| {
            self.deleted_subjects.contains(&subject)
                || self.users_of(&subject).iter().any(|user| user.succeeds(&subject))
        })
    }

    /// A subject is suspended if an inactive or deleted user has or had it, and no active user has it now.
    pub(super) fn subject_state(&self, subject: &str) -> SubjectState {
        let mut users = self.users_of(subject);
        let is_holder = |user: &Resource| user.is_active && user.has(subject);
        if users.iter().any(|user| is_holder(user)) {
            users.retain(|user| is_holder(user));
        } else if users.iter().any(|user| !user.is_active || user.succeeds(subject)) {
            return SubjectState::Suspended;
        }
        if users.iter().any(|user| user.round == self.round) { SubjectState::Resumed } else { SubjectState::Undecided }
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

    pub(super) fn put(&mut self, id: &str, resource: Resource) {
        if self.unlist(id).is_none() {
            let ids = self.ids.entry(resource.kind()).or_default();
            let at = ids.partition_point(|other| other.as_str() < id);
            ids.insert(at, id.to_owned());
        }
        self.index.extend(resource.keys().into_iter().map(|key| (key, id.to_owned())));
        if let Some(manager) = resource.manager() {
            self.reports.entry(manager.to_owned()).or_default().insert(id.to_owned());
        }
        self.changed.insert(RowId::resource(resource.kind(), id));
        self.resources.insert(id.to_owned(), resource);
    }

    /// Makes a user inactive, and changes nothing else of it. False if it is inactive already.
    pub(super) fn deactivate(&mut self, id: &str) -> bool {
        let Some(mut user) = self.get(id).filter(|user| user.is_active).cloned() else { return false };
        user.is_active = false;
        user.attributes["active"] = false.into();
        self.put(id, user);
        self.touch_dependents(id);
        true
    }

    /// Deletes a resource with its memberships.
    pub(super) fn remove(&mut self, id: &str) {
        self.touch_dependents(id);
        for (group, member) in self.memberships(id) {
            self.leave(&group, &member);
        }
        let Some(resource) = self.discard(id) else { return };
        self.changed.insert(RowId::resource(resource.kind(), id));
        for subject in resource.subjects().flat_map(|subject| spellings(subject)) {
            self.deleted_subjects.insert(subject.clone());
            let others: Vec<String> = self.indexed(&subject_key(&subject)).into_iter().map(str::to_owned).collect();
            for other in others {
                let Some(user) = self.resources.get_mut(&other) else { continue };
                match user.former_subjects.get_mut(&subject) {
                    Some(is_successor) => *is_successor = true,
                    None => user.is_successor = true,
                }
                self.changed.insert(RowId::User(other));
            }
        }
    }

    /// Takes a resource out as if it had never been put.
    pub(super) fn discard(&mut self, id: &str) -> Option<Resource> {
        let resource = self.unlist(id)?;
        let ids = self.ids.entry(resource.kind()).or_default();
        if let Ok(at) = ids.binary_search_by(|other| other.as_str().cmp(id)) {
            ids.remove(at);
        }
        self.changed.remove(&RowId::resource(resource.kind(), id));
        Some(resource)
    }

    fn unlist(&mut self, id: &str) -> Option<Resource> {
        self.paged_search = None;
        let resource = self.resources.remove(id)?;
        for key in resource.keys() {
            self.index.remove(&(key, id.to_owned()));
        }
        if let Some(manager) = resource.manager() {
            remove_from_set(&mut self.reports, manager, id);
        }
        Some(resource)
    }

    /// Adds a membership, or gives it another round.
    pub(super) fn join(&mut self, group: &str, member: &str, round: u64) {
        if self.members.entry(group.to_owned()).or_default().insert(member.to_owned(), round) != Some(round) {
            self.paged_search = None;
            self.groups.entry(member.to_owned()).or_default().insert(group.to_owned());
            self.changed.insert(RowId::membership(group, member));
        }
    }

    pub(super) fn leave(&mut self, group: &str, member: &str) {
        let Some(members) = self.members.get_mut(group) else { return };
        if members.remove(member).is_some() {
            self.paged_search = None;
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

    /// Notes the row of `id`, and those that depend on it.
    pub(super) fn touch(&mut self, id: &str) {
        self.changed.extend(self.resources.get(id).map(|resource| RowId::resource(resource.kind(), id)));
        self.touch_dependents(id);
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
