//! Converts the watch requests of `authzed.api.v1` to the types of the services, and watch events to messages.

use prost::Message as _;
use prost::bytes::Bytes;
use prost_types::Struct;
use quorate_convert::{from_json_text, from_tuple, revision_metadata};
use quorate_core::model::{Error, ErrorCode, Language, TupleUpdate, TypeName, UpdateKind, WriteRecord};
use quorate_service::{Watch, WatchEvent, WatchKinds, WatchStart};
use quorate_wire::authzed::v1 as wire;

use super::filters::to_filter;
use super::relationships::to_zed_token;

/// Converts a watch request; `snapshot` comes from its metadata.
pub(in crate::authzed) fn to_watch(
    language: Language,
    request: wire::WatchRequest,
    snapshot: bool,
) -> Result<Watch, Error> {
    let cursor = request.optional_start_cursor.map(|cursor| cursor.token).filter(|token| !token.is_empty());
    let start = match (cursor, snapshot) {
        (None, false) => WatchStart::Now,
        (None, true) => WatchStart::Snapshot,
        (Some(token), false) => WatchStart::After(token),
        (Some(_), true) => {
            const MESSAGE: &str = "a watch cannot begin both with a snapshot and after a token; use one of them";
            return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
        }
    };
    let kinds = to_kinds(&request.optional_update_kinds)?;
    // SpiceDB refuses both together only if relationships are named as a kind, or no kind is. `zed relationship watch`
    // names other kinds.
    let names_relationships = |kind: &i32| [0, wire::WatchKind::IncludeRelationshipUpdates.into()].contains(kind);
    let narrowed_twice = !request.optional_object_types.is_empty() && !request.optional_relationship_filters.is_empty();
    let about_relationships =
        request.optional_update_kinds.is_empty() || request.optional_update_kinds.iter().any(names_relationships);
    if narrowed_twice && about_relationships {
        const MESSAGE: &str = "object types and relationship filters cannot be combined; use one of them";
        return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
    }
    let names = request.optional_object_types.iter().map(|name| TypeName::of(language, name));
    let filters = request.optional_relationship_filters.into_iter().map(|filter| to_filter(language, Some(filter)));
    Ok(Watch {
        start,
        object_types: names.collect::<Result<_, _>>()?,
        filters: filters.collect::<Result<_, _>>()?,
        kinds,
    })
}

