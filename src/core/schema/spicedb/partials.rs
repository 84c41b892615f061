//! Expands the *partials* of a SpiceDB schema: named groups of members (relations and permissions) that definitions and
//! other partials include with `...name`.
//!
//! A partial may be defined after its use. Of two partials with the same name, the later one counts from there on, as
//! in SpiceDB. Included members are shared, not copied. Their total number is limited, since a few lines can include
//! billions of members.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::ast::{At, Block, Item, MemberBody, MemberNode};
use crate::model::limits;
use crate::schema::SchemaError;

type Members = Vec<Rc<MemberNode>>;

/// The partials of a text, by name.
pub(super) struct Partials<'a> {
    text: &'a str,
    ready: BTreeMap<String, Members>,
    /// Partials by the name of the partial that they wait for, in the order in which they began to wait.
    waiting: BTreeMap<String, Vec<PendingPartial>>,
    /// The number of parts included so far.
    taken: usize,
}

struct PendingPartial {
    name: String,
    items: Vec<SharedItem>,
    /// The index of the item that refers to a missing partial. The references before it are resolved, and stay so.
    missing: usize,
}

enum SharedItem {
    Member(Rc<MemberNode>),
    Splice(At<String>),
}

impl<'a> Partials<'a> {
    /// Resolves the partials of `text` in their order.
    pub(super) fn collect(text: &'a str, partials: Vec<(String, Block)>) -> Result<Self, SchemaError> {
        let mut all = Self { text, ready: BTreeMap::new(), waiting: BTreeMap::new(), taken: 0 };
        for (name, block) in partials {
            let mut open = vec![PendingPartial { name, items: share(block.items), missing: 0 }];
            // Each partial that is ready may release others. A partial waits for one reference after the other, so the
            // loop ends.
            while let Some(PendingPartial { name, items, missing }) = open.pop() {
                if let Some((missing, reference)) = all.first_missing(&items, missing) {
                    let key = reference.value.clone();
                    all.waiting.entry(key).or_default().push(PendingPartial { name, items, missing });
                    continue;
                }
                let members = all.assemble(items)?;
                let freed = all.waiting.remove(&name).unwrap_or_default();
                all.ready.insert(name, members);
                open.extend(freed.into_iter().rev());
            }
        }
        let stuck = all.waiting.values().flatten().filter_map(|waiting| {
            let (_, reference) = all.first_missing(&waiting.items, waiting.missing)?;
            Some((waiting, reference))
        });
        match stuck.min_by_key(|(_, reference)| reference.span.start) {
            None => {}
            Some((PendingPartial { name, .. }, reference)) => {
                let message = format!(
                    "partial `{name}` needs partial `{}`, which does not exist or needs `{name}` itself",
                    reference.value
                );
                return Err(refused(text, reference, message));
            }
        }
        Ok(all)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.ready.contains_key(name)
    }

    /// The members of a definition with these items.
    pub(super) fn members_of(&mut self, items: Vec<Item>) -> Result<Members, SchemaError> {
        let items = share(items);
        if let Some((_, missing)) = self.first_missing(&items, 0) {
            let message = format!("unknown partial `{}`", missing.value);
            return Err(refused(self.text, missing, message));
        }
        self.assemble(items)
    }

    /// The first reference from item `from` on that cannot be resolved.
    fn first_missing<'i>(&self, items: &'i [SharedItem], from: usize) -> Option<(usize, &'i At<String>)> {
        items.iter().enumerate().skip(from).find_map(|(index, item)| match item {
            SharedItem::Member(_) => None,
            SharedItem::Splice(name) if self.has(&name.value) => None,
            SharedItem::Splice(name) => Some((index, name)),
        })
    }

    fn assemble(&mut self, items: Vec<SharedItem>) -> Result<Members, SchemaError> {
        let mut members = Vec::with_capacity(items.len());
        for item in items {
            match item {
                SharedItem::Member(member) => members.push(member),
                SharedItem::Splice(name) => {
                    let found = self.ready.get(&name.value).map(Vec::as_slice).unwrap_or_default();
                    self.taken += found.iter().map(|member| weight(member)).sum::<usize>();
                    if self.taken > limits::SPLICED_PARTS {
                        let limit = limits::SPLICED_PARTS;
                        let message = format!("the partials of this schema add more than {limit} parts to definitions");
                        return Err(refused(self.text, &name, message));
                    }
                    members.extend(found.iter().map(Rc::clone));
                }
            }
        }
        Ok(members)
    }
}

fn refused(text: &str, reference: &At<String>, message: String) -> SchemaError {
    SchemaError::parse(text, reference.span.start, message).with_source(text, reference.span.end, "")
}

fn share(items: Vec<Item>) -> Vec<SharedItem> {
    let shared = items.into_iter().map(|item| match item {
        Item::Member(member) => SharedItem::Member(Rc::new(member)),
        Item::Splice(name) => SharedItem::Splice(name),
    });
    shared.collect()
}

/// The number of parts of a member, each of which costs work wherever the member is included.
fn weight(member: &MemberNode) -> usize {
    match &member.body {
        MemberBody::Relation(allowed) => 1 + allowed.len(),
        MemberBody::Attribute(_, default) => 2 + default.as_ref().map_or(0, |default| default.ids().len()),
        MemberBody::Permission { annotation, expr, mixed: _ } => {
            1 + expr.size() + annotation.as_ref().map_or(0, Vec::len)
        }
    }
}
