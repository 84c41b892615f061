//! The code generated from `proto/`: messages, clients and servers. This crate uses no other crate of Quorate, and only
//! the outermost layers use it, such as the front ends in `api`, the network of `raft` and the command line. A use case
//! (an operation of the service layer) takes no type of this crate, and returns one only if no other API shares it.
//!
//! `make wire` writes `generated/`. Those files are committed, so that a user of the client compiles no generator.

#![allow(unreachable_pub, clippy::all)] // Generated; the documentation is the comments of `proto/`.

mod codec;
pub mod metadata;
pub mod request_messages;
mod request_size;
mod server;

pub use codec::CallMessage;
pub use request_size::RequestType;

/// The protocol of SpiceDB.
pub mod authzed {
    pub mod v1 {
        include!("generated/authzed.api.v1.rs");
    }

    /// The path where generated code of other packages expects it.
    pub mod api {
        pub use super::v1;
    }
}

/// The protocol of OpenFGA.
pub mod openfga {
    pub mod v1 {
        include!("generated/openfga.v1.rs");
    }
}

/// The project's own protocols.
pub mod quorate {
    /// Administration, public.
    pub mod v1 {
        include!("generated/quorate.v1.rs");
    }

    /// Node to node.
    pub mod peer {
        include!("generated/quorate.peer.rs");
    }
}

/// Types that several protocols share.
pub mod google {
    pub mod rpc {
        pub use tonic_types::Status;
    }
}

/// All of the above as descriptors, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
