//! The extension module `decube._native`: calls into the engine without the GIL.
//!
//! It converts data and decides nothing. Two rules prevent deadlocks between the GIL and the engine's
//! locks: a thread that holds the GIL takes no Rust lock, and a thread that holds a lock calls no
//! Python. So every call reads its arguments, works inside [`pyo3::Python::detach`], and then makes
//! Python objects from the result.
//!
//! The documentation is in `src/decube/_native.pyi`; stubtest compares it with this module.

mod convert;
mod digest;
mod dump;
mod dump_codec;
mod engine;
mod errors;
mod front_end;
mod gossip;
mod grpc;
mod http;
mod inbox;
mod installer;
mod kubernetes;
mod listener;
mod logs;
mod lz4;
mod node_arrays;
mod notifier;
mod offline;
mod options;
mod owned;
mod pages;
mod purge;
mod range;
mod read_log;
mod replication;
mod watch;

use pyo3::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The engine, its etcd listener, the client of a remote etcd, HTTP, protobuf and gossip.
#[pymodule]
mod _native {
    #[pymodule_export]
    use crate::convert::wire::{
        decode_range_response, decode_txn_response, decode_watch_response, encode_range_request,
        encode_txn_request,
    };
    #[pymodule_export]
    use crate::digest::PyPartsDigest;
    #[pymodule_export]
    use crate::dump::PyDump;
    #[pymodule_export]
    use crate::dump_codec::{PyDumpDecoder, PyDumpEncoder};
    #[pymodule_export]
    use crate::engine::PyEngine;
    #[pymodule_export]
    use crate::errors::StoreError;
    #[pymodule_export]
    use crate::front_end::PyFrontEnd;
    #[pymodule_export]
    use crate::gossip::PyGossip;
    #[pymodule_export]
    use crate::grpc::{
        GrpcError, PyGrpcChannel, PyGrpcClient, PyGrpcStream, PyGrpcTask, PyTlsConnector,
    };
    #[pymodule_export]
    use crate::http::{PyHttpExchange, PyHttpServer, PyHttpTls};
    #[pymodule_export]
    use crate::installer::PyDumpInstaller;
    #[pymodule_export]
    use crate::kubernetes::{
        PyKubernetesCodec, PyNormalizer, deep_copy, diff_fields, is_same_json, join_list_items,
        with_sorted_keys,
    };
    #[pymodule_export]
    use crate::listener::PyEtcdListener;
    #[pymodule_export]
    use crate::logs::PyLogQueue;
    #[pymodule_export]
    use crate::lz4::{lz4_compress, lz4_decompress};
    #[pymodule_export]
    use crate::node_arrays::{NodeMask, NodeValues};
    #[pymodule_export]
    use crate::offline::{PyOfflineRestore, import_etcd_file};
    #[pymodule_export]
    use crate::purge::purge_free_memory;
    #[pymodule_export]
    use crate::range::PyRangePages;
    #[pymodule_export]
    use crate::read_log::read;
    #[pymodule_export]
    use crate::replication::PyReplication;
    #[pymodule_export]
    use crate::watch::PyWatch;
}
