//! Builds the protobuf message of an OpenFGA HTTP request from its body (or else its query string) and its path
//! parameters.

use http::Method;
use percent_encoding::percent_decode_str;
use prost_reflect::{MessageDescriptor, Value};
use quorate_core::text_encoding::excerpt;
use serde_json::{Map, Value as Json};
use tonic::{Code, Status};

use crate::gateway::json::{self, ParsedMessage};
use crate::gateway::spare_fields::OPENFGA_WRITE;
use crate::quotas::MemoryShare;

/// The parser of a request for this path and query.
pub(super) fn parser(
    names: Vec<(String, String)>,
    query: String,
    verb: &Method,
) -> impl FnOnce(MessageDescriptor, &[u8], &mut MemoryShare) -> Result<ParsedMessage, Status> + Send + 'static {
    let has_body = *verb == Method::POST || *verb == Method::PUT || *verb == Method::PATCH;
    move |descriptor, body, share| {
        // A misspelled field of a write would drop a condition, or the deletions.
        let mut message = if descriptor.full_name() == OPENFGA_WRITE {
            json::parse(descriptor, body, share)?
        } else if has_body {
            json::parse_known(descriptor, body, share)?
        } else {
            in_query(&descriptor, &parameters(&query)?, share)?
        };
        for (name, value) in names {
            message.fields.set_field_by_name(&name, Value::String(value));
        }
        Ok(message)
    }
}

fn in_query(
    descriptor: &MessageDescriptor,
    parameters: &Map<String, Json>,
    share: &mut MemoryShare,
) -> Result<ParsedMessage, Status> {
    let mut parse = |parameters: Map<String, Json>| {
        json::parse_known(descriptor.clone(), Json::Object(parameters).to_string().as_bytes(), share)
    };
    let refused = match parse(parameters.clone()) {
        Ok(message) => return Ok(message),
        Err(status) => status,
    };
    if refused.code() == Code::InvalidArgument {
        for (name, value) in parameters {
            if parse(Map::from_iter([(name.clone(), value.clone())])).is_err() {
                let value: String = value.to_string().chars().take(80).collect();
                let message = format!("the query parameter {name} has an invalid value: {value}");
                return Err(Status::invalid_argument(message));
            }
        }
    }
    Err(refused)
}

/// The parameters of a query as JSON. Numbers become texts, which the parser accepts as well.
fn parameters(query: &str) -> Result<Map<String, Json>, Status> {
    let mut fields = Map::new();
    for part in query.split('&').filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let name = decode(name)?;
        let value = decode(value)?;
        if fields.insert(name.clone(), value.into()).is_some() {
            return Err(Status::invalid_argument(format!("too many values for field {:?}", excerpt(&name))));
        }
    }
    Ok(fields)
}

fn decode(text: &str) -> Result<String, Status> {
    let text = text.replace('+', " ");
    let decoded = percent_decode_str(&text).decode_utf8();
    decoded.map(Into::into).map_err(|_| Status::invalid_argument("a query parameter is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quotas::MemoryBudget;

    fn message(name: &str, verb: &Method, query: &str, body: &str) -> Result<String, Status> {
        let descriptor =
            quorate_convert::descriptors().get_message_by_name(&format!("openfga.v1.{name}")).expect("it exists");
        let names = vec![("store_id".to_owned(), "S".to_owned())];
        let parse = parser(names, query.to_owned(), verb);
        let message = parse(descriptor, body.as_bytes(), &mut MemoryBudget::default().share())?;
        Ok(serde_json::to_value(message.received()).expect("JSON").to_string())
    }

    #[test]
    fn a_query_is_a_message_too() {
        let query = "page_size=5&continuation_token=eyJ%3D%3D&start_time=2024-01-01T00%3A00%3A00.000Z&type=a+b&odd=1";
        let expected = serde_json::json!({
            "continuation_token": "eyJ==",
            "page_size": 5,
            "start_time": "2024-01-01T00:00:00Z",
            "store_id": "S",
            "type": "a b",
        });
        assert_eq!(message("ReadChangesRequest", &Method::GET, query, "").expect("valid"), expected.to_string());
        for bad in ["page_size=a", "type=a&type=b", "type=%ff"] {
            let refused = message("ReadChangesRequest", &Method::GET, bad, "").expect_err(bad);
            assert_eq!(refused.code(), Code::InvalidArgument, "{bad}");
        }
        let refused = message("ReadChangesRequest", &Method::GET, "type=a&page_size=x", "").expect_err("no number");
        assert_eq!(refused.message(), "the query parameter page_size has an invalid value: \"x\"");
    }

    #[test]
    fn a_write_refuses_unknown_fields_except_those_of_a_deleted_tuple() {
        let write = |body: &str| message("WriteRequest", &Method::POST, "", body);
        for (body, field) in [
            (r#"{"writes":{"tuple_keys":[{"user":"user:anne","conditon":{"name":"small"}}]}}"#, "conditon"),
            (r#"{"writes":{"tuple_keys":[]},"delete":{"tuple_keys":[{"user":"user:anne"}]}}"#, "delete"),
        ] {
            assert!(write(body).expect_err(field).message().contains(field));
        }
        let as_read = write(r#"{"deletes":{"tuple_keys":[{"user":"user:anne","id":7,"condition":{"name":"small"}}]}}"#);
        assert_eq!(as_read.expect("valid"), r#"{"deletes":{"tuple_keys":[{"user":"user:anne"}]},"store_id":"S"}"#);
    }

    #[test]
    fn the_path_counts_more_than_the_body() {
        let body = r#"{"store_id":"other","tuple_key":{"user":"user:anne"},"unknown":[1]}"#;
        let expected = r#"{"store_id":"S","tuple_key":{"user":"user:anne"}}"#;
        assert_eq!(message("CheckRequest", &Method::POST, "", body).expect("valid"), expected);
        assert_eq!(message("CheckRequest", &Method::POST, "", "").expect("valid"), r#"{"store_id":"S"}"#);
        for name in ["BatchCheckRequest", "WriteRequest"] {
            for body in [r#"{"authorization_model_id":"M"}"#, r#"{"authorization_model_id":"M","store_id":"other"}"#] {
                let expected = r#"{"authorization_model_id":"M","store_id":"S"}"#;
                assert_eq!(message(name, &Method::POST, "", body).expect("valid"), expected);
            }
        }
    }
}
