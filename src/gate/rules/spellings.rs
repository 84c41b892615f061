//! Chooses the gateway rules for a request. The first rule that matches it exactly applies. But many applications serve
//! `/Admin`, `/admin/`, `/admin;x` and `HEAD /admin` as `GET /admin`, while others tell them apart. So a request must also pass
//! each rule that it *resembles*: one that would be the first to match if the request were spelled as that rule is.
//!
//! Invariant: a resembled rule only adds a condition. A request that matches no rule exactly is refused.

use super::rule::{RequestTarget, Rule, RuleMatch};

/// A rule that a request must pass.
pub(super) struct ChosenRule {
    /// The position among the rules.
    pub(super) index: usize,
    /// The method of the request as the rule spells it.
    pub(super) method: String,
    /// Never `RuleMatch::No`.
    pub(super) found: RuleMatch,
}

/// The first rule that matches `request` as it is spelled.
pub(super) fn first_match(rules: &[Rule], request: RequestTarget<'_>) -> Option<ChosenRule> {
    let (index, found) = rules.iter().map(|rule| rule.find(request)).enumerate().find(|it| it.1 != RuleMatch::No)?;
    Some(ChosenRule { index, method: request.method.to_owned(), found })
}

/// The rules that `request` resembles, if the rule at the position `exact` is its first match.
pub(super) fn resembled(rules: &[Rule], request: RequestTarget<'_>, exact: usize) -> Vec<ChosenRule> {
    let capitals = request.method.to_ascii_uppercase();
    let methods = [capitals.as_str(), if capitals == "HEAD" { "GET" } else { &capitals }];
    let has_parameters = request.path.iter().any(|part| part.contains(';'));
    let resembles = |(index, rule): (usize, &Rule)| {
        // A rule such as `HEAD /health` before `GET /**` names this very spelling, and is meant as an exception.
        if index == exact || (index > exact && !has_parameters && !rule.is_narrower_than(&rules[exact])) {
            return None;
        }
        let method = methods.into_iter().find(|method| rule.takes(method))?;
        let path = rule.pattern.respell(request.path)?;
        let respelled = RequestTarget { method, path: &path, ..request };
        if rule.find(respelled) == RuleMatch::No {
            return None;
        }
        first_match(rules, respelled).filter(|first| first.index == index)
    };
    rules.iter().enumerate().filter_map(resembles).collect()
}
