//! Decodes requests.
//!
//! As in Go, a field with another wire type than declared is skipped like an unknown field. prost
//! rejects such a message, so it is decoded again without these fields.

mod mistyped;

use bytes::Bytes;
use prost::{Message, Name};
use tonic::Status;

/// Decodes the request of a unary call.
pub(crate) fn decode<M: Message + Name + Default>(message: &Bytes) -> Result<M, Status> {
    read(message).ok_or_else(|| invalid("error unmarshalling request"))
}

/// Decodes a message of a stream.
pub(crate) fn decode_of_stream<M: Message + Name + Default>(message: &Bytes) -> Result<M, Status> {
    read(message).ok_or_else(|| invalid("failed to unmarshal the received message"))
}

fn read<M: Message + Name + Default>(message: &Bytes) -> Option<M> {
    M::decode(message.clone()).ok().or_else(|| {
        let readable = mistyped::without(&M::full_name(), message)?;
        M::decode(Bytes::from(readable)).ok()
    })
}

/// The error of etcd's gRPC library for any invalid message.
fn invalid(what: &str) -> Status {
    Status::internal(format!("grpc: {what}: proto: cannot parse invalid wire-format data"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::etcdserverpb::{PutRequest, TxnRequest};

    #[test]
    fn invalid_messages_get_etcds_error() {
        let rejected = decode::<PutRequest>(&Bytes::from_static(b"\x0a\x05k"))
            .expect_err("an invalid message");
        let text = "grpc: error unmarshalling request: \
                    proto: cannot parse invalid wire-format data";
        assert_eq!((rejected.code(), rejected.message()), (tonic::Code::Internal, text));
        let rejected = decode_of_stream::<PutRequest>(&Bytes::from_static(b"\0"))
            .expect_err("an invalid message");
        let text = "grpc: failed to unmarshal the received message: \
                    proto: cannot parse invalid wire-format data";
        assert_eq!(rejected.message(), text);
    }

    #[test]
    fn a_field_of_another_type_is_skipped_at_any_depth() {
        // The value is a number.
        let put = decode::<PutRequest>(&Bytes::from_static(b"\x0a\x01k\x10\x07\x18\x05"));
        let expected = PutRequest { key: "k".into(), lease: 5, ..PutRequest::default() };
        assert_eq!(put.expect("a put"), expected);
        // The same inside a transaction.
        let txn = decode::<TxnRequest>(&Bytes::from_static(b"\x12\x07\x12\x05\x0a\x01k\x10\x07"));
        let good = decode::<TxnRequest>(&Bytes::from_static(b"\x12\x05\x12\x03\x0a\x01k"));
        assert_eq!(txn.expect("a transaction"), good.expect("a transaction"));
    }
}
