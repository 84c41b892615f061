//! Stores, and the life of relationships: expiration, suspensions, history, undo and erasure.

mod erasure;
mod expiration;
mod past;
mod reviews;
mod store_sizes;
mod stores;
mod suspensions;
mod undo;
