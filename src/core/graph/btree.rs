//! A copy-on-write B⁺-tree of relationships, for the in-memory graph. Its nodes are shared between *states* (immutable
//! versions of the graph). A change copies those nodes on its path from the root that another state shares, and changes
//! the others in place.
//!
//! A *group* is the relationships of one resource's relation, ordered by the names of their subjects, or those of one
//! subject, ordered by the ids of their resources. Both orders are the same as in the store. The groups are ordered by
//! number, which no reader sees. So a search compares numbers, and texts only within a group that spans several leaves.

use std::cmp::Ordering;
use std::ops::ControlFlow;
use std::sync::Arc;

use smallvec::SmallVec;

use super::entry::{Entry, Id};
use super::id_interner::Ids;
use super::relationship_kinds::RelationshipKinds;
use crate::store::ScanOrder;

/// All relationships in one order. A clone shares all nodes.
#[derive(Debug, Clone)]
pub(super) struct Tree {
    root: Node,
    len: usize,
    /// The bytes of its nodes, shared or not.
    bytes: usize,
}

impl Tree {
    pub(super) fn new() -> Self {
        BtreeBuilder::default().finish()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds entries, and visits the old entries that they replace. Of several for one relationship, the last counts. Sorts
    /// `new`, so that each node is visited once.
    pub(super) fn insert(&mut self, new: &mut [Entry], sorter: EntryOrder<'_>, mut visit: impl FnMut(Entry)) {
        if new.is_empty() {
            return;
        }
        new.sort_by(|a, b| sorter.compare(a, b));
        let mut right =
            insert(&mut self.root, new, sorter, &mut self.bytes, &mut |replaced: Option<Entry>| match replaced {
                Some(replaced) => visit(replaced),
                None => self.len += 1,
            });
        while !right.is_empty() {
            let left = Child::of(self.root.clone());
            let mut children: Children = std::iter::once(left).chain(right).collect();
            right = split_inner(&mut children, true);
            self.root = Node::inner(children);
            self.bytes += self.root.bytes() + bytes_of(&right);
        }
    }

    /// Removes the entries of the same relationships as `wanted`, as far as they exist, and visits them. Sorts `wanted`,
    /// so that each node is visited once.
    pub(super) fn remove(&mut self, wanted: &mut [Entry], sorter: EntryOrder<'_>, mut visit: impl FnMut(Entry)) {
        // A stable sort is quick where the entries are in order already, as within the groups of a scan.
        wanted.sort_by(|a, b| sorter.compare(a, b));
        remove(&mut self.root, wanted, sorter, &mut self.bytes, &mut |removed| {
            self.len -= 1;
            visit(removed);
        });
        while let Node::Inner(inner) = &self.root
            && let [only] = inner.children.as_slice()
        {
            let only = only.node.clone();
            self.bytes = self.bytes.saturating_sub(self.root.bytes());
            self.root = only;
        }
    }

    /// Finds the entry of the same relationship.
    pub(super) fn find(&self, wanted: &Entry, sorter: EntryOrder<'_>) -> Option<Entry> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(inner) => node = &inner.children[inner.child_of(wanted, sorter)].node,
                Node::Leaf(leaf) => {
                    let rest = &leaf.entries[leaf.begin(wanted.of)..];
                    let mut same_end = rest.iter().take_while(|entry| entry.of == wanted.of);
                    return same_end.find(|entry| is_same(entry, wanted)).copied();
                }
            }
        }
    }

    /// Visits entries in order, from the first for which `is_before` is false. It must be true for all entries before.
    pub(super) fn walk(
        &self,
        is_before: impl Fn(&Entry) -> bool,
        mut visit: impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        walk(&self.root, Some(&is_before), &mut visit)
    }

    /// A tree with full leaves, from sorted entries.
    pub(super) fn of(entries: Vec<Entry>) -> Self {
        let mut packer = BtreeBuilder::default();
        entries.into_iter().for_each(|entry| packer.push(entry));
        packer.finish()
    }

    /// The same tree with full leaves.
    pub(super) fn packed(&self) -> Self {
        self.filter_map(|entry| Some(*entry))
    }

    /// A tree with full leaves, from the entries that `map` returns. `map` must keep their order.
    pub(super) fn filter_map(&self, mut map: impl FnMut(&Entry) -> Option<Entry>) -> Self {
        let mut packer = BtreeBuilder::default();
        let _ = self.walk(
            |_| false,
            |entry| {
                if let Some(entry) = map(entry) {
                    packer.push(entry);
                }
                ControlFlow::Continue(())
            },
        );
        packer.finish()
    }
}

