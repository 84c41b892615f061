//! Finds the method that a request names in its query. Laravel, Symfony, Spring and Express's `method-override` serve
//! `POST /orders/7?_method=DELETE` as a DELETE, and a gateway cannot remove the parameter as it removes a header.

use percent_encoding::percent_decode_str;

/// The method in the parameter `_method` of `target`, in capitals. Fails for several methods, since applications differ in
/// which one they obey.
pub(super) fn named_method(target: &str) -> Result<Option<String>, &'static str> {
    let query = target.split_once('?').map_or("", |(_, query)| query);
    let parameters = query.split(['&', ';']).filter_map(|parameter| parameter.split_once('='));
    let mut methods = parameters
        .filter(|(name, _)| is_override(&decoded(name)))
        .map(|(_, value)| decoded(value).trim().to_uppercase())
        .filter(|method| !method.is_empty());
    let first = methods.next();
    if methods.any(|other| Some(&other) != first.as_ref()) {
        return Err("the query names several methods in _method");
    }
    Ok(first)
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().replace('+', " ")
}

/// PHP skips spaces before a name, reads `.` as `_`, and ends the name at a zero byte. `_method[]` is a list of methods.
fn is_override(name: &str) -> bool {
    let name = name.trim_start().split(['\0', '[']).next().unwrap_or_default();
    name.strip_prefix(['_', '.']).is_some_and(|rest| rest.eq_ignore_ascii_case("method"))
}
