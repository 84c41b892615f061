//! The rules of the manual: the shape of a how-to page, and the paths and headings that released programs print.
//! "Add a page" in `docs/internals/extending.md` explains them.

use super::paths::headings;
use super::{files, read, report, root};

/// The directories of pages that explain a task.
const HOW_TO: [&str; 6] = ["start", "model", "develop", "integrate", "operate", "examples"];

/// The only how-to page that may name a feature level's number.
const UPGRADING: &str = "docs/operate/upgrading.md";

/// What released binaries, alerts, charts and packages name. Their copies cannot be changed, so no entry is ever removed.
const PRINTED: &[(&str, &[&str])] = &[
    ("CHANGELOG.md", &[]),
    ("docs/develop/filters.md", &["describe-the-columns"]),
    ("docs/develop/generated-clients.md", &[]),
    ("docs/develop/python.md", &[]),
    ("docs/develop/typescript.md", &[]),
    ("docs/integrate/kafka.md", &["repair"]),
    ("docs/operate/backup.md", &["versioning-and-locks"]),
    ("docs/operate/deploying.md", &[]),
    ("docs/operate/kubernetes.md", &["scale-up-or-down", "grow-the-volumes", "switch-to-your-own-certificate"]),
    ("docs/operate/scaling-out.md", &[]),
    ("docs/reference/configuration.md", &[]),
    ("docs/reference/errors.md", &[]),
    ("docs/reference/metadata.md", &[]),
    ("docs/reference/spicedb.md", &[]),
    ("docs/runbook.md", RUNBOOKS),
    ("docs/start/from-openfga.md", &[]),
    ("docs/start/from-spicedb.md", &[]),
    ("docs/start/install.md", &[]),
];

const RUNBOOKS: &[&str] = &[
    "an-account-is-taken-over",
    "a-node-is-down",
    "this-machine-cannot-reach-a-node",
    "no-leader",
    "a-disk-is-full",
    "no-snapshot-can-be-made",
    "a-compaction-fails",
    "a-follower-lags",
    "the-data-of-nodes-differs",
    "a-node-is-fenced",
    "a-moved-node-waits",
    "two-clusters-share-addresses",
    "the-voters-bear-no-loss",
    "a-node-is-in-no-cluster",
    "a-voter-is-too-far-away",
    "a-node-has-no-read-lease",
    "writes-wait-for-holders-of-read-leases",
    "a-clock-is-wrong",
    "a-clock-has-jumped",
    "the-time-of-the-log-is-ahead",
    "a-disk-is-slow-or-stalls",
    "a-node-of-another-version-warns",
    "a-certificate-is-about-to-expire",
    "a-new-secret-is-refused",
    "an-issuer-of-tokens-does-not-answer",
    "a-majority-of-the-voters-is-lost",
    "every-node-stops-at-the-same-entry",
    "a-disk-is-corrupt",
    "a-disk-is-slow-or-a-node-is-overloaded",
    "clients-are-refused",
    "writes-wait-for-enforcement-points",
    "a-source-has-stalled",
    "a-source-has-exceeded-its-maximum-silence",
    "a-source-waits-for-a-confirmation",
    "a-source-is-incomplete",
    "a-store-is-paused",
    "the-cluster-is-closed",
    "expired-relationships-wait-for-removal",
    "an-output-is-behind",
    "an-edge-does-not-answer",
    "new-edges-are-refused",
    "an-edge-decides-by-an-old-state",
    "an-edge-differs-from-the-cluster",
    "the-rules-of-a-gateway-have-a-fault",
    "a-backup-is-behind",
    "a-full-backup-is-overdue",
    "the-audit-log-cannot-be-written",
    "denials-are-not-all-recorded",
    "a-node-answers-with-internal-errors",
    "the-error-budget-burns",
];