/// Adds sorted entries, and visits what each of them replaces. Returns the new nodes to the right if the node was split.
fn insert(
    node: &mut Node,
    mut new: &[Entry],
    sorter: EntryOrder<'_>,
    bytes: &mut usize,
    visit: &mut impl FnMut(Option<Entry>),
) -> Vec<Child> {
    node.own(bytes);
    let bytes_before = node.bytes();
    let mut is_append = true;
    let right = match node {
        Node::Leaf(leaf) => {
            let leaf = owned(leaf);
            let entries = &mut leaf.entries;
            let mut from = 0;
            for entry in new.chunk_by(is_same).filter_map(|same| same.last()) {
                let found = sorter.search(&entries[from..], entry);
                let at = from + found.unwrap_or_else(|at| at);
                if found.is_ok() {
                    visit(Some(std::mem::replace(&mut entries[at], *entry)));
                } else {
                    if entries.len() == entries.capacity() {
                        entries.reserve_exact(new.len().next_multiple_of(STEP));
                    }
                    is_append &= at == entries.len();
                    entries.insert(at, *entry);
                    visit(None);
                }
                from = at + 1;
            }
            let right = split_leaf(entries, is_append);
            leaf.mark();
            right
        }
        Node::Inner(inner) => {
            let inner = owned(inner);
            // From the last to the first, so that the marks stay right for the children that are yet to be searched.
            while let Some((at, own)) = inner.take_last_run(&mut new, sorter) {
                if at == 0 && sorter.compare(&own[0], &inner.children[0].first).is_lt() {
                    inner.children[0].first = own[0];
                }
                let more = insert(&mut inner.children[at].node, own, sorter, bytes, visit);
                if !more.is_empty() {
                    is_append &= at + 1 == inner.children.len();
                    inner.children.splice(at + 1..at + 1, more);
                }
            }
            let right = split_inner(&mut inner.children, is_append);
            inner.mark();
            right
        }
    };
    *bytes = (*bytes + node.bytes()).saturating_sub(bytes_before) + bytes_of(&right);
    right
}

/// The length of the parts into which a node of `len` is split. A node that grew only at its end is split into full parts, so
/// that entries that arrive in order fill their nodes.
fn part_len(len: usize, capacity: usize, is_append: bool) -> usize {
    if is_append { capacity } else { len.div_ceil(len.div_ceil(capacity)) }
}

/// Moves what does not fit into one leaf to new leaves.
fn split_leaf(entries: &mut Vec<Entry>, is_append: bool) -> Vec<Child> {
    if entries.len() <= LEAF {
        return Vec::new();
    }
    let all = std::mem::take(entries);
    let mut parts = all.chunks(part_len(all.len(), LEAF, is_append)).map(with_room);
    *entries = parts.next().expect("there are entries");
    parts.map(|part| Child::of(Node::leaf(part))).collect()
}

/// Moves what does not fit into one inner node to new nodes.
fn split_inner(children: &mut Children, is_append: bool) -> Vec<Child> {
    if children.len() <= INNER {
        return Vec::new();
    }
    let part = part_len(children.len(), INNER, is_append);
    let right = children[part..].chunks(part).map(Child::parent_of).collect();
    children.truncate(part);
    children.shrink_to_fit();
    right
}

/// A copy of a leaf's entries with room for one more, unless the leaf is full.
fn with_room(entries: &[Entry]) -> Vec<Entry> {
    let mut copy = Vec::with_capacity(((entries.len() / STEP + 1) * STEP).min(LEAF));
    copy.extend_from_slice(entries);
    copy
}

fn bytes_of(children: &[Child]) -> usize {
    children.iter().map(|child| child.node.bytes()).sum()
}

/// Removes those of the sorted entries that exist. From the last to the first, so that few entries of a leaf move.
fn remove(
    node: &mut Node,
    mut wanted: &[Entry],
    sorter: EntryOrder<'_>,
    bytes: &mut usize,
    visit: &mut impl FnMut(Entry),
) {
    node.own(bytes);
    match node {
        Node::Leaf(leaf) => {
            let leaf = owned(leaf);
            let mut end = leaf.entries.len();
            for wanted in wanted.iter().rev() {
                if let Some(at) = leaf.entries[..end].iter().rposition(|entry| is_same(entry, wanted)) {
                    visit(leaf.entries.remove(at));
                    end = at;
                }
            }
            leaf.mark();
        }
        Node::Inner(inner) => {
            let inner = owned(inner);
            while let Some((at, own)) = inner.take_last_run(&mut wanted, sorter) {
                remove(&mut inner.children[at].node, own, sorter, bytes, visit);
                merge(&mut inner.children, at, bytes);
                inner.mark();
            }
        }
    }
}

