//! Tests that no spelling of a path or a method gains access at a gateway, and that ordinary requests still pass: by examples,
//! and with random rules.

use std::sync::Arc;

use quorate_core::model::EnforcementMode;

use super::decide;
use crate::claims::{Tokens, Trust};
use crate::gate::{DECISION_TIMEOUT, Gate, explain};
use crate::gate_decision::{GateDecision, OriginalRequest};
use crate::response::granted;
use crate::rules::{RuleResult, Rules};
use crate::testing::{FixedDecider, headers};

/// A rules file from lines `METHODS PATH ID`. `*` stands for all methods. The rule checks `page:ID`, unless the id is `open`.
fn file<T: AsRef<str>>(lines: &[T]) -> String {
    let rule = |line: &T| {
        let [methods, path, id] = line.as_ref().split(' ').collect::<Vec<_>>()[..] else { panic!("three words") };
        let methods = match methods {
            "*" => String::new(),
            listed => format!("methods = {:?}\n", listed.split(',').collect::<Vec<_>>()),
        };
        let access = match id {
            "open" => "open = true".to_owned(),
            id => format!("resource = \"page:{id}\"\npermission = \"view\""),
        };
        format!("[[rule]]\npath = \"{path}\"\n{methods}{access}\n")
    };
    format!("subject = \"user:ann\"\n{}", lines.iter().map(rule).collect::<String>())
}

/// The ids of the pages that `request` needs, sorted; or `refused`.
fn needs(rules: &Rules, request: &str) -> String {
    let (method, target) = request.split_once(' ').expect("a method and a target");
    let original = OriginalRequest { method, target, host: None, headers: &headers(&[]) };
    let mut ids = Vec::new();
    for explained in explain(rules, &Tokens::given(serde_json::Map::new()), &original).all() {
        match &explained.mapped {
            RuleResult::Open => {}
            RuleResult::Query { item, .. } => ids.push(item.resource.object_id.to_string()),
            RuleResult::Anonymous(_) | RuleResult::Refused(_) | RuleResult::Unclear(_) => return "refused".to_owned(),
        }
    }
    ids.sort();
    ids.join(" ")
}

fn expect(lines: &[&str], cases: &[(&str, &str)]) {
    let rules = Rules::read("rules.toml", &file(lines)).expect("valid");
    for (request, expected) in cases {
        assert_eq!(needs(&rules, request), *expected, "{request} under {lines:?}");
    }
}

#[test]
fn a_request_needs_the_rule_that_it_resembles_and_the_one_that_it_matches() {
    let both = [
        "GET /Admin",
        "GET /admin/",
        "GET /admin;x",
        "HEAD /admin",
        "HEAD /ADMIN;a=1;b/",
        "GET /admin/;x",
        "GET /admin%3Bx",
        "GET /%41dmin",
        "GET /admin.",
        "GET /admin%20",
        "GET /adm%C4%B1n",
        "GET /adm%C4%B0n",
        "head /admin",
        "get /Admin",
    ];
    let lines = ["GET /admin admin", "* /** shop"];
    expect(&lines, &both.map(|request| (request, "admin shop")));
    expect(
        &lines,
        &["GET /Catalog/", "POST /Admin", "GET /admins", "GET /admin/x", "HEAD /a;b"].map(|it| (it, "shop")),
    );
    expect(&lines, &[("GET /admin?a=1;b", "admin"), ("GET /;x/admin", "refused"), ("get /admin", "refused")]);
    expect(&["GET /admin admin"], &[("HEAD /admin", "refused"), ("GET /Admin", "refused")]);
    expect(&["GET /admin/ admin", "* /** open"], &[("GET /admin", "admin"), ("GET /admin/", "admin"), ("GET /", "")]);
    expect(&["GET /health open", "* /** shop"], &[("GET /health", ""), ("GET /Health", "shop")]);
    // An exception holds in every spelling.
    expect(
        &["GET /admin/login open", "GET /admin/** admin", "* /** open"],
        &[("HEAD /admin/login", ""), ("GET /Admin/login", ""), ("GET /Admin/users", "admin")],
    );
    let lenient = Rules::read("rules.toml", &format!("odd_paths = \"allow\"\n{}", file(&lines))).expect("valid");
    assert!(both.iter().all(|request| needs(&lenient, request) == "admin shop"));
}

