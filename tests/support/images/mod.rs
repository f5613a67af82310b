//! Crash images: records the real writes of LMDB and other files, then reopens every state that a power cut
//! could leave.
//!
//! ```text
//! recorder.c ─ trace ─> disk (durable and open changes) ─ images ─> search (real code, contract) ─> report
//! ```
//!
//! [`trace`] runs a workload in a child under the recorder; [`disk`] is the model of what a disk may hold;
//! [`search`] builds the images and hands them to a contract; [`store`], [`node`], [`migration`], [`backup`]
//! and [`files`] are workloads with contracts. [`sweep`] and [`calls`] let the recorder fail calls instead.

#![allow(dead_code)]

pub mod backup;
pub mod backup_calls;
pub mod calls;
pub mod disk;
pub mod files;
pub mod migration;
pub mod node;
pub mod node_calls;
pub mod search;
pub mod store;
pub mod sweep;
pub mod trace;