/// Merges a child that has become small with the one beside it, if one node has room for both.
fn merge(children: &mut Children, at: usize, bytes: &mut usize) {
    if children[at].node.len() == 0 && children.len() > 1 {
        *bytes = bytes.saturating_sub(children.remove(at).node.bytes());
        return;
    }
    let capacity = match &children[at].node {
        Node::Leaf(_) => LEAF,
        Node::Inner(_) => INNER,
    };
    if children[at].node.len() > capacity / 4 || children.len() < 2 {
        return;
    }
    let left = at.min(children.len() - 2);
    if children[left].node.len() + children[left + 1].node.len() > capacity * 3 / 4 {
        return;
    }
    let right = children.remove(left + 1).node;
    let left = &mut children[left].node;
    left.own(bytes);
    let before = left.bytes();
    match (&mut *left, &right) {
        (Node::Leaf(leaf), Node::Leaf(more)) => {
            let leaf = owned(leaf);
            leaf.entries.extend_from_slice(&more.entries);
            leaf.mark();
        }
        (Node::Inner(inner), Node::Inner(more)) => {
            let inner = owned(inner);
            inner.children.extend(more.children.iter().cloned());
            inner.mark();
        }
        (Node::Leaf(_), Node::Inner(_)) | (Node::Inner(_), Node::Leaf(_)) => {
            unreachable!("all leaves are equally far from the root")
        }
    }
    *bytes = (*bytes + left.bytes()).saturating_sub(before + right.bytes());
}

fn walk<B, V>(node: &Node, is_before: Option<&B>, visit: &mut V) -> ControlFlow<()>
where
    B: Fn(&Entry) -> bool,
    V: FnMut(&Entry) -> ControlFlow<()>,
{
    match node {
        Node::Leaf(leaf) => {
            let begin = is_before.map_or(0, |is_before| leaf.entries.partition_point(is_before));
            leaf.entries[begin..].iter().try_for_each(visit)
        }
        Node::Inner(inner) => {
            let children = &inner.children;
            let begin = is_before
                .map_or(0, |is_before| children.partition_point(|child| is_before(&child.first)))
                .saturating_sub(1);
            walk(&children[begin].node, is_before, visit)?;
            children[begin + 1..].iter().try_for_each(|child| walk::<B, V>(&child.node, None, visit))
        }
    }
}

/// Builds a tree from sorted entries.
#[derive(Default)]
struct BtreeBuilder {
    leaves: Vec<Child>,
    entries: Vec<Entry>,
    len: usize,
}

impl BtreeBuilder {
    fn push(&mut self, entry: Entry) {
        if self.entries.len() == LEAF {
            self.end_leaf();
        }
        if self.entries.capacity() == 0 {
            self.entries.reserve_exact(LEAF);
        }
        self.entries.push(entry);
        self.len += 1;
    }

    fn end_leaf(&mut self) {
        let mut entries = std::mem::take(&mut self.entries);
        entries.shrink_to_fit();
        self.leaves.push(Child { first: entries[0], node: Node::leaf(entries) });
    }

    fn finish(mut self) -> Tree {
        if !self.entries.is_empty() {
            self.end_leaf();
        }
        let mut bytes = bytes_of(&self.leaves);
        let mut level = self.leaves;
        while level.len() > 1 {
            level = level.chunks(INNER).map(Child::parent_of).collect();
            bytes += bytes_of(&level);
        }
        let root = level.pop().map_or_else(|| Node::leaf(Vec::new()), |child| child.node);
        Tree { bytes: bytes.max(root.bytes()), root, len: self.len }
    }
}

// The nodes of a tree. States share them, so a change copies those that another state has, too.

/// Entries of a leaf: one KiB, which the first write after each published state copies. Small in tests, so that little
/// data makes many levels.
pub(super) const LEAF: usize = if cfg!(test) { 4 } else { 64 };
/// Children of an inner node. Copying a node increments a reference counter for each, in as many cache lines; so larger
/// nodes make writes dearer, and smaller ones give readers more levels.
pub(super) const INNER: usize = if cfg!(test) { 4 } else { 16 };
/// The capacity of a leaf grows by this many entries.
pub(super) const STEP: usize = 16;
/// Entries between two marks of a leaf.
const STRIDE: usize = LEAF / INNER;

