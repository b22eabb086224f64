//! Tests of the engine through its public interface, linked as one program to save build time.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod alarms;
mod auth;
mod chunks;
mod crash;
mod crash_bit_flips;
mod crash_engine;
mod crash_log;
mod dumps;
mod durability;
mod follow;
mod hash_kv;
mod hostile_files;
mod install;
mod leases;
mod meters;
mod model;
mod offline;
mod read_log;
mod roles;
mod standby;
mod support;
mod transactions;
mod values;
mod watches;
