//! Makes randomly changed copies of a schema, for the prover's tests. Many changes keep the meaning or nearly so: a
//! false proof needs two schemas that differ only on data with longer chains of relationships.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::caveat::Caveat;
use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{
    AllowedSubject, ArrowKind, Call, Definition, Member, Permission, Rewrite, Schema, TypeRestriction,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::dependencies::{MemberName, self_excluding};
use super::generator::{
    Features, Scope, member_mut, minus, random_attribute, random_kind, random_operator, random_relation, relation_name,
    rewrite_of, type_name, with_traits,
};
use super::text::reread;

/// A valid copy with one to three changes. It excludes itself only if `schema` does, or once in thirty times.
pub(super) fn changed_copy(rng: &mut StdRng, schema: &Schema) -> Option<Schema> {
    let may_exclude_itself = rng.random_ratio(1, 30) || !self_excluding(schema, schema).is_empty();
    let original = reread(schema).ok()?;
    let mut copy = original.clone();
    let mut left = [1, 1, 2, 3][rng.random_range(0..4)];
    for _ in 0..200 {
        let mut draft = copy.clone();
        let changed = change(rng, &mut draft).and_then(|()| reread(&draft).ok());
        let is_new = |it: &Schema| *it != copy && *it != original;
        let Some(next) = changed.filter(|it| {
            is_new(it)
                && (may_exclude_itself
                    || (self_excluding(it, schema).is_empty() && self_excluding(schema, it).is_empty()))
        }) else {
            continue;
        };
        copy = next;
        left -= 1;
        if left == 0 {
            break;
        }
    }
    (copy != original).then_some(copy)
}

/// `None` if the change that was drawn does not apply.
fn change(rng: &mut StdRng, schema: &mut Schema) -> Option<()> {
    let features = &Features::of(schema, rng);
    if !features.calls.is_empty() && rng.random_bool(0.3) {
        let Rewrite::Call(call) = features.calls.choose(rng)? else { return None };
        let name = &call.attributes().choose(rng)?.name;
        let declared = schema.definitions.values_mut().filter_map(|it| it.members.get_mut(name)).choose(rng)?;
        *declared = random_attribute(rng, declared.attribute()?);
        return Some(());
    }
    match rng.random_range(0..100) {
        0..76 => return change_permission(rng, schema, features),
        76..90 => return change_relation(rng, schema, features),
        90..93 => {
            let (object_type, name) = member(rng, schema, |_| true)?;
            schema.definitions.get_mut(&object_type)?.members.remove(&name);
        }
        93..96 => {
            let caveat = schema.caveats.values_mut().choose(rng)?;
            let expression = format!("!({}\n)", caveat.expression());
            *caveat = Arc::new(Caveat::compile(caveat.name(), caveat.parameters(), &expression).ok()?);
        }
        96..98 => {
            let (object_type, name) = member(rng, schema, |it| it.attribute().is_some())?;
            let attribute = member_mut(schema, &object_type, &name).clone();
            schema.definitions.values_mut().choose(rng)?.members.insert(name, attribute);
        }

        _ => schema.outline.is_model = !schema.outline.is_model,
    }
    Some(())
}

fn member(rng: &mut StdRng, schema: &Schema, is_wanted: impl Fn(&Member) -> bool) -> Option<MemberName> {
    let all = schema.definitions.values().flat_map(|of| of.members.iter().map(move |(name, it)| (&of.name, name, it)));
    all.filter(|(_, _, it)| is_wanted(it)).choose(rng).map(|(of, name, _)| (of.clone(), name.clone()))
}

fn change_relation(rng: &mut StdRng, schema: &mut Schema, features: &Features) -> Option<()> {
    let (object_type, name) = member(rng, schema, |it| it.written().is_some() && it.attribute().is_none())?;
    let mut relation = member_mut(schema, &object_type, &name).written()?.clone();
    let index = rng.random_range(0..relation.allowed.len());
    match rng.random_range(0..8) {
        0..3 => relation.allowed.push(random_kind(rng, schema, features)),
        3..5 => drop(relation.allowed.remove(index)),
        5..7 => relation.allowed[index] = with_traits(rng, schema, features, relation.allowed[index].subject.clone()),
        _ => {
            let name = type_name("robot");
            relation.allowed.push(TypeRestriction::plain(AllowedSubject::Direct(name.clone())));
            schema.definitions.insert(name.clone(), Definition { name, members: BTreeMap::new() });
        }
    }
    match member_mut(schema, &object_type, &name) {
        Member::Relation(it) => *it = relation,
        Member::Permission(it) => it.written = Some(relation),
    }
    Some(())
}

fn change_permission(rng: &mut StdRng, schema: &mut Schema, features: &Features) -> Option<()> {
    let (object_type, name) = member(rng, schema, |it| features.is_model || rewrite_of(it).is_some())?;
    let mut permission = match member_mut(schema, &object_type, &name).clone() {
        Member::Permission(permission) => permission,
        Member::Relation(relation) => Permission { rewrite: Rewrite::Written, written: Some(relation) },
    };
    let mut part = &mut permission.rewrite;
    while !operands_mut(part).is_empty() && rng.random_bool(0.65) {
        part = operands_mut(part).into_iter().choose(rng)?;
    }
    let scope = Scope { schema, features, object_type: &object_type, own: Some(&name), later: &[] };
    let other = scope.expression(rng, 1, false);
    let old = part.clone();
    *part = match rng.random_range(0..22) {
        0 => other,
        1..4 => random_operator(rng, old, other),
        4 => operands_mut(part).into_iter().choose(rng)?.clone(),
        5 => Rewrite::Union(vec![old.clone(), Rewrite::Intersection(vec![old, other])]),
        6 => Rewrite::Union(vec![minus(old.clone(), other.clone()), Rewrite::Intersection(vec![old, other])]),
        7 => minus(old.clone(), minus(other, old)),
        8 => {
            let added = free_name(schema, "added")?;
            let relation = Member::Relation(random_relation(rng, schema, features, None));
            schema.definitions.get_mut(&object_type)?.members.insert(added.clone(), relation);
            random_operator(rng, old, Rewrite::Computed(added))
        }
        9..12 => with_twin(rng, schema, &object_type, old)?,
        _ => rearranged(rng, schema, &object_type, old)?,
    };
    *member_mut(schema, &object_type, &name) = Member::Permission(permission);
    Some(())
}

fn free_name(schema: &Schema, stem: &str) -> Option<RelationName> {
    let mut names = (1..4).map(|number| relation_name(&format!("{stem}{number}")));
    names.find(|name| schema.definitions.values().all(|it| !it.members.contains_key(name)))
}

/// Names a copy of a permission in place of it, or goes one step further along an arrow.
fn with_twin(rng: &mut StdRng, schema: &mut Schema, object_type: &TypeName, mut leaf: Rewrite) -> Option<Rewrite> {
    let twin = free_name(schema, "twin")?;
    let old = leaf.clone();
    let name = std::mem::replace(named_mut(&mut leaf)?, twin.clone());
    if matches!(old, Rewrite::Arrow { .. }) && rng.random_bool(0.5) {
        let further = Member::Permission(Permission::computed(old.clone()));
        schema.definitions.get_mut(object_type)?.members.insert(twin, further);
        return Some(if rng.random_bool(0.7) { Rewrite::Union(vec![old, leaf]) } else { leaf });
    }
    for definition in schema.definitions.values_mut() {
        let Some(mut copy) = definition.members.get(&name).and_then(rewrite_of).cloned() else { continue };
        let mut open = vec![&mut copy];
        while let Some(next) = open.pop() {
            match named_mut(next) {
                Some(named) if *named == name => *named = twin.clone(),
                Some(_) => {}
                None => open.extend(operands_mut(next)),
            }
        }
        definition.members.insert(twin.clone(), Member::Permission(Permission::computed(copy)));
    }
    Some(leaf)
}

/// Applies a law of sets, or something that looks like one.
fn rearranged(rng: &mut StdRng, schema: &Schema, object_type: &TypeName, old: Rewrite) -> Option<Rewrite> {
    let body = |name: &RelationName| {
        let rewrite = schema.member(object_type.as_str(), name.as_str()).and_then(rewrite_of);
        rewrite.filter(|it| !it.leaves().contains(&&Rewrite::Written)).cloned()
    };
    match old {
        Rewrite::Nil | Rewrite::Itself | Rewrite::Written => None,
        Rewrite::Computed(name) => body(&name),
        Rewrite::Call(mut call) => {
            let Call::Caveat { arguments, .. } = call.as_mut() else { return None };
            let [(_, first), .., (_, last)] = &mut arguments[..] else { return None };
            std::mem::swap(first, last);
            Some(Rewrite::Call(call))
        }
        Rewrite::Arrow { tupleset, target, kind } if rng.random_bool(0.4) => {
            let arrow = |kind| Rewrite::Arrow { tupleset: tupleset.clone(), target: target.clone(), kind };
            let other = arrow(if kind == ArrowKind::Any { ArrowKind::All } else { ArrowKind::Any });
            Some(if rng.random_bool(0.4) { other } else { random_operator(rng, arrow(kind), other) })
        }
        // Moves the arrow inside the operators of its target, and drops what cannot stand behind an arrow.
        Rewrite::Arrow { tupleset, target, kind } => {
            let mut inside = body(&target)?;
            let mut open = vec![&mut inside];
            while let Some(next) = open.pop() {
                match named_mut(next).cloned() {
                    Some(target) => *next = Rewrite::Arrow { tupleset: tupleset.clone(), target, kind },
                    None => open.extend(operands_mut(next)),
                }
            }
            Some(inside)
        }
        Rewrite::Union(mut operands) | Rewrite::Intersection(mut operands) if rng.random_bool(0.3) => {
            let last = operands.pop()?;
            Some(random_operator(rng, operands.pop()?, last))
        }
        Rewrite::Union(mut operands) => {
            let index = operands.iter().position(|it| matches!(it, Rewrite::Exclusion(..)))?;
            let Rewrite::Exclusion(base, removed) = operands[index].clone() else { return None };
            operands[index] = *base;
            Some(minus(Rewrite::Union(operands), *removed))
        }
        Rewrite::Intersection(mut operands) => {
            let guard = operands.pop()?;
            spread(rng, operands.pop()?, &|it| Rewrite::Intersection(vec![it, guard.clone()]))
        }
        Rewrite::Exclusion(base, removed) => match (*base, *removed) {
            (Rewrite::Exclusion(base, first), second) => Some(minus(*base, Rewrite::Union(vec![*first, second]))),
            (base, Rewrite::Exclusion(removed, spared)) => {
                Some(Rewrite::Union(vec![minus(base.clone(), *removed), Rewrite::Intersection(vec![base, *spared])]))
            }
            (base @ Rewrite::Union(_), removed) => spread(rng, base, &|it| minus(it, removed.clone())),
            (base, removed) => Some(minus(base.clone(), Rewrite::Intersection(vec![base, removed]))),
        },
    }
}

/// Applies `guard` to the operands of a union: to all of them, or to all but one.
fn spread(rng: &mut StdRng, union: Rewrite, guard: &dyn Fn(Rewrite) -> Rewrite) -> Option<Rewrite> {
    let Rewrite::Union(operands) = union else { return None };
    let spared = [None, Some(0), Some(operands.len() - 1)].choose(rng).copied()?;
    let guarded =
        operands.into_iter().enumerate().map(|(index, it)| if spared == Some(index) { it } else { guard(it) });
    Some(Rewrite::Union(guarded.collect()))
}

/// The member that a leaf asks for.
fn named_mut(leaf: &mut Rewrite) -> Option<&mut RelationName> {
    if let Rewrite::Computed(name) | Rewrite::Arrow { target: name, .. } = leaf { Some(name) } else { None }
}

pub(super) fn operands_mut(rewrite: &mut Rewrite) -> Vec<&mut Rewrite> {
    match rewrite {
        Rewrite::Nil
        | Rewrite::Itself
        | Rewrite::Written
        | Rewrite::Computed(_)
        | Rewrite::Arrow { .. }
        | Rewrite::Call(_) => Vec::new(),
        Rewrite::Union(operands) | Rewrite::Intersection(operands) => operands.iter_mut().collect(),
        Rewrite::Exclusion(base, removed) => vec![base, removed],
    }
}
