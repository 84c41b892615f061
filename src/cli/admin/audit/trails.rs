//! Compares trails for `quorate audit verify`. A trail is a change log: a node's record of every change of the cluster.
//!
//! Lines are compared by position: lineage (the cluster's identity), log index and part. An attacker who can write one
//! trail can recompute its hash chain, but cannot change the trails of other nodes, nor the cluster's history.
//!
//! Only a digest of each line is kept in memory, computed with a random key that is chosen for this run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;

use jiff::Timestamp;
use quorate_audit::{LineLocation, TrailEvent, TrailLine};

use super::finding::{Finding, Severity};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    index: u64,
    part: u32,
}

struct LineDigest {
    digest: u64,
    location: LineLocation,
}

/// Changes that a trail states that it lacks.
struct Gap {
    lineage: String,
    indexes: RangeInclusive<u64>,
    digest: u64,
    location: LineLocation,
}

/// The lines of one directory, or those that the cluster has sent.
pub(super) struct Trail {
    pub(super) name: String,
    hasher: RandomState,
    lineages: BTreeMap<String, BTreeMap<Position, LineDigest>>,
    gaps: Vec<Gap>,
    /// For each lineage, the highest index that has all its lines, or a gap.
    ends: BTreeMap<String, u64>,
    /// The changes up to this index are not known, in any lineage.
    forgotten_through: Option<u64>,
    /// The line that was added first.
    first: Option<(TrailLine, LineLocation)>,
    /// The line that was added last.
    last: Option<TrailLine>,
    /// The findings that need no comparison with another trail.
    pub(super) findings: Vec<Finding>,
}

/// The newest change of a running cluster.
pub(super) struct ClusterEnd {
    pub(super) lineage: String,
    pub(super) index: u64,
}

impl Trail {
    /// Trails can be compared if they have the same `hasher`.
    pub(super) fn new(name: &str, hasher: &RandomState) -> Self {
        let name = name.to_owned();
        Self {
            name,
            hasher: hasher.clone(),
            lineages: BTreeMap::new(),
            gaps: Vec::new(),
            ends: BTreeMap::new(),
            forgotten_through: None,
            first: None,
            last: None,
            findings: Vec::new(),
        }
    }

    /// Adds the next line. One that the trail has already is from a copy of a file, and says nothing about where the trail
    /// ends.
    pub(super) fn add_line(&mut self, location: &LineLocation, line: TrailLine) {
        let digest = self.hasher.hash_one(line.to_bytes());
        let position = Position { index: line.index, part: line.part };
        let known = self.lineages.get(&line.lineage).and_then(|lines| lines.get(&position));
        let is_same_gap = |gap: &Gap| gap.digest == digest;
        if known.is_some_and(|known| known.digest == digest)
            || (line.event == TrailEvent::Gap && self.gaps.iter().any(is_same_gap))
        {
            return;
        }
        self.findings.extend(new_beginning(self.last.as_ref(), &line, location));
        self.first.get_or_insert_with(|| (line.clone(), location.clone()));
        if is_founding(&line) {
            let after =
                self.last.as_ref().filter(|last| last.event != TrailEvent::Gap).and_then(|last| last.time.parse().ok());
            let text = LostTime::before(&line, after).map(|lost| format!("{location}: {lost}"));
            self.findings.extend(text.map(|text| Finding::at(Severity::Note, "gap", location, text)));
        }
        if self.lacks_changes_before(&line) {
            let text = format!("{location}: changes are missing before index {}, and no gap states that", line.index);
            self.findings.push(Finding::at(Severity::Fault, "missing_change", location, text));
        }
        let whole_through = if line.part < line.parts { line.previous } else { line.index };
        let end = self.ends.entry(line.lineage.clone()).or_default();
        *end = whole_through.max(*end);
        if line.event == TrailEvent::Gap {
            let first = line.previous.saturating_add(1);
            self.gaps.push(Gap {
                lineage: line.lineage.clone(),
                indexes: first..=line.index,
                digest,
                location: location.clone(),
            });
            let lacking = || format!("the trail states a gap from index {first} to {}", line.index);
            let text = format!("{location}: {}", line.replaced_history().unwrap_or_else(lacking));
            self.findings.push(Finding::at(Severity::Note, "gap", location, text));
        } else {
            let lines = self.lineages.entry(line.lineage.clone()).or_default();
            let known = lines.entry(position).or_insert_with(|| LineDigest { digest, location: location.clone() });
            if known.digest != digest {
                let text =
                    format!("{location}: the change at index {} differs from that in {}", line.index, known.location);
                self.findings.push(Finding::at(Severity::Fault, "different_change", location, text));
            }
        }
        self.last = Some(line);
    }

