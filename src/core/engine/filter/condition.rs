//! The condition of a database filter: a tree of `AND`, `OR` and *tests* (comparisons of one column of the
//! application's table), which is simplified as it is built.
//!
//! Invariant: only tests are negated, and each says whether it holds for NULL. So a condition is true or false for every row,
//! and it means the same in SQL, where a test that is neither counts as false below `AND` and `OR`.

use std::collections::BTreeSet;

use super::storage::exact_number;
use crate::caveat::ValueType;
use crate::model::RelationName;
use crate::mutant::Mutant;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowCondition {
    /// Every row does, or none. Never a part of another condition.
    Constant(bool),
    /// All of at least two.
    All(Vec<RowCondition>),
    /// One of at least two.
    Any(Vec<RowCondition>),
    Test(ColumnTest),
}

/// A column of the application's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Column {
    /// The id of the object. A row without one passes no test of this column.
    Id,
    /// The id of the one object that a relation names.
    Relation(RelationName),
    Attribute(RelationName, ValueType),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnTest {
    pub column: Column,
    /// What a value must satisfy.
    pub comparison: Comparison,
    /// Whether the test holds for NULL.
    pub or_null: bool,
}

/// What a value must satisfy. Values are written as people write them; only numbers and times have an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// It is one of these. With none, the test is `is null`.
    In(BTreeSet<String>),
    /// It is none of these. With none, the test is `is not null`.
    NotIn(BTreeSet<String>),
    /// It is on one side of this.
    Order(Order, String),
}

/// A comparison of order, with the column on its left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>`
    Greater,
    /// `>=`
    AtLeast,
}

impl RowCondition {
    /// A test, or the constant that it amounts to.
    pub(super) fn test(column: Column, comparison: Comparison, or_null: bool) -> Self {
        let comparison = match (&column, comparison) {
            (Column::Attribute(_, ValueType::Bool), Comparison::NotIn(values)) if !values.is_empty() => Comparison::In(
                ["false", "true"].map(str::to_owned).into_iter().filter(|it| !values.contains(it)).collect(),
            ),
            (Column::Attribute(_, ValueType::Bool), Comparison::In(values)) if values.len() == 2 => {
                Comparison::NotIn(BTreeSet::new())
            }
            (_, comparison) => comparison,
        };
        let is_id = column == Column::Id;
        match &comparison {
            Comparison::In(values) if values.is_empty() && (is_id || !or_null) => Self::Constant(false),
            Comparison::NotIn(values) if values.is_empty() && (is_id || or_null) => Self::Constant(true),
            _ => Self::Test(ColumnTest { column, comparison, or_null: or_null && !is_id }),
        }
    }

    /// `column is not null`.
    pub(super) fn has_value(column: Column) -> Self {
        Self::test(column, Comparison::NotIn(BTreeSet::new()), false)
    }

    /// All of `parts` if `is_all`, else one. Tests of the same column become one where they can.
    pub(super) fn join(is_all: bool, parts: impl IntoIterator<Item = Self>) -> Self {
        let mut waiting: Vec<Self> = parts.into_iter().collect();
        waiting.reverse();
        let mut joined: Vec<Self> = Vec::new();
        while let Some(part) = waiting.pop() {
            match part {
                Self::Constant(value) if value == is_all => {}
                Self::Constant(_) => return part,
                Self::All(inner) if is_all => waiting.extend(inner.into_iter().rev()),
                Self::Any(inner) if !is_all => waiting.extend(inner.into_iter().rev()),
                Self::Test(test) => {
                    let index =
                        joined.iter().position(|it| matches!(it, Self::Test(other) if other.merges_with(&test)));
                    match index.map(|index| joined.remove(index)) {
                        Some(Self::Test(other)) if is_all => waiting.push(other.and(test)),
                        Some(Self::Test(other)) => waiting.push(other.negated().and(test.negated()).negated()),
                        Some(_) | None => joined.push(Self::Test(test)),
                    }
                }
                Self::All(_) | Self::Any(_) if joined.contains(&part) => {}
                Self::All(_) | Self::Any(_) => joined.push(part),
            }
        }
        match joined.len() {
            0 | 1 => joined.pop().unwrap_or(Self::Constant(is_all)),
            _ if is_all => Self::All(joined),
            _ => Self::Any(joined),
        }
    }

    /// The condition that holds for exactly the other rows.
    pub(super) fn negated(self) -> Self {
        match self {
            Self::Constant(value) => Self::Constant(!value),
            Self::All(parts) => Self::Any(parts.into_iter().map(Self::negated).collect()),
            Self::Any(parts) => Self::All(parts.into_iter().map(Self::negated).collect()),
            Self::Test(test) => {
                let ColumnTest { column, comparison, or_null } = test.negated();
                Self::test(column, comparison, or_null)
            }
        }
    }

