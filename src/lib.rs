//! The command line of Quorate, an authorization cluster. Its commands are clients like any other, but for those that run a
//! node or work on the folder of one.

pub mod cli;

use quorate::{
    api, caveat, clock, config, consistency, engine, model, node, raft, schema, security, service, store, telemetry,
    text_encoding, text_format, validation, wire,
};