    /// Whether a node would have written further lines before this one.
    fn lacks_changes_before(&self, line: &TrailLine) -> bool {
        let Some(last) = &self.last else { return false };
        if is_founding(line) {
            // Its `previous` is the last change that it has taken over.
            let from = line.details.get("from_lineage").and_then(serde_json::Value::as_str);
            from.and_then(|lineage| self.ends.get(lineage)).is_some_and(|end| *end < line.previous)
        } else if last.lineage == line.lineage {
            line.event != TrailEvent::Gap && skips_changes(last, line)
        } else {
            // Without a founding, a node goes on where it has left that lineage, or copies it from its beginning.
            line.previous > self.ends.get(&line.lineage).copied().unwrap_or_default()
        }
    }

    /// States that the changes up to this index are not known.
    pub(super) fn forget_through(&mut self, index: u64) {
        self.forgotten_through = Some(index);
    }

    /// States that the trail is one of this lineage, even if it has no line of it.
    pub(super) fn add_lineage(&mut self, lineage: &str) {
        self.lineages.entry(lineage.to_owned()).or_default();
    }

    fn has_gap_at(&self, lineage: &str, index: u64) -> bool {
        self.forgotten_through.is_some_and(|through| index <= through)
            || self.gaps.iter().any(|gap| gap.lineage == lineage && gap.indexes.contains(&index))
    }

    /// Finds the gaps that no node has stated: all nodes of a `lineage` release history at the same entries, so the cluster
    /// cannot know a change that one of them could not get. Of an earlier lineage, its `history` can know one only if it comes
    /// from a backup that is older than the gap. Nothing in the files tells that from a forgery.
    pub(super) fn false_gaps(&self, history: &Self, lineage: &str, known_after: u64) -> Vec<Finding> {
        let is_known = |gap: &Gap| {
            history.lines().any(|(of, position, _)| of == gap.lineage && gap.indexes.contains(&position.index))
        };
        let finding = |gap: &Gap| {
            let end = *gap.indexes.end();
            let what = match gap.lineage == lineage {
                _ if end <= known_after => return None,
                true => format!("all changes after {known_after}"),
                false if is_known(gap) => "changes in it: it is forged, or newer than the backup".to_owned(),
                false => return None,
            };
            let text = format!("{}: a gap up to index {end}, but the cluster has {what}", gap.location);
            Some(Finding::at(Severity::Fault, "false_gap", &gap.location, text))
        };
        self.gaps.iter().filter_map(finding).collect()
    }

    /// The indexes of its changes and of its gaps.
    pub(super) fn ranges_and_gaps(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        self.ranges().map(|(_, indexes)| indexes).chain(self.gaps.iter().map(|gap| gap.indexes.clone()))
    }