/// Numbers that show where to search, side by side in one cache line. Unused places have the greatest number.
type SparseIndex = [Id; INNER];

fn marks(numbers: impl Iterator<Item = Id>) -> SparseIndex {
    let mut marks = [Id(u32::MAX); INNER];
    marks.iter_mut().zip(numbers).for_each(|(mark, number)| *mark = number);
    marks
}

/// How many marks are below `id`. Counts without branches.
fn below(marks: &SparseIndex, id: Id) -> usize {
    marks.iter().map(|mark| u32::from(*mark < id)).sum::<u32>() as usize
}

#[derive(Debug)]
pub(super) struct Leaf {
    /// The numbers of every [`STRIDE`]th entry, from the first.
    marks: SparseIndex,
    pub(super) entries: Vec<Entry>,
}

#[derive(Debug)]
pub(super) struct Inner {
    /// The numbers at which the children begin.
    marks: SparseIndex,
    /// Part of the node, so that a search goes from one node straight to the next.
    pub(super) children: Children,
}

pub(super) type Children = SmallVec<Child, { INNER + 1 }>;

#[derive(Debug, Clone)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
}

#[derive(Debug, Clone)]
pub(super) struct Child {
    /// A lower bound for the entries of the child, above all entries of the child before. The entry itself may have
    /// been removed.
    pub(super) first: Entry,
    pub(super) node: Node,
}

impl Child {
    /// `node` must not be empty.
    fn of(node: Node) -> Self {
        let first = match &node {
            Node::Leaf(leaf) => leaf.entries[0],
            Node::Inner(inner) => inner.children[0].first,
        };
        Self { first, node }
    }

    fn parent_of(children: &[Self]) -> Self {
        Self::of(Node::inner(children.iter().cloned().collect()))
    }
}

impl Leaf {
    fn new(entries: Vec<Entry>) -> Self {
        let mut leaf = Self { marks: marks(std::iter::empty()), entries };
        leaf.mark();
        leaf
    }

    /// To be called after each change of the entries.
    pub(super) fn mark(&mut self) {
        self.marks = marks(self.entries.iter().step_by(STRIDE).map(|entry| entry.of));
    }

    /// The position of the first entry whose number is `of` or greater.
    pub(super) fn begin(&self, of: Id) -> usize {
        let from = below(&self.marks, of).saturating_sub(1) * STRIDE;
        let more = self.entries[from..].iter().take(STRIDE).take_while(|entry| entry.of < of);
        from + more.count()
    }
}

impl Inner {
    fn new(children: Children) -> Self {
        let mut inner = Self { marks: marks(std::iter::empty()), children };
        inner.mark();
        inner
    }

    /// To be called after each change of the children.
    pub(super) fn mark(&mut self) {
        self.marks = marks(self.children.iter().map(|child| child.first.of));
    }

    /// The number of children that begin before `wanted`, or with it.
    pub(super) fn begun(&self, wanted: &Entry, sorter: EntryOrder<'_>) -> usize {
        let before = below(&self.marks, wanted.of);
        if self.marks.get(before) != Some(&wanted.of) {
            return before;
        }
        // The entries of one number can span many leaves, and comparing texts is expensive, so the search is binary.
        before + self.children[before..].partition_point(|child| sorter.compare(&child.first, wanted).is_le())
    }

    /// The child that contains `wanted`, if the tree does.
    pub(super) fn child_of(&self, wanted: &Entry, sorter: EntryOrder<'_>) -> usize {
        self.begun(wanted, sorter).saturating_sub(1)
    }

    /// Takes the entries that belong into one child from the end of `sorted`, and returns them with that child's position.
    fn take_last_run<'e>(&self, sorted: &mut &'e [Entry], sorter: EntryOrder<'_>) -> Option<(usize, &'e [Entry])> {
        let all = *sorted;
        let (last, before) = all.split_last()?;
        let at = self.child_of(last, sorter);
        let first = &self.children[at].first;
        let earlier = before.partition_point(|entry| at > 0 && sorter.compare(entry, first).is_lt());
        *sorted = &all[..earlier];
        Some((at, &all[earlier..]))
    }
}

impl Node {
    pub(super) fn leaf(entries: Vec<Entry>) -> Self {
        Self::Leaf(Arc::new(Leaf::new(entries)))
    }