/// Applies `rule` to each how-to page but those in `except`, and fails with all its complaints.
fn check_how_to_pages(except: &[&str], rule: fn(&str) -> Vec<(usize, &'static str)>) {
    let pages = HOW_TO.iter().flat_map(|directory| files(&format!("docs/{directory}"), "md"));
    let mut complaints = Vec::new();
    for name in pages.filter(|name| !except.contains(&name.as_str())) {
        complaints.extend(rule(&read(&name)).into_iter().map(|(line, why)| format!("{name}:{line}: {why}")));
    }
    report(complaints);
}

/// The lines of a page with their numbers. Of a code block, only the opening fence remains.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_in_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_kept = !is_in_code;
        is_in_code ^= line.trim_start().starts_with("```");
        is_kept
    })
}

#[test]
fn the_limits_of_a_how_to_page_are_a_list_at_its_end() {
    check_how_to_pages(&[], misshapen_limits);
}

fn misshapen_limits(text: &str) -> Vec<(usize, &'static str)> {
    let section = prose(text).skip_while(|(_, line)| *line != "## Limits").skip(1);
    let is_of_list = |line: &str| line.is_empty() || line.starts_with("- ") || line.starts_with("  ");
    let is_block = |line: &str| line.trim_start().starts_with('|') || line.trim_start().starts_with("```");
    let astray = section.filter(|(_, line)| !is_of_list(line) || is_block(line));
    astray.take(1).map(|(at, _)| (at, "\"Limits\" must be the last section, and only a list")).collect()
}

#[test]
fn only_the_page_on_upgrading_names_a_feature_level() {
    check_how_to_pages(&[UPGRADING], numbered_levels);
}

/// Finds "level 16", also across a line break, or around the target of a link. An anchor such as `#level-16` is one word.
fn numbered_levels(text: &str) -> Vec<(usize, &'static str)> {
    let words: Vec<(usize, &str)> =
        prose(text).flat_map(|(at, line)| line.split_whitespace().map(move |word| (at, word))).collect();
    let is_level = |word: &str| {
        let word = word.split_once("](").filter(|(_, target)| target.ends_with(')')).map_or(word, |(text, _)| text);
        let word = word.trim_start_matches(['[', '(', '*', '"']);
        word.eq_ignore_ascii_case("level") || word.eq_ignore_ascii_case("levels")
    };
    let named = words.windows(2).filter(|two| is_level(two[0].1) && two[1].1.starts_with(|c: char| c.is_ascii_digit()));
    named.map(|two| (two[0].0, "names a feature level's number; link to upgrading.md instead")).collect()
}

#[test]
fn what_released_programs_print_still_exists() {
    let mut complaints = Vec::new();
    for (page, anchors) in PRINTED {
        if !root().join(page).exists() {
            complaints.push(format!("{page} must stay: released programs name it"));
            continue;
        }
        let present = headings(&read(page));
        let missing = anchors.iter().filter(|anchor| !present.iter().any(|heading| heading == *anchor));
        complaints.extend(missing.map(|anchor| format!("{page}#{anchor} must stay: released programs name it")));
    }
    report(complaints);
}

#[test]
fn the_rules_of_the_manual_bite() {
    let lines = |found: Vec<(usize, &str)>| found.into_iter().map(|(line, _)| line).collect::<Vec<_>>();
    assert!(misshapen_limits("# A\nText.\n## Limits\n\n- One,\n  continued.\n- Two.\n").is_empty());
    assert!(misshapen_limits("```\n## Limits\n```\nText.\n").is_empty());
    for after in ["## Next", "### More", "A paragraph.", "| a | table |", "  | a | table |", "  ```sh"] {
        assert_eq!(lines(misshapen_limits(&format!("## Limits\n- One.\n{after}\n"))), [3], "{after}");
    }

    assert_eq!(lines(numbered_levels("Needs feature level 16.\nBelow level\n15, or [level](a.md#b) 14.")), [1, 2, 3]);
    assert!(numbered_levels("The [feature level](a.md#below-level-16), 128 levels.\n```\nlevel 16\n```\n").is_empty());
}