    /// The indexes from the first change to the last, for each lineage.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (&str, RangeInclusive<u64>)> {
        self.lineages.iter().filter_map(|(lineage, lines)| {
            Some((lineage.as_str(), lines.first_key_value()?.0.index..=lines.last_key_value()?.0.index))
        })
    }

    /// Finds the lines of this trail that `other` has differently.
    pub(super) fn differences(&self, other: &Self) -> Option<Finding> {
        let mut pairs = self.lines().filter_map(|(lineage, position, line)| {
            let theirs = other.lineages.get(lineage)?.get(&position)?;
            (theirs.digest != line.digest).then_some((position.index, line, theirs))
        });
        let (index, line, theirs) = pairs.next()?;
        let more = and_more(pairs.count());
        let text = format!(
            "{}: the change at index {index} differs from that in {}{more}",
            line.location,
            other.position_of(theirs)
        );
        Some(Finding::at(Severity::Fault, "different_change", &line.location, text))
    }

    /// Finds the lines of this trail that `other` lacks after its first one. In the `current` lineage, `other` has
    /// all changes but for its gaps, also the newest.
    pub(super) fn absent_from(&self, other: &Self, current: Option<&str>) -> Vec<Finding> {
        let [mut missing, mut in_gaps, mut later] = <[Vec<(u64, &LineLocation)>; 3]>::default();
        for (lineage, position, line) in self.lines() {
            let Some(theirs) = other.lineages.get(lineage).filter(|theirs| !theirs.contains_key(&position)) else {
                continue;
            };
            let is_current = current == Some(lineage);
            let follows_some = theirs.range(..position).next().is_some();
            let precedes_some = theirs.range(position..).next().is_some();
            let list = match other.has_gap_at(lineage, position.index) {
                true if current.is_some() => continue,
                true => &mut in_gaps,
                false if is_current || (follows_some && precedes_some) => &mut missing,
                false if follows_some => &mut later,
                false => continue,
            };
            list.push((position.index, &line.location));
        }
        let lists = [
            (missing, Severity::Fault, "missing_change", "is missing in"),
            (in_gaps, Severity::Note, "change_in_gap", "is in a gap of"),
            (later, Severity::Note, "later_change", "is after the end of"),
        ];
        let finding = |(list, severity, kind, what): (Vec<(u64, &LineLocation)>, Severity, &'static str, &str)| {
            let (index, location) = *list.first()?;
            let more = and_more(list.iter().map(|(index, _)| *index).collect::<BTreeSet<u64>>().len() - 1);
            let at = if location.line == 0 { self.name.clone() } else { location.to_string() };
            Some(Finding::at(
                severity,
                kind,
                location,
                format!("{at}: the change at index {index} {what} {}{more}", other.name),
            ))
        };
        lists.into_iter().filter_map(finding).collect()
    }

    /// Says so if the two have nothing that could be compared.
    pub(super) fn lack_of_overlap(&self, other: &Self) -> Option<Finding> {
        let is_shared = |(lineage, position, _): (&str, Position, &LineDigest)| {
            other.lineages.get(lineage).is_some_and(|theirs| theirs.contains_key(&position))
        };
        let text =
            format!("{} and {} have no change in common, so neither vouches for the other", self.name, other.name);
        (!self.lines().any(is_shared)).then(|| Finding::new(Severity::Note, "no_overlap", text))
    }

    /// Says so if the trail begins after `oldest`, the oldest line that the cluster has. A node copies all that it can get.
    pub(super) fn cut_beginning(&self, oldest: &TrailLine) -> Option<Finding> {
        let (first, location) = self.first.as_ref()?;
        let position = Position { index: oldest.index, part: oldest.part };
        let has_it = self.lineages.get(&oldest.lineage).is_some_and(|lines| lines.contains_key(&position));
        let begins_later = oldest.index <= first.previous || (oldest.index == first.index && first.part > 1);
        let text = format!(
            "{location}: the beginning of the trail was cut off: the cluster has changes from index {} on",
            oldest.index
        );
        let is_cut = begins_later && !has_it && !self.has_gap_at(&oldest.lineage, oldest.index);
        is_cut.then(|| Finding::at(Severity::Fault, "cut_beginning", location, text))
    }

    /// Says so unless the trail has all of the cluster's newest change, or states a gap there.
    pub(super) fn early_end(&self, end: &ClusterEnd) -> Option<Finding> {
        let name = &self.name;
        let Some(last) = &self.last else {
            let text = format!("{name} has no line, but the cluster has a change at {}", end.index);
            return Some(Finding::new(Severity::Fault, "early_end", text));
        };
        if last.lineage != end.lineage {
            let text = format!("{name} ends in the lineage {}, but the cluster has {}", last.lineage, end.lineage);
            return Some(Finding::new(Severity::Fault, "other_lineage", text));
        }
        let is_whole = last.event == TrailEvent::Gap || last.part >= last.parts;
        let text = format!(
            "{name} ends {} index {}, but the cluster has a change at {}: its end was cut off, or it is not current",
            if is_whole { "at" } else { "within" },
            last.index,
            end.index
        );
        let is_early = last.index < end.index || (last.index == end.index && !is_whole);
        is_early.then(|| Finding::new(Severity::Fault, "early_end", text))
    }

    fn lines(&self) -> impl Iterator<Item = (&str, Position, &LineDigest)> {
        self.lineages
            .iter()
            .flat_map(|(lineage, lines)| lines.iter().map(move |(position, line)| (lineage.as_str(), *position, line)))
    }

    /// The lines of the cluster are in no file.
    fn position_of(&self, line: &LineDigest) -> String {
        if line.location.line == 0 { self.name.clone() } else { line.location.to_string() }
    }
}

