//! Converts the JSON of responses to protobuf.
//!
//! Unknown fields and values of the wrong type are left out, because a watch that has started
//! cannot change to JSON for one object. Only the free-form status of a pod record has them.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::json::{NOT_JSON, Reader};
use crate::schema::{Schema, StructId, Type};
use crate::wire::Writer;
use crate::{Error, MAGIC, Result, one_level_deeper};

/// Returns the frame of a watch for a converted object: a length of four bytes, and a `WatchEvent`.
pub fn watch_frame(event_type: &str, object: &[u8]) -> Result<Vec<u8>> {
    let mut event = Writer(Vec::with_capacity(object.len() + 32));
    event.bytes(1, event_type);
    event.wrapped_bytes(2, object)?;
    let length =
        u32::try_from(event.0.len()).or(Err(Error::Malformed("an event has more than 4 GiB")))?;
    event.0.splice(..0, length.to_be_bytes());
    Ok(event.0)
}

impl Schema {
    /// Converts an object or a list, which must have `apiVersion` and `kind`.
    pub fn object_to_protobuf(&self, json: &[u8]) -> Result<Vec<u8>> {
        let mut out = Writer(Vec::with_capacity(json.len()));
        self.write_envelope(&mut Reader::new(json), &mut out)?;
        Ok(out.0)
    }

    fn write_envelope(&self, json: &mut Reader, out: &mut Writer) -> Result<()> {
        let (api_version, kind) = read_type_meta(*json)?;
        let id = self.struct_of_kind(&api_version, &kind)?;
        out.0.extend_from_slice(MAGIC);
        out.message(1, |type_meta| {
            type_meta.bytes(1, &*api_version);
            type_meta.bytes(2, &*kind);
            Ok(())
        })?;
        self.write_struct(2, id, json, out, 0)
    }

    fn write_struct(
        &self,
        number: u32,
        id: StructId,
        json: &mut Reader,
        out: &mut Writer,
        depth: usize,
    ) -> Result<()> {
        let depth = one_level_deeper(depth)?;
        out.message(number, |message| {
            json.object(|name, json| self.write_member(id, name, json, message, depth))
        })
    }

    fn write_member(
        &self,
        id: StructId,
        name: &[u8],
        json: &mut Reader,
        out: &mut Writer,
        depth: usize,
    ) -> Result<()> {
        let Some(field) = self.field_named(id, name) else {
            return json.raw().map(drop);
        };
        match field.kind {
            // Protobuf merges repeated occurrences of a message, so each member can have its own.
            Type::Struct(inlined) if field.name.is_empty() => {
                out.message(field.number, |out| self.write_member(inlined, name, json, out, depth))
            }
            // Most fields are strings, and these calls would be a twentieth of the time.
            Type::String if json.peek() == Some(b'"') => {
                json.string_bytes().map(|text| out.bytes(field.number, text))
            }
            _ => self.write_value(field.number, &field.kind, json, out, depth),
        }
    }

    fn write_value(
        &self,
        number: u32,
        kind: &Type,
        json: &mut Reader,
        out: &mut Writer,
        depth: usize,
    ) -> Result<()> {
        let write_items = |number, item: &Type, json: &mut Reader, out: &mut Writer| {
            json.array(|json| self.write_value(number, item, json, out, depth))
        };
        match (kind, json.peek().ok_or(NOT_JSON)?) {
            (Type::Struct(id), b'{') => self.write_struct(number, *id, json, out, depth),
            (Type::List(item), b'[') => write_items(number, item, json, out),
            (Type::WrappedList(item), b'[') => {
                out.message(number, |out| write_items(1, item, json, out))
            }
            (Type::Map(value), b'{') => json.object(|key, json| {
                out.message(number, |entry| {
                    entry.bytes(1, key);
                    self.write_value(2, value, json, entry, depth)
                })
            }),
            (Type::SchemaOrBool(schema), b'{') => out.message(number, |out| {
                out.integer(1, 1);
                self.write_struct(2, *schema, json, out, depth)
            }),
            (Type::SchemaOrBool(_), b't' | b'f') => {
                out.message(number, |out| write_scalar(1, &Type::Bool, json, out))
            }
            (Type::SchemaOrList(schema, _), b'{') => {
                out.message(number, |out| self.write_struct(1, *schema, json, out, depth))
            }
            (Type::SchemaOrList(_, item), b'[') => {
                out.message(number, |out| write_items(2, item, json, out))
            }
            _ => write_scalar(number, kind, json, out),
        }
    }
}

fn write_scalar(number: u32, kind: &Type, json: &mut Reader, out: &mut Writer) -> Result<()> {
    match (kind, json.peek().ok_or(NOT_JSON)?) {
        (Type::String, b'"') => out.bytes(number, json.string_bytes()?),
        (Type::Bool, b't' | b'f') => out.integer(number, (json.raw()? == b"true").into()),
        (Type::Integer, _) => {
            if let Some(integer) = json.parse()? {
                out.integer(number, integer);
            }
        }
        (Type::Float, _) => {
            if let Some(float) = json.parse()? {
                out.float(number, float);
            }
        }
        (Type::Bytes, b'"') => {
            if let Ok(bytes) = decode_base64(&json.string()?) {
                out.bytes(number, bytes);
            }
        }
        (Type::Quantity, b'"') => out.wrapped_bytes(number, json.string_bytes()?)?,
        (Type::IntOrString, b'"') => out.message(number, |out| {
            out.integer(1, 1);
            write_scalar(3, &Type::String, json, out)
        })?,
        (Type::IntOrString, b'-' | b'0'..=b'9') => {
            out.message(number, |out| write_scalar(2, &Type::Integer, json, out))?;
        }
        (Type::Time | Type::MicroTime, b'"') => {
            if let Ok(time) = OffsetDateTime::parse(&json.string()?, &Rfc3339) {
                out.message(number, |out| {
                    out.integer(1, time.unix_timestamp());
                    out.integer(2, time.nanosecond().into());
                    Ok(())
                })?;
            }
        }
        // An empty message keeps the place of `null` in a list, such as the `enum` of a schema.
        (Type::Raw, b'n') => out.message(number, |_| json.raw().map(drop))?,
        (Type::Raw, _) => out.wrapped_bytes(number, json.raw()?)?,
        _ => drop(json.raw()?),
    }
    Ok(())
}

/// Decodes like Go, which ignores line breaks and unused bits.
fn decode_base64(text: &str) -> std::result::Result<Vec<u8>, base64::DecodeError> {
    use base64::engine::general_purpose::{GeneralPurpose, PAD};
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    (BASE64_STANDARD.decode(text)).or_else(|_| LENIENT.decode(text.replace(['\r', '\n'], "")))
}

/// Returns the `apiVersion` and `kind` of an object. They usually come first.
fn read_type_meta(mut json: Reader<'_>) -> Result<(Cow<'_, str>, Cow<'_, str>)> {
    let (mut api_version, mut kind) = (None, None);
    let outcome = json.object(|name, json| {
        match name {
            b"apiVersion" => api_version = Some(json.string()?),
            b"kind" => kind = Some(json.string()?),
            _ => drop(json.raw()?),
        }
        match (&api_version, &kind) {
            (Some(_), Some(_)) => Err(NOT_JSON), // Ends the reading.
            _ => Ok(()),
        }
    });
    match api_version.zip(kind) {
        Some(type_meta) => Ok(type_meta),
        None => outcome.and(Err(Error::UnknownKind(String::new()))),
    }
}
