//! Makes large requests for every method from its descriptor, in protobuf and in JSON: one list or map in the request has many
//! parts, which are empty or small.

use prost::Message as _;
use prost::encoding::encode_varint;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet};

const STRUCT: &str = ".google.protobuf.Struct";
/// The most fields between a request and its innermost list.
const DEPTH: usize = 4;

pub(super) struct Method {
    /// Such as `/authzed.api.v1.SchemaService/ReadSchema`.
    pub(super) path: String,
    /// Such as `SchemaService_ReadSchema`, as in the OpenAPI document.
    pub(super) operation: String,
    /// The ways to grow by empty parts, and by small ones.
    pub(super) growths: [Vec<Growth>; 2],
    /// The number and the JSON name of a text in the request, or else of an unknown field.
    pub(super) text: (u64, String),
}

/// From a message to a field of it, by number and JSON name.
#[derive(Debug, Clone)]
enum Step {
    Single(u64, String),
    List(u64, String),
    Map(u64, String),
    /// From a free-form object to the objects in a list in it.
    Objects,
}

/// The step at `repeated` is taken many times, and all others once.
#[derive(Debug, Clone)]
pub(super) struct Growth {
    steps: Vec<Step>,
    repeated: usize,
    ends_in_text: bool,
}

pub(super) fn field(number: u64, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(content.len() + 8);
    encode_varint((number << 3) | 2, &mut bytes);
    encode_varint(content.len() as u64, &mut bytes);
    bytes.extend_from_slice(content);
    bytes
}

impl Growth {
    /// Keys of a map must differ, and making them takes long.
    fn count(&self, at: usize, count: usize) -> usize {
        match self.steps[at] {
            _ if at != self.repeated => 1,
            Step::Map(..) => count.min(200_000),
            _ => count,
        }
    }

    pub(super) fn protobuf(&self, count: usize) -> Vec<u8> {
        let entry = |key: &str, value: &[u8]| [field(1, key.as_bytes()), field(2, value)].concat();
        self.steps.iter().enumerate().rev().fold(Vec::new(), |inner, (at, step)| {
            let count = self.count(at, count);
            match step {
                Step::Single(number, _) | Step::List(number, _) => field(*number, &inner).repeat(count),
                Step::Map(number, _) => (0..count)
                    .map(|key| field(*number, &entry(&format!("{key:06}"), &inner)))
                    .collect::<Vec<_>>()
                    .concat(),
                Step::Objects => field(1, &entry("k", &field(6, &field(1, &field(5, &inner)).repeat(count)))),
            }
        })
    }

    pub(super) fn json(&self, count: usize) -> String {
        let innermost = if self.ends_in_text { "\"\"" } else { "{}" };
        self.steps.iter().enumerate().rev().fold(innermost.to_owned(), |inner, (at, step)| {
            let count = self.count(at, count);
            let list = || format!("[{}{inner}]", format!("{inner},").repeat(count - 1));
            match step {
                Step::Single(_, name) => format!(r#"{{"{name}":{inner}}}"#),
                Step::List(_, name) => format!(r#"{{"{name}":{}}}"#, list()),
                Step::Map(_, name) => {
                    let members: Vec<String> = (0..count).map(|key| format!(r#""{key:06}":{inner}"#)).collect();
                    format!(r#"{{"{name}":{{{}}}}}"#, members.join(","))
                }
                Step::Objects => format!(r#"{{"k":{}}}"#, list()),
            }
        })
    }
}

struct Descriptors(FileDescriptorSet);

impl Descriptors {
    fn message(&self, name: &str) -> &DescriptorProto {
        let found = self.0.file.iter().find_map(|file| {
            let mut names = name.strip_prefix('.')?.strip_prefix(file.package())?.strip_prefix('.')?.split('.');
            let outer = names.next()?;
            let outer = file.message_type.iter().find(|message| message.name() == outer)?;
            names.try_fold(outer, |outer, name| outer.nested_type.iter().find(|message| message.name() == name))
        });
        found.unwrap_or_else(|| panic!("{name} has no descriptor"))
    }

    /// Adds the growths of the message `name`, which is behind the steps `before`.
    fn add_growths(&self, name: &str, before: &[Step], found: &mut [Vec<Growth>; 2]) {
        let mut further = Vec::new();
        if name == STRUCT {
            let is_nested = matches!(before, [.., Step::Objects]);
            further.push((Step::Objects, Type::Message, (!is_nested).then_some(STRUCT)));
        } else if !name.starts_with(".google.") && before.len() < DEPTH {
            for field in &self.message(name).field {
                let (number, json_name) = (field.number() as u64, field.json_name().to_owned());
                let inner = (field.r#type() == Type::Message).then(|| self.message(field.type_name()));
                let entry = inner.filter(|inner| inner.options.as_ref().is_some_and(|options| options.map_entry()));
                let (step, value) = match entry {
                    Some(entry) => (Step::Map(number, json_name), &entry.field[1]),
                    None if field.label() == Label::Repeated => (Step::List(number, json_name), field),
                    None => (Step::Single(number, json_name), field),
                };
                further.push((step, value.r#type(), (value.r#type() == Type::Message).then(|| value.type_name())));
            }
        }
        for (step, kind, inner) in further {
            let steps = [before, &[step]].concat();
            let repeats = |at: &usize| !matches!(steps[*at], Step::Single(..));
            if repeats(&before.len()) && [Type::Message, Type::String, Type::Bytes].contains(&kind) {
                for repeated in (0..steps.len()).filter(repeats) {
                    let growth = Growth { steps: steps.clone(), repeated, ends_in_text: kind != Type::Message };
                    found[usize::from(repeated < before.len())].push(growth);
                }
            }
            if let Some(inner) = inner {
                self.add_growths(inner, &steps, found);
            }
        }
    }
}

/// All methods that clients can call.
pub(super) fn methods() -> Vec<Method> {
    let all = Descriptors(FileDescriptorSet::decode(quorate_wire::FILE_DESCRIPTOR_SET).expect("descriptors"));
    let mut methods = Vec::new();
    for file in all.0.file.iter().filter(|file| file.package() != "quorate.peer") {
        for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |method| (it, method))) {
            let mut growths = [Vec::new(), Vec::new()];
            all.add_growths(method.input_type(), &[], &mut growths);
            let fields = &all.message(method.input_type()).field;
            let text = fields.iter().find(|field| field.r#type() == Type::String && field.label() != Label::Repeated);
            methods.push(Method {
                path: format!("/{}.{}/{}", file.package(), service.name(), method.name()),
                operation: format!("{}_{}", service.name(), method.name()),
                growths,
                text: text
                    .map_or((999, "unknown".to_owned()), |text| (text.number() as u64, text.json_name().to_owned())),
            });
        }
    }
    methods
}