#[test]
fn a_later_rule_counts_unless_the_matching_rule_names_the_spelling() {
    expect(&["HEAD /** open", "GET /admin admin"], &[("HEAD /admin", "admin"), ("HEAD /other", "")]);
    expect(&["* /* open", "* /admin/ admin"], &[("GET /admin", "admin"), ("GET /other", "")]);
    expect(&["* /admin/* open", "* /admin admin"], &[("GET /admin/%3Bx", "admin"), ("GET /admin/logo", "")]);
    expect(&["HEAD /health open", "GET /** shop"], &[("HEAD /health", "")]);
    expect(&["HEAD /files/* stat", "GET /files/* read"], &[("HEAD /files/a", "stat"), ("GET /files/a", "read")]);
    expect(&["* /* first", "* /admin shadowed"], &[("GET /Admin", "first")]);
}

#[test]
fn a_request_needs_the_rule_for_the_method_that_its_query_names() {
    let lines = ["DELETE /orders/* delete", "GET /admin admin", "GET,HEAD,POST /** shop"];
    let needs_of = |queries: &[&str], expected: &str| {
        for query in queries {
            expect(&lines, &[(format!("POST /orders/7?{query}").as_str(), expected)]);
        }
    };
    needs_of(
        &[
            "_method=DELETE",
            "a=%zz&%5Fmethod=d%65lete",
            "a=1;_METHOD=delete",
            ".method=DELETE",
            "+_method%00x=DELETE",
            "_method[]=DELETE",
            "_method=&_method=DELETE&_method=delete",
        ],
        "delete shop",
    );
    needs_of(&["method=DELETE", "payment_method=card", "q=_method=DELETE", "_method=", "_method=post"], "shop");
    needs_of(&["_method=PUT", "_method=GET&_method=DELETE"], "refused");
    expect(&lines, &[("POST /Admin/?_method=head", "admin shop"), ("PUT /orders/7?_method=GET", "refused")]);
}

#[test]
fn ids_keep_their_spelling_but_a_parameter_hides_none() {
    expect(
        &["GET /orders/{id} {id}", "* /** shop"],
        &[
            ("GET /orders/AbC", "AbC"),
            ("GET /Orders/AbC/", "AbC shop"),
            ("GET /orders/7;x", "7 7=3Bx"),
            ("GET /orders/7%3Bx", "7=3Bx"),
        ],
    );
    expect(&["GET /files/{*path} {path}"], &[("GET /files/a/", "a/"), ("GET /files/;x", "refused")]);
    expect(&["GET /orders/{id}/** {id}"], &[("GET /orders/7/items;page=2", "7")]);
    expect(&["GET /api;v=1 one", "GET /api;v=2 two"], &[("GET /api;v=1", "one"), ("GET /api;v=2", "two")]);
}

#[tokio::test]
async fn a_request_passes_only_if_each_of_its_rules_lets_it() {
    const ADMIN: &str = "page:admin#view@user:ann";
    const SHOP: &str = "page:shop#view@user:ann";
    let test = format!("[[test]]\nrequest = \"GET /Admin\"\nexpect = \"{SHOP} and {ADMIN}\"\n");
    let rules = file(&["GET /admin admin", "HEAD /** open", "* /** shop"]) + &test;
    let rules = Arc::new(Rules::read("rules.toml", &rules).expect("its test passes"));
    let shadow = Some(EnforcementMode::Shadow);
    for (allowed, mode, request, expected) in [
        (&[SHOP][..], None, "GET /Admin", None),
        (&[ADMIN], None, "GET /Admin", None),
        (&[SHOP, ADMIN], None, "GET /Admin", Some("allowed page:shop")),
        (&[SHOP], None, "HEAD /admin", None),
        (&[ADMIN], None, "HEAD /admin", Some("allowed page:admin")),
        (&[SHOP], shadow, "GET /Admin", Some("shadow-denied -")),
        (&[ADMIN], shadow, "GET /Admin", Some("shadow-denied -")),
        (&[SHOP], Some(EnforcementMode::Off), "HEAD /admin", Some("off -")),
    ] {
        let fixed = FixedDecider { mode, ..FixedDecider::allowing(allowed) };
        let gate = Gate::new(fixed, Arc::clone(&rules), Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
        let told = match decide(&gate, request, &[]).await {
            GateDecision::Allowed(grant) => {
                let values: Vec<_> =
                    granted(&grant).map(|(_, value)| value.to_str().expect("text").to_owned()).collect();
                Some(format!("{} {}", values[0], values[2]))
            }
            _ => None,
        };
        assert_eq!(told.as_deref(), expected, "{request} with {allowed:?} in {mode:?}");
    }
}

/// The same choices for the same seed.
struct Dice(blake3::OutputReader);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        let mut byte = [0];
        self.0.fill(&mut byte);
        usize::from(byte[0]) % end
    }

    fn pick<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of[self.below(of.len())]
    }

    fn parts<'a>(&mut self, of: &[&'a str]) -> Vec<&'a str> {
        (0..=self.below(3)).map(|_| self.pick(of)).collect()
    }
}

