//! The types of gRPC that the client's interface has, so that a program needs no dependency on tonic.

pub use tonic::Code;
