//! The times and bounds of read leases.
