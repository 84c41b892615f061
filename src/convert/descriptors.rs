//! The descriptors of the public protocols, and the proto3 JSON that is made from them.

use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};

/// All messages of the public protocols, and those in the details of errors.
pub fn descriptors() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        const WHY: &str = "the descriptors were made when the program was built, and tests read them";
        let mut pool = DescriptorPool::decode(quorate_wire::FILE_DESCRIPTOR_SET).expect(WHY);
        let details = FileDescriptorSet::decode(tonic_types::pb::FILE_DESCRIPTOR_SET).expect(WHY);
        // The first set contains the rest of them already, partly under other names.
        let details = details.file.into_iter().filter(|file| file.name() == "error_details.proto");
        pool.add_file_descriptor_protos(details).expect(WHY);
        pool
    });
    &POOL
}

/// The JSON of `message`, with its empty values, as SpiceDB writes it. Fails for a value that JSON cannot express.
pub fn message_json(message: &DynamicMessage) -> serde_json::Result<Vec<u8>> {
    const OPTIONS: SerializeOptions = SerializeOptions::new().skip_default_fields(false);
    let mut text = serde_json::Serializer::new(Vec::new());
    message.serialize_with_options(&mut text, &OPTIONS)?;
    Ok(text.into_inner())
}
