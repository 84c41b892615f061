//! Generates the Rust side of `proto/`, which `make wire` copies to `src/wire/generated/`. The `.proto` files are compiled in
//! this process, so no `protoc` is needed.
//!
//! This is a build script, although its output is committed: as dependencies of a program, protox and its crates would turn on
//! features in the libraries that the product uses.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;

/// The path from here to the directory of all protocols.
const PROTO: &str = "../../proto";

const SERVICES: &[&str] = &[
    "authzed/api/v1/permission_service.proto",
    "authzed/api/v1/schema_service.proto",
    "authzed/api/v1/experimental_service.proto",
    "authzed/api/v1/watch_service.proto",
    "authzed/api/v1/error_reason.proto",
    "openfga/v1/openfga_service.proto",
    "quorate/v1/backup.proto",
    "quorate/v1/cluster.proto",
    "quorate/v1/connector.proto",
    "quorate/v1/consistency.proto",
    "quorate/v1/edge.proto",
    "quorate/v1/filter.proto",
    "quorate/v1/job.proto",
    "quorate/v1/key.proto",
    "quorate/v1/history.proto",
    "quorate/v1/object.proto",
    "quorate/v1/proof.proto",
    "quorate/v1/relation.proto",
    "quorate/v1/schema.proto",
    "quorate/v1/shadow.proto",
    "quorate/v1/store.proto",
    "quorate/v1/suspension.proto",
    "quorate/peer/peer.proto",
];

const HEADER: &str = "// @generated from proto/ by `make wire`. Do not edit.\n";

const OTHER_CODE: &str = "this version of tonic generates other code than build/wire/build.rs expects";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PROTO}");
    let descriptors = protox::compile(SERVICES, [PROTO])?;

    // tonic writes into `out`. Only what the product includes goes into `generated`, and no file of an earlier run stays there.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let generated = out.join("generated");
    if generated.exists() {
        std::fs::remove_dir_all(&generated)?;
    }
    std::fs::create_dir(&generated)?;

    // The same descriptors, for server reflection.
    std::fs::write(generated.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;

    // The requests and responses of all calls, for `src/wire/codec.rs`.
    let methods = descriptors.file.iter().flat_map(|file| &file.service).flat_map(|service| &service.method);
    let messages: BTreeSet<&str> = methods.flat_map(|method| [method.input_type(), method.output_type()]).collect();
    let lines = messages.iter().map(|name| format!("call_message!(crate{});\n", name.replace('.', "::")));
    std::fs::write(generated.join("call_messages.rs"), format!("{HEADER}{}", lines.collect::<String>()))?;

    tonic_prost_build::configure()
        // One Rust type, so that a status in an error and a status in a response are the same.
        .extern_path(".google.rpc.Status", "::tonic_types::Status")
        // Sorted maps, so that a model is always written in the same way.
        .btree_map(".openfga.v1")
        .codec_path("crate::codec::MessageCodec")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;

    for package in ["authzed.api.v1", "openfga.v1", "quorate.v1", "quorate.peer"] {
        let file = format!("{package}.rs");
        let code = std::fs::read_to_string(out.join(&file))?;
        let code = with_shared_calls(&code).and_then(|code| with_native_async(&code)).ok_or(OTHER_CODE)?;
        std::fs::write(generated.join(file), format!("{HEADER}{}", with_encoded_lists(code)))?;
    }
    Ok(())
}

/// Makes generated clients and servers share tonic's code between their calls: see `src/wire/server.rs`. The few calls with a
/// stream of requests keep a copy of their own.
fn with_shared_calls(code: &str) -> Option<String> {
    const CALL: &str = "self.inner.unary(req, path, codec).await";
    const SHARED_CALL: &str = "codec.typed(self.inner.unary(codec.encoded(req), path, codec.erased()).await)";
    const SERVER: &str = "let mut grpc = tonic::server::Grpc::new(codec)";
    const SETTINGS: &str = "crate::server::Settings { accept_compression_encodings, send_compression_encodings, \
                            max_decoding_message_size, max_encoding_message_size }";
    if !code.contains(CALL) || !code.contains(SERVER) {
        return None;
    }
    let code = code.replace(CALL, SHARED_CALL);
    let mut parts = code.split(SERVER);
    let mut shared = parts.next()?.to_owned();
    for part in parts {
        let (kind, rest) = part.split_once("let res = grpc.")?.1.split_once("(method, req)")?;
        shared.push_str(&match kind {
            "unary" | "server_streaming" => {
                format!("let res = crate::server::{kind}({SETTINGS}, codec, method, req){rest}")
            }
            _ => format!("{SERVER}{part}"),
        });
    }
    Some(shared)
}

/// Makes the traits of generated servers return `impl Future`, so that a service implements them with a plain `async fn`.
///
/// `#[async_trait]` would box each call once more, and give each method lifetime bounds. With such bounds, the compiler does
/// not cache which types are `Send`, and proving that again and again took half of the time to compile `quorate-api`.
fn with_native_async(code: &str) -> Option<String> {
    let mut parts = code.split("#[async_trait]");
    let mut native = parts.next()?.to_owned();
    for part in parts {
        let (definition, rest) = part.split_once("\n    }\n")?;
        let mut methods = definition.split(" async fn ");
        native.push_str(methods.next()?);
        for method in methods {
            let (parameters, result) = method.split_once(" -> ")?;
            let (result, following) = result.split_once(';')?;
            native.push_str(&format!(
                " fn {parameters} -> impl std::future::Future<Output = {result}> + Send;{following}"
            ));
        }
        native.push_str(&format!("\n    }}\n{rest}"));
    }
    Some(native)
}

/// Makes the handlers of lists return encoded messages, so that a handler can encode a whole batch into one buffer.
fn with_encoded_lists(code: String) -> String {
    const MODULE: &str = "pub mod permissions_service_server";
    let Some((before, server)) = code.split_once(MODULE) else { return code };
    let mut server = server.to_owned();
    for list in ["LookupResources", "LookupSubjects", "ReadRelationships"] {
        server = server.replace(&format!("super::{list}Response"), "::prost::bytes::Bytes");
    }
    format!("{before}{MODULE}{server}")
}
