//! `quorate edge explain`: shows which permission check the rules in a mapping file derive from an HTTP request to a
//! gateway. Does not connect to a cluster.

use std::path::PathBuf;

use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_cli_common::text_file;
use quorate_gate::{Explained, Freshness, OriginalRequest, RuleResult, Rules, Tokens, Trust, explain, request_line};
use serde_json::{Map, Value, json};

const EXAMPLES: &str = "\
Examples:
  quorate edge explain 'GET /orders/7' --rules gateway.toml --claim sub=ann
  quorate edge explain 'GET /orders/7' --rules gateway.toml --header 'x-user: a'

The tests in the file run first. Exit codes: 0 the request maps to a check, or is public; 3 the request is refused, whatever \
the relationships are.";

/// The maximum size of a mapping file.
const MAX_BYTES: usize = 4 << 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ExplainArgs {
    /// Method and path, as a client sends them
    #[arg(value_name = "REQUEST", value_parser = request)]
    request: (String, String),
    /// The mapping file
    #[arg(long, value_name = "FILE")]
    rules: PathBuf,
    /// A header of the request, such as 'host: shop.example.com'; may be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = header)]
    headers: Vec<(http::HeaderName, http::HeaderValue)>,
    /// A claim, instead of a token that has it; may be repeated
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = claim)]
    claims: Vec<(String, String)>,
    /// Trust the token without verifying it, as a listener that trusts its gateway does
    #[arg(long, conflicts_with = "claims")]
    gateway_verifies: bool,
}

pub(super) async fn run(json: bool, args: ExplainArgs) -> Result<Exit, Failure> {
    let file = args.rules.display().to_string();
    let text = text_file::read(&args.rules, MAX_BYTES).map_err(|why| Failure::new(format!("{file}: {why}")))?;
    let failed = |error: quorate_gate::MappingError| Failure::new(error.to_string());
    let rules = Rules::read(&file, &text).map_err(failed)?;
    let tokens = if args.claims.is_empty() {
        let trust = if args.gateway_verifies { Trust::Gateway } else { Trust::Verify };
        Tokens::load(&rules, trust).map_err(failed)?
    } else {
        Tokens::given(args.claims.into_iter().map(|(name, value)| (name, Value::String(value))).collect())
    };
    let mut headers = http::HeaderMap::new();
    for (name, value) in args.headers {
        headers.append(name, value);
    }
    let (method, target) = &args.request;
    let host = headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
    let original = OriginalRequest { method, target, host, headers: &headers };
    if let Some(fetch) = tokens.pending(&original) {
        fetch.await;
    }
    let explained = explain(&rules, &tokens, &original);
    if let Err(error) = rules.require_one_spelling(&explained) {
        note(format_args!("warning: a store in SpiceDB's language refuses this request: {error}"));
    }
    let mut output = Output::new();
    let shown = show(&file, &explained);
    if json {
        output.json(&Value::Object(
            shown.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect::<Map<_, _>>(),
        ))?;
    } else {
        for (name, value) in &shown {
            output.line(format_args!("{name:<12} {value}"))?;
        }
    }
    output.flush()?;
    let can_pass = explained.all().all(|it| matches!(it.mapped, RuleResult::Open | RuleResult::Query { .. }));
    Ok(if can_pass { Exit::Done } else { Exit::Denied })
}

/// Lists the matching rule and its result, and then the rules that the request resembles.
fn show(file: &str, explained: &Explained) -> Vec<(&'static str, String)> {
    let rule =
        explained.rule.as_ref().map_or_else(|| "none".to_owned(), |(path, line)| format!("{path} ({file}:{line})"));
    let mut shown = vec![("rule", rule)];
    match &explained.mapped {
        RuleResult::Open => shown.push(("outcome", "open".to_owned())),
        RuleResult::Query { item, freshness } => {
            let freshness = match freshness {
                Freshness::Fast => "fast".to_owned(),
                Freshness::AtLeast(zookie) => format!("at least {zookie}"),
                Freshness::Full(_) => "full".to_owned(),
            };
            shown.push(("question", format!("{}#{}@{}", item.resource, item.permission, item.subject)));
            shown.push(("consistency", freshness));
            if !item.context.is_empty() {
                shown.push(("context", item.context.to_json_text()));
            }
        }
        RuleResult::Anonymous(why) => shown.extend([("outcome", "401".to_owned()), ("why", why.clone())]),
        RuleResult::Refused(why) => shown.extend([("outcome", "403".to_owned()), ("why", why.clone())]),
        RuleResult::Unclear(why) => shown.extend([("outcome", "503".to_owned()), ("why", why.clone())]),
    }
    let summary = |other: &Explained| {
        show(file, other).iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ")
    };
    if !explained.resembled.is_empty() {
        shown.push(("also", explained.resembled.iter().map(summary).collect::<Vec<_>>().join("; ")));
    }
    shown
}

fn request(text: &str) -> Result<(String, String), String> {
    let (method, target) = request_line(text).ok_or("write a method and a path, such as 'GET /orders/7'")?;
    Ok((method.to_owned(), target.to_owned()))
}

fn header(text: &str) -> Result<(http::HeaderName, http::HeaderValue), String> {
    let (name, value) = text.split_once(':').ok_or("write NAME: VALUE")?;
    let name = http::HeaderName::try_from(name.trim()).map_err(|error| error.to_string())?;
    Ok((name, http::HeaderValue::from_bytes(value.trim().as_bytes()).map_err(|error| error.to_string())?))
}

fn claim(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
