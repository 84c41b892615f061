//! Reads the arguments of a command, which are spelled as for the Python package.

use std::time::{Duration, SystemTime};

use quorate_client::ids::{escape_id, unescape_id};
use quorate_client::{Context, Object, Pattern, Relationship, Subject};
use serde_json::Value;

/// Does what the packages do with `escape_ids`.
#[derive(Clone, Copy)]
pub struct Spelling {
    pub escapes: bool,
}

impl Spelling {
    pub fn object(self, name: &Value) -> Object {
        let (object_type, id) = text(name).split_once(':').expect("TYPE:ID");
        Object::new(object_type, if self.escapes { escape_id(id) } else { id.to_owned() })
    }

    /// One name, or a list.
    pub fn objects(self, names: &Value) -> Vec<Object> {
        let names = if names.is_array() { list(names) } else { std::slice::from_ref(names) };
        names.iter().map(|name| self.object(name)).collect()
    }

    pub fn subject(self, name: &Value) -> Subject {
        let args = &name["args"];
        match name["$"].as_str() {
            Some("everyone") => Subject::everyone(text(&args[0])),
            Some("members") => Subject::set(&self.object(&args[0]), text(&args[1])),
            _ => (&self.object(name)).into(),
        }
    }

    pub fn relationship(self, touch: &Value) -> Relationship {
        assert_eq!(touch["$"], "touch");
        let (args, options) = (&touch["args"], &touch["options"]);
        let mut relationship = Relationship::new(&self.object(&args[0]), text(&args[1]), self.subject(&args[2]));
        if let Some(name) = options["caveat"].as_str() {
            relationship = relationship.caveat(name, &context(&options["caveat_context"]));
        }
        match time(&options["expires_at"]) {
            Some(time) => relationship.expires_at(time),
            None => relationship,
        }
    }

    pub fn pattern(self, matching: &Value) -> Pattern {
        let parts = &matching["options"];
        let mut pattern = match (parts.get("resource"), parts.get("resource_type")) {
            (Some(resource), _) => Pattern::resource(&self.object(resource)),
            (None, Some(resource_type)) => Pattern::resource_type(text(resource_type)),
            (None, None) => Pattern::of_subject(self.subject(&parts["subject"])),
        };
        if let Some(relation) = parts.get("relation") {
            pattern = pattern.relation(text(relation));
        }
        match parts.get("subject") {
            Some(subject) => pattern.subject(self.subject(subject)),
            None => pattern,
        }
    }

    pub fn plain(self, id: &str) -> String {
        if self.escapes { unescape_id(id).expect("an escaped id") } else { id.to_owned() }
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Empty if the value is absent.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn seconds(value: &Value) -> Option<Duration> {
    value.as_f64().map(Duration::from_secs_f64)
}

pub fn context(values: &Value) -> Context {
    Context::new(values.as_object().cloned().unwrap_or_default()).expect("flat values")
}

pub fn time(conversion: &Value) -> Option<SystemTime> {
    let time: prost_types::Timestamp = conversion["args"][0].as_str()?.parse().expect("RFC 3339");
    time.try_into().ok()
}