    pub(super) fn inner(children: Children) -> Self {
        Self::Inner(Arc::new(Inner::new(children)))
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        const COUNTERS: usize = 2 * size_of::<usize>();
        COUNTERS
            + match self {
                Self::Leaf(leaf) => size_of::<Leaf>() + leaf.entries.capacity() * size_of::<Entry>(),
                Self::Inner(_) => size_of::<Inner>(),
            }
    }

    fn owners(&self) -> usize {
        match self {
            Self::Leaf(leaf) => Arc::strong_count(leaf),
            Self::Inner(inner) => Arc::strong_count(inner),
        }
    }

    /// Copies the node if another state shares it, so that it can be changed.
    pub(super) fn own(&mut self, bytes: &mut usize) {
        let copy = match self {
            Self::Leaf(leaf) if Arc::strong_count(leaf) > 1 => {
                Self::Leaf(Arc::new(Leaf { marks: leaf.marks, entries: with_room(&leaf.entries) }))
            }
            Self::Inner(inner) if Arc::strong_count(inner) > 1 => {
                // Plain reads wait for memory all at once, and the increments of the counters would wait one after the other.
                std::hint::black_box(inner.children.iter().map(|child| child.node.owners()).sum::<usize>());
                Self::Inner(Arc::new(Inner { marks: inner.marks, children: inner.children.clone() }))
            }
            Self::Leaf(_) | Self::Inner(_) => return,
        };
        *bytes = (*bytes + copy.bytes()).saturating_sub(self.bytes());
        *self = copy;
    }
}

/// The content of a node after [`Node::own`].
pub(super) fn owned<T>(node: &mut Arc<T>) -> &mut T {
    Arc::get_mut(node).expect("nobody shares it, and there are no weak references")
}

// The order of relationships in a tree.

#[derive(Clone, Copy)]
pub(super) struct EntryOrder<'a> {
    pub(super) order: ScanOrder,
    pub(super) ids: &'a Ids,
    pub(super) kinds: &'a RelationshipKinds,
}

impl EntryOrder<'_> {
    /// Compares the groups of two entries.
    fn groups(self, a: &Entry, b: &Entry) -> Ordering {
        a.of.cmp(&b.of).then_with(|| match self.order {
            ScanOrder::ByResource => self.kinds.relation_of(a.kind).cmp(&self.kinds.relation_of(b.kind)),
            ScanOrder::BySubject => a.kind.cmp(&b.kind),
        })
    }

    fn texts(self, a: Id, b: Id) -> Ordering {
        if a == b { Ordering::Equal } else { self.ids.text(a).cmp(self.ids.text(b)) }
    }

    /// Nearly all comparisons on the way to a leaf end at the first number.
    #[inline]
    pub(super) fn compare(self, a: &Entry, b: &Entry) -> Ordering {
        if a.of == b.of { self.compare_closely(a, b) } else { a.of.cmp(&b.of) }
    }

    fn compare_closely(self, a: &Entry, b: &Entry) -> Ordering {
        self.groups(a, b).then_with(|| {
            if a.kind == b.kind {
                return self.texts(a.with, b.with);
            }
            // Both entries are of one resource's relation, since all entries in a subject's group have one kind.
            let of_a = self.kinds.get(a.kind);
            let of_b = self.kinds.get(b.kind);
            of_a.subject_type
                .cmp(&of_b.subject_type)
                .then_with(|| self.texts(a.with, b.with))
                .then_with(|| of_a.subject_relation().cmp(of_b.subject_relation()))
        })
    }

    /// The position of `wanted` in a leaf, or where to insert it.
    pub(super) fn search(self, entries: &[Entry], wanted: &Entry) -> Result<usize, usize> {
        let begin = entries.partition_point(|entry| self.groups(entry, wanted).is_lt());
        let rest = &entries[begin..];
        let group = &rest[..rest.partition_point(|entry| self.groups(entry, wanted).is_eq())];
        if let Some(at) = group.iter().position(|entry| is_same(entry, wanted)) {
            return Ok(begin + at);
        }
        // Entries that arrive in order belong behind the last.
        Err(begin
            + match group.split_last() {
                Some((last, before)) if self.compare(last, wanted).is_gt() => {
                    before.partition_point(|entry| self.compare(entry, wanted).is_lt())
                }
                Some(_) | None => group.len(),
            })
    }
}

/// Whether both are the same relationship.
pub(super) fn is_same(a: &Entry, b: &Entry) -> bool {
    a.with == b.with && a.kind == b.kind && a.of == b.of
}
