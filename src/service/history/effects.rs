//! Classifies a change of a tuple as granting or revoking, under every version of the schema that an undo must consider.
//!
//! Example: with `view = viewer - banned`, deleting a `banned` tuple grants. A change whose effect is unknown counts as both.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_core::caveat::{CaveatContext, ValueType};
use quorate_core::model::{
    CaveatUse, Error, ErrorCode, ObjectId, ObjectRef, Qualifiers, Revision, Tuple, TupleKey, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{AttributeDefault, AttributeType, Dependent, Member, Schema, TypeMember};
use quorate_storage::store::{StoreError, TupleReader};
use serde_json::Value as Json;

use super::influence::{Influence, InfluenceGraph, Walk};
use super::states::stored_values;
use crate::backend::{ReadContext, SchemaChoice};

/// Limit of the texts of all different models of a store. A schema takes some thirty times the memory of its text.
const MAX_MODEL_BYTES: usize = 16 << 20;
const MODELS_AT_ONCE: usize = 100;

/// What a change may do to somebody's access.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Effect {
    pub(super) gives: bool,
    pub(super) takes: bool,
}

/// One end of a change: what stands in the place of a tuple, and the state that has the other values of its set.
pub(super) type Side<'a> = (&'a [Tuple], &'a dyn TupleReader);

/// How a change moves a relation of one resource. A change between two unordered states does both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Shift {
    rises: bool,
    falls: bool,
    /// An unknown attribute neither grants nor fails to exclude, so any value gives access.
    becomes_known: bool,
    becomes_unknown: bool,
}

impl Shift {
    fn of_order(order: Option<Ordering>) -> Self {
        Self { rises: order.is_none_or(Ordering::is_gt), falls: order.is_none_or(Ordering::is_lt), ..Self::default() }
    }

    fn of(schema: &Schema, key: &TupleKey, from: Side<'_>, to: Side<'_>) -> Result<Self, StoreError> {
        if let Some(of) = schema.attribute(key.resource.object_type.as_str(), key.relation.as_str()) {
            return Self::of_attribute(schema, of, key, from, to);
        }
        let ([old], [new]) = (from.0, to.0) else {
            return Ok(Self::of_order((from.0.is_empty() || to.0.is_empty()).then_some(to.0.len().cmp(&from.0.len()))));
        };
        if old.key != new.key {
            return Ok(Self::of_order(None));
        }
        let end = |qualifiers: &Qualifiers| qualifiers.expires_at.map_or(u64::MAX, |end| end.0);
        let shifts = [
            Some(end(&new.qualifiers).cmp(&end(&old.qualifiers))),
            compare_caveats(schema, new.qualifiers.caveat.as_ref(), old.qualifiers.caveat.as_ref()),
            // A version may ignore a tuple that it does not accept.
            Some(schema.check_tuple(new).is_ok().cmp(&schema.check_tuple(old).is_ok())),
        ]
        .map(Self::of_order);
        Ok(Self { rises: shifts.iter().any(|it| it.rises), falls: shifts.iter().any(|it| it.falls), ..Self::default() })
    }

