//! The commands of the replicated log: the data of each command, its descriptor, and its possible outcomes.

pub(crate) mod backups;
pub(crate) mod cluster_keys;
pub(crate) mod command;
pub(crate) mod copies;
pub(crate) mod descriptor;
pub(crate) mod enforcement_points;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod objects;
pub(crate) mod openfga;
pub(crate) mod prescan;
pub(crate) mod read_leases;
pub(crate) mod relations;
pub(crate) mod results;
pub(crate) mod schema_versions;
pub(crate) mod stores;
pub(crate) mod suspensions;
pub(crate) mod time_repair;
