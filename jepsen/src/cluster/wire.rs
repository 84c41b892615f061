//! The generated client side of the public protocols.
//!
//! The modules are nested like the packages, because generated code names other packages that way.

#![allow(clippy::all)] // Generated; the documentation is the comments of `proto/`.

/// The API that SpiceDB defines.
pub(super) mod authzed {
    /// `authzed.api`.
    pub(in crate::cluster) mod api {
        /// `authzed.api.v1`.
        pub(in crate::cluster) mod v1 {
            tonic::include_proto!("authzed.api.v1");
        }
    }
}

/// Quorate's own API.
pub(super) mod quorate {
    /// `quorate.v1`.
    pub(in crate::cluster) mod v1 {
        tonic::include_proto!("quorate.v1");
    }
}
