//! The flags of `quorate key create` that limit one scope of an API key (such as `read` or `write`), or all of its
//! scopes, to some object types, relations, stores and API calls.

use std::collections::BTreeMap;

use quorate_api::{ServedCall, served_calls};
use quorate_cli_common::failure::Failure;
use quorate_core::model::{KeyBinding, StoreRef, TypeName};
use quorate_runtime::security::{KeyEntry, RelationLimit, Scope, ScopeLimits};
use quorate_validation::text_format::relationship_syntax::parse_type;

#[derive(Debug, clap::Args)]
pub(super) struct OnlyArgs {
    /// Resource types that the key can use, separated by commas: in one scope, or in all of its scopes [default: all types]
    #[arg(long, value_name = "[SCOPE=]TYPES", value_parser = |text: &str| Scoped::parse(text, parse_type))]
    only_type: Vec<Scoped<TypeName>>,
    /// Relations that the scope `write` can change, such as org#member, separated by commas [default: all relations]
    #[arg(long, value_name = "RELATIONS", value_delimiter = ',')]
    only_relation: Vec<RelationLimit>,
    /// Stores that the key can use in one scope, separated by commas [default: those of --store]
    #[arg(long, value_name = "[SCOPE=]STORES", value_parser = |text: &str| Scoped::parse(text, str::parse::<StoreRef>))]
    only_store: Vec<Scoped<StoreRef>>,
    /// Calls of the API that the key can make, such as CheckPermission, separated by commas [default: all of the scope]
    #[arg(long, value_name = "[SCOPE=]CALLS", value_parser = |text: &str| Scoped::parse(text, str::parse::<String>))]
    only_call: Vec<Scoped<String>>,
}

/// The value of one flag.
#[derive(Debug, Clone)]
struct Scoped<T> {
    /// `None` for all scopes of the key.
    scope: Option<Scope>,
    values: Vec<T>,
}

impl<T: Clone + PartialEq> Scoped<T> {
    fn parse<E: ToString>(text: &str, parse: impl Fn(&str) -> Result<T, E>) -> Result<Self, String> {
        let (scope, values) = text.split_once('=').map_or((None, text), |(scope, values)| (Some(scope), values));
        if values.contains('=') {
            return Err("repeat the flag for each scope".to_owned());
        }
        let scope = scope.map(str::parse::<Scope>);
        let values = values.split(',').map(|value| parse(value.trim()).map_err(|error| error.to_string()));
        Ok(Self { scope: scope.transpose()?, values: values.collect::<Result<_, _>>()? })
    }

    /// The values of all `flags` that apply to `scope`; `None` if no flag does.
    fn for_scope(flags: &[Self], scope: Scope) -> Option<Vec<T>> {
        let mut all = Vec::new();
        for value in flags.iter().filter(|flag| flag.scope.is_none_or(|own| own == scope)).flat_map(|it| &it.values) {
            if !all.contains(value) {
                all.push(value.clone());
            }
        }
        Some(all).filter(|all| !all.is_empty())
    }
}

impl OnlyArgs {
    /// The limits of a key with these scopes.
    pub(super) fn limits(&self, scopes: &[Scope]) -> Result<BTreeMap<Scope, ScopeLimits>, Failure> {
        let named = self.only_type.iter().map(|flag| flag.scope).chain(self.only_store.iter().map(|flag| flag.scope));
        let named = named.chain(self.only_relation.iter().map(|_| Some(Scope::Write)));
        let mut named = named.chain(self.only_call.iter().map(|flag| flag.scope)).flatten();
        if let Some(other) = named.find(|scope| !scopes.contains(scope)) {
            return Err(Failure::usage(format!("the key has no scope {other} to limit; add it to --scope")));
        }
        let served = served_calls();
        for flag in &self.only_call {
            let meant = flag.scope.as_ref().map_or(scopes, std::slice::from_ref);
            flag.values.iter().try_for_each(|call| require_served(&served, meant, call))?;
        }
        let mut only = BTreeMap::new();
        for &scope in scopes {
            let mut calls = Scoped::for_scope(&self.only_call, scope);
            calls.iter_mut().for_each(|calls| calls.retain(|call| is_served(&served, scope, call)));
            if calls.as_ref().is_some_and(Vec::is_empty) {
                return Err(Failure::usage(format!(
                    "--only-call leaves the scope {scope} no call; name one, or limit only another scope with SCOPE=CALLS"
                )));
            }
            let types = Scoped::for_scope(&self.only_type, scope);
            let stores = Scoped::for_scope(&self.only_store, scope);
            let relations = Some(self.only_relation.clone()).filter(|all| scope == Scope::Write && !all.is_empty());
            let limits = ScopeLimits { types, relations, stores, calls };
            if limits != ScopeLimits::default() {
                only.insert(scope, limits);
            }
        }
        Ok(only)
    }
}

/// The calls that `scope` allows.
fn calls_in_scope(served: &[ServedCall], scope: Scope) -> impl Iterator<Item = &ServedCall> + Clone {
    served.iter().filter(move |call| {
        call.scope == scope
            || (scope == Scope::Audit && call.takes_past)
            || (scope, call.scope) == (Scope::Admin, Scope::Backup)
    })
}