    /// The same condition with each test replaced.
    pub(super) fn with_tests(self, change: &impl Fn(ColumnTest) -> Self) -> Self {
        match self {
            Self::Constant(_) => self,
            Self::All(parts) => Self::join(true, parts.into_iter().map(|part| part.with_tests(change))),
            Self::Any(parts) => Self::join(false, parts.into_iter().map(|part| part.with_tests(change))),
            Self::Test(test) => change(test),
        }
    }

    /// The same condition for a table in which a row can lack its id. No such row passes.
    pub fn with_id(self) -> Self {
        let comparison = Comparison::NotIn(BTreeSet::new());
        let has_id = Self::Test(ColumnTest { column: Column::Id, comparison, or_null: false });
        match self {
            Self::Constant(true) => has_id,
            Self::Constant(false) => self,
            _ if self.only_ids().is_some() => self,
            Self::All(parts) => Self::All([has_id].into_iter().chain(parts).collect()),
            Self::Any(_) | Self::Test(_) => Self::All(vec![has_id, self]),
        }
    }

    /// The ids outside of which no row passes, if the condition names them.
    pub(super) fn only_ids(&self) -> Option<&BTreeSet<String>> {
        match self {
            Self::Test(ColumnTest { column: Column::Id, comparison: Comparison::In(ids), .. }) => Some(ids),
            Self::All(parts) => parts.iter().find_map(Self::only_ids),
            Self::Constant(_) | Self::Any(_) | Self::Test(_) => None,
        }
    }

    /// All its tests, from left to right.
    pub fn tests(&self) -> Vec<&ColumnTest> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::tests).collect(),
            Self::Test(test) => vec![test],
        }
    }

    pub fn values(&self) -> usize {
        let count = |test: &ColumnTest| match &test.comparison {
            Comparison::In(values) | Comparison::NotIn(values) => values.len(),
            Comparison::Order(..) => 1,
        };
        self.tests().into_iter().map(count).sum()
    }

    /// How deeply `All` and `Any` nest.
    pub(super) fn depth(&self) -> usize {
        match self {
            Self::Constant(_) | Self::Test(_) => 0,
            Self::All(parts) | Self::Any(parts) => 1 + parts.iter().map(Self::depth).max().unwrap_or(0),
        }
    }
}

impl ColumnTest {
    fn negated(self) -> Self {
        let comparison = match self.comparison {
            Comparison::In(values) => Comparison::NotIn(values),
            Comparison::NotIn(values) => Comparison::In(values),
            Comparison::Order(Order::Less, value) => Comparison::Order(Order::AtLeast, value),
            Comparison::Order(Order::AtMost, value) => Comparison::Order(Order::Greater, value),
            Comparison::Order(Order::Greater, value) => Comparison::Order(Order::AtMost, value),
            Comparison::Order(Order::AtLeast, value) => Comparison::Order(Order::Less, value),
        };
        let or_null = if Mutant::FilterNullAsInSql.is_on() { false } else { !self.or_null };
        Self { column: self.column, comparison, or_null }
    }

    /// Whether one test can say what both do: two lists, or anything beside a test for NULL.
    fn merges_with(&self, other: &Self) -> bool {
        let length = |test: &Self| match &test.comparison {
            Comparison::In(values) | Comparison::NotIn(values) => Some(values.len()),
            Comparison::Order(..) => None,
        };
        self.column == other.column
            && matches!((length(self), length(other)), (Some(_), Some(_)) | (Some(0), _) | (_, Some(0)))
    }

    /// Both tests, which must merge.
    fn and(self, other: Self) -> RowCondition {
        use Comparison::{In, NotIn};
        let comparison = match (self.comparison, other.comparison) {
            (In(mut values), In(others)) => {
                values.retain(|value| others.contains(value));
                In(values)
            }
            (In(mut values), NotIn(others)) | (NotIn(others), In(mut values)) => {
                values.retain(|value| !others.contains(value));
                In(values)
            }
            (NotIn(mut values), NotIn(mut others)) => {
                values.append(&mut others);
                NotIn(values)
            }
            (In(none), Comparison::Order(..)) | (Comparison::Order(..), In(none)) => In(none),
            (order @ Comparison::Order(..), _) | (_, order @ Comparison::Order(..)) => order,
        };
        RowCondition::test(self.column, comparison, self.or_null && other.or_null)
    }
}

impl Column {
    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Id | Self::Relation(_) => ValueType::String,
            Self::Attribute(_, of) => *of,
        }
    }

    /// A value of this column in JSON. Whole numbers beyond 2⁵³ are texts, since many readers of JSON would round them.
    pub fn json(&self, value: &str) -> serde_json::Value {
        let typed = match self.value_type() {
            ValueType::Bool => value.parse::<bool>().ok().map(Into::into),
            ValueType::Int | ValueType::Uint => exact_number(value),
            ValueType::Double => value.parse::<f64>().ok().map(Into::into),
            ValueType::String | ValueType::Timestamp | ValueType::Duration | ValueType::IpAddress => None,
        };
        typed.unwrap_or_else(|| value.into())
    }
}
