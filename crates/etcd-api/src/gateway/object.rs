//! Writes an encoded message as JSON, field by field, by its descriptor.
//!
//! Fields have the names of the protocol, 64-bit numbers are text and bytes are in base64. Those
//! with their default value are not in an encoded message.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::bytes::Buf as _;
use prost::encoding::decode_varint;
use prost_reflect::{Kind, MessageDescriptor};

/// Wire types.
const VARINT: u64 = 0;
const LENGTH_DELIMITED: u64 = 2;

/// The state of an object that is being written.
#[derive(Default)]
pub(super) struct Object {
    has_fields: bool,
    /// Number of the field whose list is open.
    list: Option<u32>,
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl Object {
    /// Writes the complete fields at the start of `message`, and returns their length.
    pub(super) fn write(
        &mut self,
        of: &MessageDescriptor,
        message: &[u8],
        json: &mut Vec<u8>,
    ) -> usize {
        let mut rest = message;
        while let Some((number, value, after)) = next(rest) {
            rest = after;
            self.field(of, number, &value, json);
        }
        message.len() - rest.len()
    }

    /// Writes the end of the object.
    pub(super) fn end(self, json: &mut Vec<u8>) {
        if self.list.is_some() {
            json.push(b']');
        }
        json.extend(if self.has_fields { &b"}"[..] } else { b"{}" });
    }

    fn field(
        &mut self,
        of: &MessageDescriptor,
        number: u32,
        value: &Value<'_>,
        json: &mut Vec<u8>,
    ) {
        let Some(field) = of.get_field(number) else { return };
        if self.list == Some(number) {
            json.push(b',');
        } else {
            if self.list.take().is_some() {
                json.push(b']');
            }
            json.push(if self.has_fields { b',' } else { b'{' });
            self.has_fields = true;
            // The names in a protocol need no escapes.
            json.extend([b"\"", field.name().as_bytes(), b"\":"].concat());
            if field.is_list() {
                json.push(b'[');
                self.list = Some(number);
            }
        }
        write(&field.kind(), value, json);
    }
}

/// The first field, and the data after it; `None`: it is incomplete.
fn next(mut message: &[u8]) -> Option<(u32, Value<'_>, &[u8])> {
    let key = decode_varint(&mut message).ok()?;
    let number = decode_varint(&mut message).ok()?;
    let value = match key & 7 {
        VARINT => Value::Number(number),
        LENGTH_DELIMITED => {
            let length = usize::try_from(number).ok()?;
            let bytes = message.get(..length)?;
            message.advance(length);
            Value::Bytes(bytes)
        }
        _ => return None,
    };
    Some((u32::try_from(key >> 3).ok()?, value, message))
}

fn write(kind: &Kind, value: &Value<'_>, json: &mut Vec<u8>) {
    let text = match (kind, value) {
        (Kind::Message(of), Value::Bytes(message)) => {
            let mut object = Object::default();
            object.write(of, message, json);
            return object.end(json);
        }
        (Kind::Bytes, Value::Bytes(bytes)) => return write_base64(bytes, json),
        (Kind::String, Value::Bytes(text)) => {
            // A string is always valid JSON.
            serde_json::to_string(&String::from_utf8_lossy(text)).unwrap_or_default()
        }
        (Kind::Int64, Value::Number(number)) => format!("\"{}\"", number.cast_signed()),
        (Kind::Uint64, Value::Number(number)) => format!("\"{number}\""),
        (Kind::Bool, Value::Number(number)) => (*number != 0).to_string(),
        (Kind::Enum(of), Value::Number(number)) => {
            let number = number.cast_signed();
            let known = i32::try_from(number).ok().and_then(|number| of.get_value(number));
            known.map_or_else(|| number.to_string(), |value| format!("\"{}\"", value.name()))
        }
        (_, Value::Number(number)) => number.cast_signed().to_string(),
        (_, Value::Bytes(_)) => "null".to_owned(),
    };
    json.extend(text.as_bytes());
}

fn write_base64(bytes: &[u8], json: &mut Vec<u8>) {
    json.push(b'"');
    let start = json.len();
    json.resize(start + bytes.len().div_ceil(3) * 4, 0);
    if let Some(target) = json.get_mut(start..) {
        // The slice has the length of the encoded text.
        let _ = BASE64_STANDARD.encode_slice(bytes, target);
    }
    json.push(b'"');
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::gateway::routes;
    use crate::wire::etcdserverpb as pb;

    fn written(path: &str, response: &impl Message) -> String {
        let of = routes::find(path).expect("a route").output();
        let (message, mut json) = (response.encode_to_vec(), Vec::new());
        let mut object = Object::default();
        // In two parts, wherever it is split.
        for middle in 0..=message.len() {
            json.clear();
            object = Object::default();
            let start = object.write(&of, &message[..middle], &mut json);
            assert_eq!(object.write(&of, &message[start..], &mut json), message.len() - start);
        }
        object.end(&mut json);
        String::from_utf8(json).expect("text")
    }

    #[test]
    fn responses_omit_defaults_and_have_numbers_as_text() {
        let response = pb::LeaseTimeToLiveResponse {
            header: Some(pb::ResponseHeader { cluster_id: u64::MAX, ..Default::default() }),
            id: -7,
            keys: vec![vec![0xff, b'?', b'>', 0xff].into(), "a".into()],
            ..Default::default()
        };
        let expected = concat!(
            r#"{"header":{"cluster_id":"18446744073709551615"},"ID":"-7","#,
            r#""keys":["/z8+/w==","YQ=="]}"#
        );
        assert_eq!(written("/v3/lease/timetolive", &response), expected);
        assert_eq!(written("/v3/lease/timetolive", &pb::LeaseTimeToLiveResponse::default()), "{}");
        let member = |name: &str| pb::Member { name: name.to_owned(), ..Default::default() };
        let members = vec![pb::Member { is_learner: true, ..member("a\"b") }, member("")];
        let response = pb::MemberListResponse { header: None, members };
        let expected = r#"{"members":[{"name":"a\"b","isLearner":true},{}]}"#;
        assert_eq!(written("/v3/cluster/member/list", &response), expected);
        let alarm = |alarm| pb::AlarmMember { member_id: 0, alarm };
        let response = pb::AlarmResponse { header: None, alarms: vec![alarm(1), alarm(9)] };
        let expected = r#"{"alarms":[{"alarm":"NOSPACE"},{"alarm":9}]}"#;
        assert_eq!(written("/v3/maintenance/alarm", &response), expected);
    }

    /// Lists of numbers would be packed, and maps and other numbers are not supported.
    #[test]
    fn all_responses_consist_of_supported_fields() {
        fn check(of: &MessageDescriptor) {
            for field in of.fields() {
                let text = matches!(field.kind(), Kind::String | Kind::Bytes);
                let number = [Kind::Int32, Kind::Int64, Kind::Uint32, Kind::Uint64, Kind::Bool]
                    .contains(&field.kind())
                    || matches!(field.kind(), Kind::Enum(_));
                match field.kind() {
                    Kind::Message(of) => check(&of),
                    _ => assert!(text || number && !field.is_list(), "{}", field.full_name()),
                }
                assert!(!field.is_map(), "{}", field.full_name());
            }
        }
        routes::all().for_each(|method| {
            // A transaction contains responses of transactions.
            if method.name() != "Txn" {
                check(&method.output());
            }
        });
    }
}
