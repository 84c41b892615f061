//! The files of the console, built into the binary, each with a hash for the browser's cache.

use std::sync::LazyLock;

#[derive(Debug)]
pub(super) struct Asset {
    /// The path at which the file is served.
    pub(super) path: &'static str,
    /// Its media type.
    pub(super) kind: &'static str,
    pub(super) bytes: &'static [u8],
    /// The hash of the content, for `If-None-Match`.
    pub(super) tag: String,
}

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const IMAGE: &str = "image/svg+xml";

pub(super) static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let all: &[(&'static str, &'static str, &'static [u8])] = &[
        ("/", HTML, include_bytes!("assets/index.html")),
        ("/assets/style.css", STYLE, include_bytes!("assets/style.css")),
        ("/assets/icon.svg", IMAGE, include_bytes!("assets/icon.svg")),
        ("/assets/app.js", SCRIPT, include_bytes!("assets/app.js")),
        ("/assets/api.js", SCRIPT, include_bytes!("assets/api.js")),
        ("/assets/dom.js", SCRIPT, include_bytes!("assets/dom.js")),
        ("/assets/link.js", SCRIPT, include_bytes!("assets/link.js")),
        ("/assets/login.js", SCRIPT, include_bytes!("assets/login.js")),
        ("/assets/form.js", SCRIPT, include_bytes!("assets/form.js")),
        ("/assets/names.js", SCRIPT, include_bytes!("assets/names.js")),
        ("/assets/values.js", SCRIPT, include_bytes!("assets/values.js")),
        ("/assets/pager.js", SCRIPT, include_bytes!("assets/pager.js")),
        ("/assets/access.js", SCRIPT, include_bytes!("assets/access.js")),
        ("/assets/relationships.js", SCRIPT, include_bytes!("assets/relationships.js")),
        ("/assets/groups.js", SCRIPT, include_bytes!("assets/groups.js")),
        ("/assets/hour.js", SCRIPT, include_bytes!("assets/hour.js")),
        ("/assets/runbook.js", SCRIPT, include_bytes!("assets/runbook.js")),
        ("/assets/runbook.md", TEXT, include_bytes!("../../../docs/runbook.md")),
        ("/assets/zookie.js", SCRIPT, include_bytes!("assets/zookie.js")),
        ("/assets/cluster.js", SCRIPT, include_bytes!("assets/cluster.js")),
        ("/assets/outage.js", SCRIPT, include_bytes!("assets/outage.js")),
        ("/assets/survey.js", SCRIPT, include_bytes!("assets/survey.js")),
        ("/assets/schema.js", SCRIPT, include_bytes!("assets/schema.js")),
        ("/assets/browse.js", SCRIPT, include_bytes!("assets/browse.js")),
        ("/assets/language.js", SCRIPT, include_bytes!("assets/language.js")),
        ("/assets/model.js", SCRIPT, include_bytes!("assets/model.js")),
        ("/assets/layout.js", SCRIPT, include_bytes!("assets/layout.js")),
        ("/assets/explain.js", SCRIPT, include_bytes!("assets/explain.js")),
        ("/assets/proof.js", SCRIPT, include_bytes!("assets/proof.js")),
        ("/assets/records.js", SCRIPT, include_bytes!("assets/records.js")),
        ("/assets/changes.js", SCRIPT, include_bytes!("assets/changes.js")),
        ("/assets/undo.js", SCRIPT, include_bytes!("assets/undo.js")),
        ("/assets/keys.js", SCRIPT, include_bytes!("assets/keys.js")),
        ("/assets/points.js", SCRIPT, include_bytes!("assets/points.js")),
        ("/assets/stores.js", SCRIPT, include_bytes!("assets/stores.js")),
        ("/assets/playground.css", STYLE, include_bytes!("assets/playground.css")),
        ("/assets/playground.js", SCRIPT, include_bytes!("assets/playground.js")),
        ("/assets/draft.js", SCRIPT, include_bytes!("assets/draft.js")),
        ("/assets/editor.js", SCRIPT, include_bytes!("assets/editor.js")),
        ("/assets/shelf.js", SCRIPT, include_bytes!("assets/shelf.js")),
        ("/assets/answers.js", SCRIPT, include_bytes!("assets/answers.js")),
        ("/assets/judgements.js", SCRIPT, include_bytes!("assets/judgements.js")),
    ];
    let asset = |(path, kind, bytes)| {
        let tag = format!("\"{}\"", &blake3::hash(bytes).to_hex()[..32]);
        Asset { path, kind, bytes, tag }
    };
    all.iter().copied().map(asset).collect()
});