fn to_kinds(kinds: &[i32]) -> Result<WatchKinds, Error> {
    let mut wanted = WatchKinds::default();
    for kind in kinds {
        match wire::WatchKind::try_from(*kind) {
            // Relationship updates are always sent: some clients name only the additional kinds that they want.
            Ok(wire::WatchKind::Unspecified | wire::WatchKind::IncludeRelationshipUpdates) => {}
            Ok(wire::WatchKind::IncludeSchemaUpdates) => wanted.schema = true,
            Ok(wire::WatchKind::IncludeCheckpoints) => wanted.checkpoints = true,
            Err(_) => {
                let message = format!("unknown kind of update {kind}");
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
        }
    }
    Ok(wanted)
}

/// A `WatchResponse` whose updates are not converted yet.
pub(in crate::authzed) struct WatchMessage {
    updates: Vec<TupleUpdate>,
    /// All other fields.
    pub(in crate::authzed) rest: wire::WatchResponse,
}

impl WatchMessage {
    /// Encodes one update at a time, which reuses its memory: concatenated messages of Protobuf decode as one. A whole
    /// `WatchResponse` takes several times the memory, which a small node returns to the system, and gets again for the next watch.
    pub(in crate::authzed) fn into_bytes(self) -> Bytes {
        const TYPICAL_UPDATE_BYTES: usize = 128;
        let mut bytes = Vec::with_capacity(self.updates.len() * TYPICAL_UPDATE_BYTES + self.rest.encoded_len());
        let mut part = wire::WatchResponse::default();
        for update in &self.updates {
            part.updates.clear();
            part.updates.push(from_update(update));
            part.encode(&mut bytes).expect("a vector grows");
        }
        self.rest.encode(&mut bytes).expect("a vector grows");
        bytes.into()
    }
}

/// One message; `with_records`, also with the record of its write.
pub(in crate::authzed) fn from_watch(event: WatchEvent, with_records: bool) -> WatchMessage {
    let all_metadata = |metadata: Option<Struct>, record: Option<WriteRecord>| {
        revision_metadata(metadata, record.filter(|_| with_records).map(from_record))
    };
    let through = |zookie| wire::WatchResponse { changes_through: Some(to_zed_token(zookie)), ..Default::default() };
    let (updates, rest) = match event {
        WatchEvent::Snapshot { updates } => (updates, wire::WatchResponse::default()),
        WatchEvent::Tuples { updates, metadata_json, record, zookie } => {
            let metadata = from_json_text(&metadata_json);
            let rest = wire::WatchResponse {
                optional_transaction_metadata: metadata.clone(),
                full_revision_metadata: all_metadata(metadata, record),
                ..through(zookie)
            };
            (updates, rest)
        }
        WatchEvent::Schema { record, zookie } => {
            let full_revision_metadata = all_metadata(None, record);
            (Vec::new(), wire::WatchResponse { schema_updated: true, full_revision_metadata, ..through(zookie) })
        }
        WatchEvent::Checkpoint { zookie } => {
            (Vec::new(), wire::WatchResponse { is_checkpoint: true, ..through(zookie) })
        }
    };
    WatchMessage { updates, rest }
}

/// The fields of a `quorate.v1.WriteRecord`, as its JSON has them.
fn from_record(WriteRecord { time, author }: WriteRecord) -> Struct {
    let operation = if author.operation == 0 { String::new() } else { format!("{:016x}", author.operation) };
    let fields =
        [("time", time.to_rfc3339()), ("key", author.key), ("reason", author.reason), ("operation", operation)];
    let fields = fields.into_iter().chain(author.actor.map(|actor| ("actor", actor)));
    Struct { fields: fields.map(|(name, text)| (name.to_owned(), text.into())).collect() }
}

pub(crate) fn from_update(update: &TupleUpdate) -> wire::RelationshipUpdate {
    use wire::relationship_update::Operation;
    let operation = match update.kind {
        // Clients know only two changes of a relationship: it exists from now on, or it does not.
        UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => Operation::Touch,
        UpdateKind::Delete => Operation::Delete,
    };
    wire::RelationshipUpdate { operation: operation.into(), relationship: Some(from_tuple(&update.tuple)) }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TimestampMs;
    use quorate_service::testing::update;

    use super::*;

    #[test]
    fn watch_kinds_select_schema_changes_and_checkpoints() {
        let kinds = |given: &[i32]| to_kinds(given).map(|k| (k.schema, k.checkpoints)).map_err(|e| e.code);
        assert_eq!(kinds(&[]), Ok((false, false)));
        assert_eq!(kinds(&[0]), Ok((false, false)));
        assert_eq!(kinds(&[2]), Ok((true, false)));
        assert_eq!(kinds(&[3]), Ok((false, true)));
        assert_eq!(kinds(&[1, 2, 3]), Ok((true, true)));
        assert_eq!(kinds(&[9]), Err(ErrorCode::InvalidArgument));
    }

    #[test]
    fn a_watched_update_keeps_its_expiration_and_a_create_becomes_a_touch() {
        use wire::relationship_update::Operation;
        let mut tuple = update(UpdateKind::Touch, "document:a#viewer@user:b").tuple;
        tuple.qualifiers.expires_at = Some(TimestampMs(1_700_000_000_000));
        for (kind, told) in [
            (UpdateKind::Create, Operation::Touch),
            (UpdateKind::Touch, Operation::Touch),
            (UpdateKind::Delete, Operation::Delete),
        ] {
            let update = from_update(&TupleUpdate { kind, tuple: tuple.clone() });
            assert_eq!(update.operation(), told);
            let relationship = update.relationship.expect("it names one");
            assert_eq!(relationship.optional_expires_at.expect("kept").seconds, 1_700_000_000);
        }
    }

    #[test]
    fn a_message_has_the_same_bytes_as_the_whole_response() {
        let rest = wire::WatchResponse {
            changes_through: Some(wire::ZedToken { token: "abc".to_owned() }),
            optional_transaction_metadata: from_json_text(r#"{"ticket": 7}"#),
            ..Default::default()
        };
        for count in [0, 1, 3] {
            let text = |number: usize| format!("document:{}#viewer@user:b", "a".repeat(1 + 200 * number));
            let updates: Vec<_> = (0..count).map(|number| update(UpdateKind::Delete, &text(number))).collect();
            let whole = wire::WatchResponse { updates: updates.iter().map(from_update).collect(), ..rest.clone() };
            assert_eq!(WatchMessage { updates, rest: rest.clone() }.into_bytes(), whole.encode_to_vec());
        }
    }

    #[test]
    fn a_watch_begins_in_one_place() {
        let request = |token: &str| wire::WatchRequest {
            optional_start_cursor: Some(wire::ZedToken { token: token.to_owned() }),
            ..Default::default()
        };
        let start = |token, snapshot| {
            let watch = to_watch(Language::Spicedb, request(token), snapshot);
            watch.map(|watch| watch.start).map_err(|error| error.code)
        };
        assert_eq!(start("", false), Ok(WatchStart::Now));
        assert_eq!(start("", true), Ok(WatchStart::Snapshot));
        assert_eq!(start("abc", false), Ok(WatchStart::After("abc".to_owned())));
        assert_eq!(start("abc", true), Err(ErrorCode::InvalidArgument));
    }
}
