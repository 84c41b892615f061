//! Counts the elements of an encoded request, to learn before it is decoded how much memory it will take. Its length says
//! little about that: an empty item has 2 bytes on the wire and hundreds in memory.
//!
//! Invariant: what the count cannot read is refused. The decoder reads past the end of a malformed element before it notices.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic::Status;

// The memory of each kind of element: in the decoded message, and in the values that it is converted to.
/// A message in a list or a map, or in a box of its own.
const ITEM_BYTES: usize = 384;
/// The spare capacity of a list of messages.
const LIST_BYTES: usize = 512;
/// The first node of a map, which has room for eleven entries.
const MAP_BYTES: usize = 1_400;
/// A member or an element of free-form JSON, such as a context.
const JSON_VALUE_BYTES: usize = 160;
/// A text or a number in a list.
const SCALAR_BYTES: usize = 96;
/// Any other text or message.
const FIELD_BYTES: usize = 16;
/// A text is decoded, converted, and may be repeated in the answer.
const TEXT_COPIES: usize = 3;
/// For each byte of a message without a descriptor here, such as Envoy's: a list of empty headers grows most.
const UNKNOWN_FACTOR: usize = 40;
/// The decoder's own limit is lower.
const MAX_DEPTH: usize = 128;

/// The fields of all messages, and the request of each method by its path.
struct Layouts {
    /// For each message, its fields by their numbers.
    messages: Vec<Vec<Field>>,
    requests: HashMap<String, RequestType>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Field {
    /// The memory of each occurrence, and what the first in a row adds.
    each: usize,
    first: usize,
    /// The index of its type, if that is a message.
    message: Option<usize>,
    /// Whether one occurrence can hold many numbers.
    is_packed: bool,
}

static LAYOUTS: LazyLock<Layouts> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET).expect("the generator wrote them").file;
    let mut types = Types::default();
    for file in &files {
        types.add(&format!(".{}", file.package()), &file.message_type);
    }
    let mut requests = HashMap::new();
    for (file, service) in files.iter().flat_map(|file| file.service.iter().map(move |service| (file, service))) {
        for method in &service.method {
            let message = types.indexes.get(method.input_type()).copied();
            let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
            requests.insert(path, RequestType { message, is_stream: method.client_streaming() });
        }
    }
    Layouts { messages: (0..types.all.len()).map(|index| types.fields(index)).collect(), requests }
});

#[derive(Default)]
struct Types<'a> {
    all: Vec<(String, &'a DescriptorProto)>,
    indexes: HashMap<String, usize>,
}

impl<'a> Types<'a> {
    fn add(&mut self, scope: &str, messages: &'a [DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add(&name, &message.nested_type);
            self.indexes.insert(name.clone(), self.all.len());
            self.all.push((name, message));
        }
    }

    fn type_of(&self, field: &FieldDescriptorProto) -> Option<usize> {
        self.indexes.get(field.type_name()).copied()
    }

    fn fields(&self, index: usize) -> Vec<Field> {
        let (name, message) = &self.all[index];
        let is_json = name.starts_with(".google.protobuf.");
        let mut fields = Vec::new();
        for field in &message.field {
            let message = self.type_of(field);
            let is_list = field.label() == Label::Repeated;
            let is_map = message.is_some_and(|it| self.all[it].1.options.as_ref().is_some_and(|it| it.map_entry()));
            let (each, first) = match message {
                Some(_) if is_map => (if is_json { JSON_VALUE_BYTES } else { ITEM_BYTES }, MAP_BYTES),
                Some(_) if is_list && is_json => (JSON_VALUE_BYTES, 0),
                Some(_) if is_list => (ITEM_BYTES, LIST_BYTES),
                Some(inner) if self.contains(inner, index, &mut Vec::new()) => (ITEM_BYTES, 0),
                None if is_list => (SCALAR_BYTES, 0),
                Some(_) | None => (FIELD_BYTES, 0),
            };
            let is_packed = is_list && ![Type::Message, Type::String, Type::Bytes].contains(&field.r#type());
            let number = usize::try_from(field.number()).expect("numbers of fields are positive");
            fields.resize(fields.len().max(number + 1), Field::default());
            fields[number] = Field { each, first, message, is_packed };
        }
        fields
    }

    /// Whether `outer` is `inner`, or holds it other than in a list. A message that holds itself in that way is boxed.
    fn contains(&self, outer: usize, inner: usize, seen: &mut Vec<usize>) -> bool {
        if outer == inner || seen.contains(&outer) {
            return outer == inner;
        }
        seen.push(outer);
        let single = self.all[outer].1.field.iter().filter(|field| field.label() != Label::Repeated);
        single.filter_map(|field| self.type_of(field)).any(|next| self.contains(next, inner, seen))
    }
}

/// What the clients of one method send.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestType {
    message: Option<usize>,
    /// Whether a request has any number of messages.
    pub(crate) is_stream: bool,
}

impl RequestType {
    /// The request of the method at `path`, such as `/authzed.api.v1.PermissionsService/CheckPermission`.
    pub fn at(path: &str) -> Self {
        LAYOUTS.requests.get(path).copied().unwrap_or_default()
    }

    /// The memory that `message` takes when it is decoded. The count ends once it has passed `limit`.
    pub fn decoded_bytes(self, message: &[u8], limit: usize) -> Result<usize, Status> {
        let Some(layout) = self.message else { return Ok(message.len().saturating_mul(UNKNOWN_FACTOR)) };
        let mut count = Count { layouts: &LAYOUTS.messages, bytes: message.len().saturating_mul(TEXT_COPIES), limit };
        // gRPC's code for a message that cannot be decoded is INTERNAL.
        let malformed = || Status::internal("failed to decode Protobuf message: it is malformed, or nested too deeply");
        count.message(layout, message, 0).ok_or_else(malformed)?;
        Ok(count.bytes)
    }
}

struct Count<'a> {
    layouts: &'a [Vec<Field>],
    bytes: usize,
    limit: usize,
}

impl Count<'_> {
    /// `None` if the message is malformed.
    fn message(&mut self, layout: usize, mut rest: &[u8], depth: usize) -> Option<()> {
        if depth > MAX_DEPTH {
            return None;
        }
        let mut previous = 0;
        while !rest.is_empty() && self.bytes <= self.limit {
            let key = varint(&mut rest)?;
            let length = match key & 7 {
                0 => varint(&mut rest).map(|_| 0)?,
                1 => 8,
                2 => varint(&mut rest)?,
                5 => 4,
                // Groups, which proto3 does not have.
                _ => return None,
            };
            let (content, after) = rest.split_at_checked(length)?;
            rest = after;
            let number = key >> 3;
            // The decoder skips unknown fields.
            let Some(field) = self.layouts[layout].get(number).copied() else { continue };
            let occurrences = if field.is_packed && length > 0 { length } else { 1 };
            self.bytes += field.each * occurrences + if number == previous { 0 } else { field.first };
            previous = number;
            if let (Some(inner), 2) = (field.message, key & 7) {
                self.message(inner, content, depth + 1)?;
            }
        }
        Some(())
    }
}

fn varint(rest: &mut &[u8]) -> Option<usize> {
    let (mut value, mut shift) = (0_u64, 0);
    while let ([byte, after @ ..], true) = (*rest, shift < 64) {
        *rest = after;
        value |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(usize::try_from(value).unwrap_or(usize::MAX));
        }
        shift += 7;
    }
    None
}