    fn of_attribute(
        schema: &Schema,
        of: AttributeType,
        key: &TupleKey,
        from: Side<'_>,
        to: Side<'_>,
    ) -> Result<Self, StoreError> {
        let (holder, name) = (key.resource.object_type.as_str(), key.relation.as_str());
        let default = schema.attribute_default(holder, name).map(AttributeDefault::ids);
        let is_asked_for = schema.asks_presence(holder, name);
        let (default, is_asked_for) =
            if Mutant::UndoIgnoresDefaults.is_on() { (None, false) } else { (default, is_asked_for) };
        let [old, new] = [Stored::of(schema, of, key, from)?, Stored::of(schema, of, key, to)?];
        // How much is known: nothing, only that nothing is stored, or the value.
        let knowledge = |stored| match stored {
            Stored::Unusable => 0,
            Stored::Nothing if default.is_none() && of != AttributeType::BOOL => u8::from(is_asked_for),
            Stored::Nothing | Stored::Usable => 2,
        };
        let (knew, knows) = (knowledge(old), knowledge(new));
        let comes_or_goes = old != new && old != Stored::Unusable && new != Stored::Unusable;
        let value = |(own, _): Side<'_>| match own {
            [stored] => Some(stored.key.subject.object.object_id.clone()),
            _ => default.and_then(|ids| ids.first().cloned()),
        };
        let order = match of.value {
            _ if comes_or_goes && (is_asked_for || (of.is_set && default.is_some_and(|ids| !ids.is_empty()))) => None,
            _ if knows < 2 => Some(Ordering::Equal),
            _ if of.is_set => Some(to.0.len().cmp(&from.0.len())).filter(|order| order.is_ne()),
            _ if knew < 2 => Some(Ordering::Equal),
            ValueType::Bool => Some(is_true(value(to)).cmp(&is_true(value(from)))),
            ValueType::Int | ValueType::Uint => compare::<i128>(of.value, value(to), value(from)),
            ValueType::Double => compare::<f64>(of.value, value(to), value(from)),
            ValueType::String | ValueType::Timestamp | ValueType::Duration | ValueType::IpAddress => None,
        };
        Ok(Self { becomes_known: knows > knew, becomes_unknown: knows < knew, ..Self::of_order(order) })
    }

    fn gives_at(self, node: &Dependent) -> bool {
        self.becomes_known || if node.is_negative { self.falls } else { self.rises }
    }
}

/// What an attribute has at one end of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stored {
    Nothing,
    Usable,
    /// Too many values, or the mark of one that could not be read.
    Unusable,
}

impl Stored {
    fn of(schema: &Schema, of: AttributeType, key: &TupleKey, (own, state): Side<'_>) -> Result<Self, StoreError> {
        let mut values = if of.is_set { stored_values(state, key)? } else { Vec::new() };
        values.retain(|value| value.key != *key && !own.contains(value));
        values.extend_from_slice(own);
        let is_marked = values.iter().any(|value| schema.is_mark(&value.key));
        Ok(match values.len() {
            0 => Self::Nothing,
            count if is_marked || count > if of.is_set { limits::VALUES_PER_SET } else { 1 } => Self::Unusable,
            _ => Self::Usable,
        })
    }
}

fn is_true(value: Option<ObjectId>) -> bool {
    value.is_some_and(|id| id.as_str() == "true")
}

fn compare<N: std::str::FromStr + PartialOrd>(
    of: ValueType,
    one: Option<ObjectId>,
    other: Option<ObjectId>,
) -> Option<Ordering> {
    let number = |id: Option<ObjectId>| of.plain(id?.as_str())?.parse::<N>().ok();
    number(one)?.partial_cmp(&number(other)?)
}

/// Greater if `one` holds wherever `other` does. Two uses of a caveat are ordered if one comparison reads the only value in
/// which they differ.
fn compare_caveats(schema: &Schema, one: Option<&CaveatUse>, other: Option<&CaveatUse>) -> Option<Ordering> {
    let (Some(one), Some(other)) = (one, other) else { return Some(one.is_none().cmp(&other.is_none())) };
    if one == other {
        return Some(Ordering::Equal);
    }
    let caveat = schema.caveats.get(one.name.as_str()).filter(|_| one.name == other.name)?;
    let [one, other] = [one, other].map(|it| CaveatContext::from_json_text(&it.context_json).ok());
    let (one, other) = one.zip(other)?;
    let names = one.iter().chain(other.iter()).map(|(name, _)| name);
    let differing: HashSet<&str> = names.filter(|name| one.get(name) != other.get(name)).collect();
    let name = differing.iter().next().filter(|_| differing.len() == 1)?;
    let order = match (one.get(name)?, other.get(name)?) {
        // Numbers that only rounding makes equal stay unordered.
        (Json::Number(one), Json::Number(other)) => {
            one.as_f64()?.partial_cmp(&other.as_f64()?).filter(|it| it.is_ne())?
        }
        (Json::Array(one), Json::Array(other)) if other.iter().all(|item| one.contains(item)) => Ordering::Greater,
        (Json::Array(one), Json::Array(other)) if one.iter().all(|item| other.contains(item)) => Ordering::Less,
        _ => return None,
    };
    Some(if caveat.rises_with(name)? { order } else { order.reverse() })
}

