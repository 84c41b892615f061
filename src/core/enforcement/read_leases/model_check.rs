//! Searches every state of read leases in small worlds.