pub(super) fn is_founding(line: &TrailLine) -> bool {
    matches!(line.event, TrailEvent::Restore | TrailEvent::Recover)
}

/// The time before a restore or a recovery, in which the old cluster may have made changes that a trail never got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LostTime {
    /// The time of the last change that the trail has before it; `None` if that is not known.
    pub(super) after: Option<Timestamp>,
    pub(super) before: Timestamp,
    event: TrailEvent,
}

impl LostTime {
    /// That before the line of a `founding`, which follows a change at the time `last`.
    pub(super) fn before(founding: &TrailLine, last: Option<Timestamp>) -> Option<Self> {
        let before = founding.time.parse().ok()?;
        Some(Self { after: last.filter(|last| *last <= before), before, event: founding.event })
    }
}

impl fmt::Display for LostTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let founding = if self.event == TrailEvent::Restore { "restore" } else { "recovery" };
        let from = self.after.map(|after| format!("from {after} ")).unwrap_or_default();
        write!(
            f,
            "the trail has a gap {from}up to the {founding} at {}: it does not know what was changed then",
            self.before
        )
    }
}

/// Says so if `line` does not go on from the `last` one, or from the cluster's beginning. No comparison by position sees that.
fn new_beginning(last: Option<&TrailLine>, line: &TrailLine, location: &LineLocation) -> Option<Finding> {
    let (kind, what) = match last {
        None if line.previous > 0 => ("late_start", format!("the changes up to index {} are not here", line.previous)),
        Some(last) if last.lineage != line.lineage && !is_founding(line) => {
            ("new_lineage", format!("changes of the lineage {} follow without a restore or a recovery", line.lineage))
        }
        None | Some(_) => return None,
    };
    Some(Finding::at(Severity::Note, kind, location, format!("{location}: {what}")))
}

/// Whether lines must have stood between two of one lineage that follow each other.
fn skips_changes(last: &TrailLine, line: &TrailLine) -> bool {
    if line.index < last.index {
        false
    } else if last.event == TrailEvent::Gap || is_founding(last) {
        line.previous > last.index
    } else if line.index == last.index {
        line.part > last.part.saturating_add(1)
    } else {
        line.previous > last.index || line.part > 1 || last.part < last.parts
    }
}