/// Which objects a change is followed to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// Any: the schema alone decides.
    Schema,
    /// Where the schema allows both effects, as for groups that can be viewers and can be banned, the stored tuples decide.
    Tuples,
}

/// Whose access a tuple can change.
#[derive(Clone, Copy)]
pub(super) enum Audience<'a> {
    One(&'a ObjectRef),
    /// Those in the userset that is its subject.
    Members,
    Anybody,
}

/// What all versions say about a relation.
#[derive(Clone, Copy, Default)]
struct RelationUse {
    is_attribute: bool,
    /// A tupleset, or an attribute of resources.
    concerns_anybody: bool,
    permits: bool,
    restricts: bool,
}

pub(super) struct Version {
    pub(super) schema: Arc<Schema>,
    /// Whether no request could name it before the write.
    pub(super) is_later: bool,
    graph: InfluenceGraph,
}

/// The versions that a request can name, and the one that was active before the write.
pub(super) struct Effects<'a> {
    /// The active one first.
    pub(super) versions: Vec<Version>,
    /// The state before the write, and the present one.
    states: [&'a dyn TupleReader; 2],
    uses: RefCell<HashMap<TypeMember, RelationUse>>,
}

fn member_of(key: &TupleKey) -> TypeMember {
    (key.resource.object_type.clone(), key.relation.clone())
}

