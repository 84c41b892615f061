//! Formats queries, relationships and truncated lists for audit lines. Values of caveats appear only as far as the
//! operator allows.

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::Tuple;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::NameSet;

/// The maximum number of items of a list.
pub const LIST_ITEMS: usize = 100;
/// The maximum number of bytes of all items of a list together.
pub const LIST_BYTES: usize = 16 << 10;
/// The maximum length of the name of a caveat.
const NAME_CHARACTERS: usize = 256;
/// The maximum number of bytes of the values of one context.
const VALUES_BYTES: usize = 2 << 10;

/// A truncated list, with the number of omitted items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TruncatedList {
    shown: Vec<String>,
    bytes: usize,
    total: u64,
}

impl TruncatedList {
    /// Counts one more item, and includes it while there is room. Returns whether it is included.
    pub fn include(&mut self, item: impl FnOnce() -> String) -> bool {
        self.total += 1;
        if self.shown.len() as u64 + 1 != self.total || self.shown.len() >= LIST_ITEMS {
            return false;
        }
        let item = item();
        let fits = self.bytes + item.len() <= LIST_BYTES;
        if fits {
            self.bytes += item.len();
            self.shown.push(item);
        }
        fits
    }

    /// Counts one more item, and includes it while there is room.
    pub fn add(&mut self, item: impl FnOnce() -> String) {
        self.include(item);
    }

    pub fn from_items<T>(items: impl IntoIterator<Item = T>, text: impl Fn(T) -> String) -> Self {
        let mut list = Self::default();
        items.into_iter().for_each(|item| list.add(|| text(item)));
        list
    }

    pub fn shown(&self) -> &[String] {
        &self.shown
    }

    /// The number of all items, and of those that are not included.
    pub fn size(&self) -> ListSize {
        ListSize::new(self.total, self.shown.len())
    }
}

/// The fields that stand beside a list in a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListSize {
    /// The number of all items.
    pub count: u64,
    /// The number of items that the list omits.
    #[serde(skip_serializing_if = "is_default")]
    pub left_out: u64,
}

impl ListSize {
    pub(crate) fn new(count: u64, shown: usize) -> Self {
        Self { count, left_out: count.saturating_sub(shown as u64) }
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The values of a context that may appear, if it has any.
pub(crate) fn values(context: &CaveatContext, allowed: &NameSet) -> Option<Value> {
    let mut shown = Map::new();
    let mut bytes = 0;
    for (name, value) in context.iter().filter(|(name, _)| allowed.contains(name)) {
        let size = name.len() + value.to_string().len();
        if bytes + size > VALUES_BYTES {
            shown.insert("…".to_owned(), "left out".into());
            continue;
        }
        bytes += size;
        shown.insert(name.to_owned(), value.clone());
    }
    (!shown.is_empty()).then_some(Value::Object(shown))
}

/// A relationship with its qualifiers, and with those values of its caveat that are `allowed`.
pub fn relationship_text(tuple: &Tuple, allowed: &NameSet) -> String {
    let mut text = tuple.key.to_string();
    if let Some(caveat) = &tuple.qualifiers.caveat {
        let context = (!allowed.is_empty()).then(|| CaveatContext::from_json_text(&caveat.context_json).ok()).flatten();
        let shown = context.and_then(|context| values(&context, allowed)).map(|values| format!(":{values}"));
        let name: String = caveat.name.chars().take(NAME_CHARACTERS).collect();
        text.push_str(&format!("[{name}{}]", shown.unwrap_or_default()));
    }
    if let Some(at) = tuple.qualifiers.expires_at {
        text.push_str(&format!("[expires at {} ms]", at.0));
    }
    text
}

pub fn query_text(item: &CheckItem) -> String {
    format!("{}#{}@{}", item.resource, item.permission, item.subject)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_allowed_values_appear_and_only_as_many_as_fit() {
        let text = json!({ "amount": 5, "note": "x".repeat(VALUES_BYTES), "pin": "1234" }).to_string();
        let context = CaveatContext::from_json_text(&text).expect("a context");
        let shown = |name: &str| values(&context, &NameSet::new(&[name.to_owned()]).expect("a name"));
        assert_eq!(shown(""), None);
        assert_eq!(shown("amount"), Some(json!({ "amount": 5 })));
        assert_eq!(shown("*"), Some(json!({ "amount": 5, "pin": "1234", "…": "left out" })));
    }
}