fn and_more(count: usize) -> String {
    if count == 0 { String::new() } else { format!("; the same is true of {count} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A trail from words such as `5` (a change), `5x` (another one there) and `5-` (a gap up to there).
    fn trail(hasher: &RandomState, words: &str) -> Trail {
        let mut trail = Trail::new(words, hasher);
        let mut previous = 0;
        for (word, line) in words.split(' ').zip(1..) {
            let index = word.trim_end_matches(['x', '-']).parse().expect("a number");
            let event = if word.ends_with('-') { TrailEvent::Gap } else { TrailEvent::Write };
            let key = Some(word.to_owned());
            let lineage = "a".to_owned();
            // Whoever makes a new chain would adapt `previous`, which must not be what gives it away here.
            let previous = std::mem::replace(&mut previous, index) * u64::from(event == TrailEvent::Gap);
            let change = TrailLine { lineage, index, previous, part: 1, parts: 1, event, key, ..TrailLine::default() };
            trail.add_line(&LineLocation { file: "changes.log".into(), line }, change);
        }
        trail
    }

    #[test]
    fn comparing_trails_finds_altered_and_missing_changes() {
        let hasher = RandomState::new();
        let whole = trail(&hasher, "3 5 7 9");
        let cases: [(&str, bool, &[&str]); 8] = [
            ("3 5 7 9", false, &[]),
            ("7 9", false, &[]),
            ("3 5x 7 9", false, &["different_change"]),
            ("3 7 9", false, &["missing_change"]),
            ("3 6- 7 9", false, &["change_in_gap"]),
            ("3 5", false, &["later_change"]),
            ("3 5", true, &["missing_change"]),
            ("5- 7 9", true, &[]),
        ];
        for (words, is_current, expected) in cases {
            let other = trail(&hasher, words);
            let found =
                whole.differences(&other).into_iter().chain(whole.absent_from(&other, is_current.then_some("a")));
            assert_eq!(found.map(|finding| finding.kind).collect::<Vec<_>>(), expected, "{words}");
        }
        assert!(whole.lack_of_overlap(&trail(&hasher, "9 11")).is_none());
        assert!(whole.lack_of_overlap(&trail(&hasher, "11")).is_some());
    }

    #[test]
    fn a_trail_reaches_the_newest_change_of_its_own_cluster() {
        let trail = trail(&RandomState::new(), "3 5");
        let found = |lineage: &str, index| trail.early_end(&ClusterEnd { lineage: lineage.to_owned(), index });
        let kinds = [found("a", 5), found("a", 6), found("b", 5)].map(|found| found.map(|finding| finding.kind));
        assert_eq!(kinds, [None, Some("early_end"), Some("other_lineage")]);
    }

    #[test]
    fn a_trail_begins_with_the_oldest_change_that_the_cluster_has_or_before_it() {
        let line = |index, previous, part| TrailLine { index, previous, part, parts: 2, ..TrailLine::default() };
        for (first, is_cut) in
            [(line(3, 1, 1), false), (line(5, 3, 1), false), (line(5, 3, 2), true), (line(7, 5, 1), true)]
        {
            let mut trail = Trail::new("trail", &RandomState::new());
            trail.add_line(&LineLocation { file: "changes.log".into(), line: 1 }, first.clone());
            assert_eq!(trail.cut_beginning(&line(5, 3, 1)).is_some(), is_cut, "{first:?}");
        }
    }

    #[test]
    fn each_change_names_the_one_before_it_and_has_all_parts() {
        let line = |index, previous, part, parts| TrailLine { index, previous, part, parts, ..TrailLine::default() };
        for (last, next, skips) in [
            (line(5, 3, 1, 1), line(7, 5, 1, 1), false),
            (line(5, 3, 1, 1), line(9, 7, 1, 1), true),
            (line(5, 3, 1, 3), line(5, 3, 2, 3), false),
            (line(5, 3, 1, 3), line(5, 3, 3, 3), true),
            (line(5, 3, 2, 3), line(7, 5, 1, 1), true),
            (line(5, 3, 1, 1), line(7, 5, 2, 2), true),
        ] {
            assert_eq!(skips_changes(&last, &next), skips, "{last:?} {next:?}");
        }
    }
}