/// Whether a rule with these methods, parts and end is for a request, in an application that ignores spellings.
fn covers((methods, pattern, end): &(&str, Vec<&str>, &str), method: &str, path: &[&str]) -> bool {
    let is_long_enough = match *end {
        "/**" => path.len() >= pattern.len(),
        "/{*rest}" => path.len() > pattern.len(),
        _ => path.len() == pattern.len(),
    };
    let has_parts = pattern.iter().zip(path).all(|(wanted, part)| *wanted == "*" || wanted == part);
    is_long_enough && has_parts && (*methods == "*" || methods.contains(method))
}

#[test]
fn under_random_rules_no_spelling_gains_access_and_ordinary_requests_pass() {
    let mut with_two_rules = 0;
    for seed in 0..300_u32 {
        let mut dice = Dice(blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof());
        // An application's paths all end with a slash, or none does.
        let slash = dice.pick(&["", "/"]);
        let mut drawn = Vec::new();
        for _ in 0..=dice.below(6) {
            let methods = dice.pick(&["*", "GET", "GET", "GET,HEAD", "POST"]);
            drawn.push((methods, dice.parts(&["admin", "users", "*"]), dice.pick(&[slash, slash, "/**", "/{*rest}"])));
        }
        if dice.below(4) > 0 {
            drawn.push(("*", Vec::new(), "/**"));
        }
        let line = |(at, (methods, parts, end)): (usize, &(&str, Vec<&str>, &str))| {
            format!("{methods} {}{end} r{at}", parts.iter().flat_map(|part| ["/", part]).collect::<String>())
        };
        let lines: Vec<String> = drawn.iter().enumerate().map(line).collect();
        let rules = Rules::read("rules.toml", &file(&lines)).expect("valid");
        for _ in 0..40 {
            let (method, path) = (dice.pick(&["GET", "GET", "POST"]), dice.parts(&["admin", "users", "7"]));
            let own_rule = drawn.iter().position(|rule| covers(rule, method, &path));
            let own_rule = own_rule.map_or_else(|| "refused".to_owned(), |at| format!("r{at}"));
            let ordinary = format!("{method} /{}{slash}", path.join("/"));
            assert_eq!(needs(&rules, &ordinary), own_rule, "seed {seed}: {ordinary} under {lines:?}");

            let mut spelled = format!("{} ", if method == "GET" { dice.pick(&["GET", "HEAD"]) } else { method });
            for part in &path {
                let part = if dice.below(3) == 0 { part.to_uppercase() } else { (*part).to_owned() };
                spelled += &format!("/{part}{}", dice.pick(&["", "", "", ";x", "%3Bx", "."]));
            }
            spelled += dice.pick(&["", "/", "/;x"]);
            let needed = needs(&rules, &spelled);
            let about = format!("seed {seed}: {spelled} needs {needed}, and {ordinary} {own_rule}, under {lines:?}");
            assert!(needed == "refused" || needed.split(' ').any(|id| id == own_rule), "{about}");
            // Whoever has every permission passes in every spelling, if a rule covers all requests.
            assert!(needed != "refused" || drawn.last().is_some_and(|rule| !rule.1.is_empty()), "{about}");
            with_two_rules += usize::from(needed.contains(' '));
        }
    }
    assert!(with_two_rules > 1_000, "only {with_two_rules} requests resembled another rule");
}
