//! Finds the source paths and Markdown links in comments and documentation, so that the tidy checks can verify that
//! their targets exist.

/// Top-level directories. A path that begins with one is complete; any other is the end of one.
const DIRECTORIES: [&str; 8] = ["benches", "build", "deploy", "docs", "jepsen", "proto", "src", "tests"];

/// The paths of sources between backquotes that `text` names and `sources`, all paths from the root, do not have.
pub(crate) fn missing_paths(text: &str, sources: &[String]) -> Vec<(usize, String)> {
    let lines = text.lines().enumerate();
    let spans = lines.flat_map(|(at, line)| line.split('`').skip(1).step_by(2).map(move |span| (at + 1, span)));
    spans.filter(|(_, span)| is_path(span) && !is_source(span, sources)).map(|(at, s)| (at, s.to_owned())).collect()
}

/// Whether `span` is a path of a source. One with a placeholder, such as `src/cli/NAME.rs`, is not.
fn is_path(span: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    let is_placeholder = |part: &str| part.starts_with(|c: char| c.is_ascii_uppercase()) && !part.ends_with(".md");
    let begins = span.split('/').next().is_some_and(|first| DIRECTORIES.contains(&first)) && span.contains('/');
    span.starts_with(|c: char| c.is_ascii_lowercase())
        && span.chars().all(is_plain)
        && !span.split('/').any(is_placeholder)
        && (begins || span.ends_with(".rs") || span.trim_end_matches('/').contains('/') && span.ends_with('/'))
}

fn is_source(path: &str, sources: &[String]) -> bool {
    let is_complete = path.split('/').next().is_some_and(|first| DIRECTORIES.contains(&first)) && path.contains('/');
    let directory = format!("{}/", path.trim_end_matches('/'));
    let end = format!("/{path}");
    let within = format!("/{directory}");
    sources.iter().any(|source| {
        if is_complete {
            source == path || source.starts_with(&directory)
        } else {
            source.ends_with(&end) || source.contains(&within)
        }
    })
}

/// The links to other pages and to headings in `text`, each as a path relative to the page and a heading.
pub(crate) fn links(text: &str) -> Vec<(usize, &str, Option<&str>)> {
    let lines = text.lines().enumerate();
    let targets = lines.flat_map(|(at, line)| {
        let targets = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        targets.map(move |target| (at + 1, target))
    });
    let own = targets.filter(|(_, target)| !target.contains("://"));
    own.map(|(at, target)| match target.split_once('#') {
        Some((path, heading)) => (at, path, Some(heading)),
        None => (at, target, None),
    })
    .collect()
}

/// The headings of a page, as links name them.
pub(crate) fn headings(text: &str) -> Vec<String> {
    let outside_of_code = text.split("\n```").step_by(2).flat_map(str::lines);
    let titles = outside_of_code.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let kept = |c: char| c.is_alphanumeric() || " -_".contains(c);
    titles.map(|title| title.to_lowercase().replace(|c| !kept(c), "").replace(' ', "-")).collect()
}
