//! Durability, and disks that are slow, full or damaged.

mod damaged_files;
mod disk_damage;
mod disk_full;
mod durability;
mod group_commit;
mod history_retention;
mod power_cut;
mod rocksdb_compiler;
mod slow_disks;