impl<'a> Effects<'a> {
    pub(super) fn new(
        before: &ReadContext,
        now: &ReadContext,
        states: [&'a dyn TupleReader; 2],
    ) -> Result<Self, Error> {
        let mut ready = vec![now.active_schema()?, before.active_schema()?];
        let mut others = named_versions(now)?;
        if Mutant::UndoForgetsVersions.is_on() {
            others.clear();
        }
        for version in others.into_iter().chain(now.rollout().map(|(_, version)| version)) {
            ready.push(now.ready(version)?);
        }
        let mut texts = HashSet::new();
        ready.retain(|ready| texts.insert(Arc::clone(&ready.text)));
        for version in named_versions(before)?.into_iter().chain([SchemaChoice::Active]) {
            texts.remove(&before.ready(version)?.text);
        }
        let versions = ready.iter().map(|ready| Version {
            schema: Arc::clone(ready.plan.schema()),
            is_later: texts.contains(&ready.text),
            graph: InfluenceGraph::of(ready.plan.schema()),
        });
        Ok(Self { versions: versions.collect(), states, uses: RefCell::default() })
    }

    fn use_of(&self, member: &TypeMember) -> Result<RelationUse, StoreError> {
        if let Some(known) = self.uses.borrow().get(member) {
            return Ok(*known);
        }
        let mut all = RelationUse::default();
        for Version { schema, graph, .. } in &self.versions {
            let influence = graph.influence(member, None, &self.states)?;
            let is_attribute = schema.attribute(member.0.as_str(), member.1.as_str()).is_some();
            let is_relation = !is_attribute && schema.member(member.0.as_str(), member.1.as_str()).is_some();
            all.concerns_anybody |= graph.is_tupleset(member) || (is_attribute && !graph.is_of_subjects(member));
            all.concerns_anybody |= is_relation && self.versions.iter().any(|it| it.has_attribute(member));
            all.is_attribute |= is_attribute;
            all.permits |= influence.permits;
            all.restricts |= influence.restricts;
        }
        self.uses.borrow_mut().insert(member.clone(), all);
        Ok(all)
    }

    /// Whether a change makes a relation hold for more. That gives access if applications ask about the relation itself, and
    /// no schema tells: `admin` in `member - admin` looks like any ban.
    pub(super) fn widens(&self, key: &TupleKey, from: Side<'_>, to: Side<'_>) -> Result<bool, StoreError> {
        let member = member_of(key);
        for version in self.versions.iter().filter(|it| from.0 != to.0 && !it.has_attribute(&member)) {
            let has_it = version.schema.member(member.0.as_str(), member.1.as_str()).is_some();
            if has_it && Shift::of(&version.schema, key, from, to)?.rises {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The permissions and relations of `earlier` that may hold for more under `version`, with the same tuples.
    pub(super) fn redefined(&self, version: &Version, earlier: &Schema) -> Result<HashSet<TypeMember>, StoreError> {
        let mut redefined = HashSet::new();
        for definition in earlier.definitions.values() {
            for (name, old) in &definition.members {
                let new = version.schema.member(definition.name.as_str(), name.as_str());
                if new.is_some_and(|new| !means_the_same(old, new)) {
                    let member = (definition.name.clone(), name.clone());
                    let influence = version.graph.influence(&member, None, &self.states)?;
                    redefined.extend(influence.nodes.iter().map(|node| node.member.clone()));
                }
            }
        }
        redefined.retain(|(object_type, name)| earlier.member(object_type.as_str(), name.as_str()).is_some());
        Ok(redefined)
    }

    /// Whether any version has the relation of `key` as an attribute.
    pub(super) fn is_attribute(&self, TupleKey { resource, relation, .. }: &TupleKey) -> bool {
        self.versions.iter().any(|it| it.schema.attribute(resource.object_type.as_str(), relation.as_str()).is_some())
    }

    /// Whether the deletion of a tuple can give access at all.
    pub(super) fn may_give_by_deletion(&self, key: &TupleKey) -> Result<bool, StoreError> {
        self.use_of(&member_of(key)).map(|it| it.restricts || it.is_attribute)
    }

    pub(super) fn audience<'k>(&self, key: &'k TupleKey) -> Result<Audience<'k>, StoreError> {
        Ok(match self.use_of(&member_of(key))? {
            RelationUse { concerns_anybody: true, .. } => Audience::Anybody,
            RelationUse { is_attribute: true, .. } => Audience::One(&key.resource),
            _ if key.subject.is_wildcard() => Audience::Anybody,
            _ if key.subject.relation.is_some() => Audience::Members,
            _ => Audience::One(&key.subject.object),
        })
    }

    /// The effect of a change in the place of `key`.
    pub(super) fn of(&self, key: &TupleKey, from: Side<'_>, to: Side<'_>, by: Precision) -> Result<Effect, StoreError> {
        let mut effect = Effect::default();
        if from.0 == to.0 {
            return Ok(effect);
        }
        let member = member_of(key);
        let RelationUse { permits, restricts, .. } = self.use_of(&member)?;
        let id = (by == Precision::Tuples && permits && restricts).then_some(&key.resource.object_id);
        let mut influences = Vec::new();
        for version in
            self.versions.iter().filter(|it| it.schema.member(member.0.as_str(), member.1.as_str()).is_some())
        {
            let sample = version.graph.walk(Walk::Sampled, &member, id, &self.states)?;
            // The nodes that a sample lacks can only show a grant.
            let is_enough = !sample.is_sample || (sample.permits && version.grants(&sample));
            let influence = if is_enough { sample } else { version.graph.influence(&member, id, &self.states)? };
            influences.push((version, influence));
        }
        // A relation that no permission excludes any longer can be asked about itself.
        let is_asked = influences.first().is_some_and(|(_, influence)| !influence.restricts);
        for (version, influence) in influences {
            let shift = Shift::of(&version.schema, key, from, to)?;
            let grants = is_asked || (influence.permits && version.grants(&influence));
            effect.gives |= shift.becomes_known || (shift.rises && grants) || (shift.falls && influence.restricts);
            effect.takes |= shift.becomes_unknown || (shift.falls && grants) || (shift.rises && influence.restricts);
        }
        Ok(effect)
    }

    /// Whether a tuple counts towards a permission that cannot be a mere step towards a ban.
    pub(super) fn grants_outright(&self, key: &TupleKey) -> Result<bool, StoreError> {
        for Version { graph, .. } in &self.versions {
            for node in &graph.influence(&member_of(key), Some(&key.resource.object_id), &self.states)?.nodes {
                if !node.is_negative && graph.is_permission(&node.member) && !self.use_of(&node.member)?.restricts {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// A change in the place of `key`, as far as it decides where it gives access under `version`.
    pub(super) fn gain(
        &self,
        version: &Version,
        key: &TupleKey,
        from: Side<'_>,
        to: Side<'_>,
    ) -> Result<Option<Gain>, StoreError> {
        let member = member_of(key);
        if from.0 == to.0 || version.schema.member(member.0.as_str(), member.1.as_str()).is_none() {
            return Ok(None);
        }
        let shift = Shift::of(&version.schema, key, from, to)?;
        let may_give =
            version.graph.influence(&member, None, &self.states)?.nodes.iter().any(|node| shift.gives_at(node));
        Ok(may_give.then(|| Gain { member, id: key.resource.object_id.clone(), shift }))
    }

    /// Where somebody may get access by `gain`: permissions and relations, unless they only restrict.
    pub(super) fn targets(&self, version: &Version, gain: &Gain) -> Result<Vec<Target>, StoreError> {
        let influence = version.graph.influence(&gain.member, Some(&gain.id), &self.states)?;
        let mut targets = Vec::new();
        for node in influence.nodes.iter().filter(|node| gain.shift.gives_at(node)) {
            let used = self.use_of(&node.member)?;
            if version.is_access(&influence, node) || !(used.restricts || used.is_attribute) {
                targets.push((node.member.clone(), node.id.clone()));
            }
        }
        Ok(targets)
    }
}

impl Version {
    /// Whether a node of `influence` is a permission that counts as access.
    fn is_access(&self, influence: &Influence, node: &Dependent) -> bool {
        self.graph.is_permission(&node.member) && !(influence.restricts && self.graph.is_ban_step(&node.member))
    }

    fn grants(&self, influence: &Influence) -> bool {
        influence.nodes.iter().any(|node| !node.is_negative && self.is_access(influence, node))
    }

    fn has_attribute(&self, (object_type, name): &TypeMember) -> bool {
        self.schema.attribute(object_type.as_str(), name.as_str()).is_some()
    }
}

/// A move of one relation of one object that may give access.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Gain {
    member: TypeMember,
    id: ObjectId,
    shift: Shift,
}

/// A relation or permission of one object, or of any.
pub(super) type Target = (TypeMember, Option<ObjectId>);

/// Whether `new` gives the answers of `old` for all tuples that `old` accepts.
fn means_the_same(old: &Member, new: &Member) -> bool {
    let is_computed_alike = match (old, new) {
        (Member::Relation(old), Member::Relation(new)) => {
            (old.attribute, &old.default) == (new.attribute, &new.default)
        }
        (Member::Permission(old), Member::Permission(new)) => old.rewrite == new.rewrite,
        (Member::Relation(_), Member::Permission(_)) | (Member::Permission(_), Member::Relation(_)) => false,
    };
    let mut forms = old.written().into_iter().flat_map(|relation| &relation.allowed);
    is_computed_alike && forms.all(|form| new.written().is_some_and(|relation| relation.allowed.contains(form)))
}

/// The versions that a request can name in a state: the released ones, and the models.
fn named_versions(read_context: &ReadContext) -> Result<Vec<SchemaChoice>, Error> {
    let kept = read_context.releases().into_iter().flat_map(|releases| &releases.kept);
    let released = kept.filter(|kept| kept.released).map(|kept| SchemaChoice::Kept(kept.kept_at));
    Ok(released.chain(different_models(read_context)?).collect())
}

/// One model of the store for each different text. A request can name any.
fn different_models(read_context: &ReadContext) -> Result<Vec<SchemaChoice>, Error> {
    let mut texts = HashSet::new();
    let mut bytes = 0;
    let mut different = Vec::new();
    let mut before = Revision::new(u64::MAX);
    loop {
        let models = read_context.view.metadata().models().list(before, MODELS_AT_ONCE)?;
        let Some(oldest) = models.last() else { return Ok(different) };
        before = oldest.schema.revision;
        for model in models.iter().filter(|model| texts.insert(Arc::clone(&model.schema.text))) {
            bytes += model.schema.text.len();
            different.push(SchemaChoice::Model(model.schema.revision));
        }
        if bytes > MAX_MODEL_BYTES {
            const MESSAGE: &str = "nothing was written: this store has too many different models to check an undo against \
                                   all; read the relationships at the previous zookie, and write them again";
            return Err(Error::new(ErrorCode::WrongState, MESSAGE));
        }
    }
}