fn is_served(served: &[ServedCall], scope: Scope, name: &str) -> bool {
    calls_in_scope(served, scope).any(|call| KeyBinding::names_call(name, call.full_name))
}

fn require_served(served: &[ServedCall], scopes: &[Scope], name: &str) -> Result<(), Failure> {
    if scopes.iter().any(|scope| is_served(served, *scope, name)) {
        return Ok(());
    }
    let mut names: Vec<&str> = scopes.iter().flat_map(|scope| calls_in_scope(served, *scope)).map(short_name).collect();
    names.sort_unstable();
    names.dedup();
    let scopes: Vec<String> = scopes.iter().map(Scope::to_string).collect();
    let failure = Failure::usage(format!("--only-call: {name:?} is no call of the scope {}", scopes.join(" or ")));
    Err(failure.hint(format!("the calls are {}", names.join(", "))))
}

fn short_name(call: &ServedCall) -> &'static str {
    call.full_name.split_once('/').map_or(call.full_name, |(_, name)| name)
}

/// Warnings about the limits of a key that have no effect, or a surprising one.
pub(super) fn warnings(KeyEntry { name, scopes, only, .. }: &KeyEntry) -> Vec<String> {
    let served = served_calls();
    let mut warnings = Vec::new();
    if only.contains_key(&Scope::Read) && scopes.contains(&Scope::Audit) && !only.contains_key(&Scope::Audit) {
        warnings.push(format!("{name}: the scope audit is not limited, so it reads what the scope read cannot"));
    }
    for (&scope, ScopeLimits { types, relations, calls, .. }) in only {
        for call in calls.iter().flatten() {
            let mut meant =
                calls_in_scope(&served, scope).filter(|it| KeyBinding::names_call(call, it.full_name)).peekable();
            if meant.peek().is_none() {
                warnings.push(format!("{name}: {call} is no call of the scope {scope}"));
            } else if relations.is_some() && !meant.clone().any(|it| it.admits_relations) {
                warnings.push(format!("{name}: {call} cannot be limited to relations, so it is refused"));
            } else if types.is_some() && !meant.any(|it| it.admits_types) {
                warnings.push(format!("{name}: {call} cannot be limited to types, so it is refused"));
            }
        }
        if types.is_some() && calls.is_none() && [Scope::Schema, Scope::Admin].contains(&scope) {
            let left: Vec<&str> = calls_in_scope(&served, scope).filter(|it| it.admits_types).map(short_name).collect();
            warnings.push(format!("{name}: limited to types, the scope {scope} allows only {}", left.join(", ")));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        only: OnlyArgs,
    }

    /// The limits of a key that reads and writes, as JSON, or the complaint.
    fn limits(flags: &str) -> String {
        let line = Line::try_parse_from(["create"].into_iter().chain(flags.split(' ')));
        match line.map(|line| line.only.limits(&[Scope::Read, Scope::Write])) {
            Ok(Ok(only)) => serde_json::to_string(&only).expect("plain values"),
            Ok(Err(failure)) => failure.whole(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_flag_limits_the_scope_that_it_names_or_all() {
        for (flags, expected) in [
            ("--only-type write=doc,folder", r#"{"write":{"types":["doc","folder"]}}"#),
            (
                "--only-type doc --only-type read=folder,doc",
                r#"{"read":{"types":["doc","folder"]},"write":{"types":["doc"]}}"#,
            ),
            ("--only-relation org#member,org#guest", r#"{"write":{"relations":["org#member","org#guest"]}}"#),
            ("--only-store write=acme", r#"{"write":{"stores":["acme"]}}"#),
            ("--only-call Check,Write", r#"{"read":{"calls":["Check"]},"write":{"calls":["Write"]}}"#),
            ("--only-call read=CheckPermission", r#"{"read":{"calls":["CheckPermission"]}}"#),
        ] {
            assert_eq!(limits(flags), expected, "{flags}");
        }
        for (flags, complaint) in [
            ("--only-call CheckPermission", "leaves the scope write no call"),
            ("--only-call write=Check", "BulkImportRelationships, DeleteObject, "),
            ("--only-type admin=doc", "the key has no scope admin"),
            ("--only-type raed=doc", "\"raed\" is not a scope"),
            ("--only-type read=doc,write=folder", "repeat the flag"),
            ("--only-type write=", "invalid value"),
        ] {
            assert!(limits(flags).contains(complaint), "{flags}: {}", limits(flags));
        }
    }

    #[test]
    fn a_call_limit_without_effect_gets_a_warning() {
        let text = r#"read = { types = ["doc"], calls = ["Chekc", "ReadAssertions", "Check"] }"#;
        let expected = [
            "web: Chekc is no call of the scope read",
            "web: ReadAssertions cannot be limited to types, so it is refused",
        ];
        let only = toml::from_str(text).expect("valid");
        let mut entry = KeyEntry { only, ..KeyEntry::generate("web", &[Scope::Read]).1 };
        assert_eq!(warnings(&entry), expected);
        entry.scopes.push(Scope::Audit);
        assert!(warnings(&entry)[0].contains("the scope audit is not limited"));
        assert!(is_served(&served_calls(), Scope::Audit, "CheckPermission"));
    }
}
