//! Converts the protobuf of requests to JSON, as a Go client would have written it.
//!
//! Unknown fields are from a newer release, and are dropped.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use time::OffsetDateTime;

use crate::json::{NOT_JSON, Reader};
use crate::schema::{Field, Schema, StructId, Type};
use crate::wire::{Fields, Value, WRONG_TYPE, read_varint};
use crate::{Error, MAGIC, Result, one_level_deeper};

const EMPTY: Value = Value::Bytes(b"");

impl Schema {
    /// Converts an object. The caller must parse the result: embedded JSON is only delimited here.
    pub fn object_to_json(&self, protobuf: &[u8]) -> Result<Vec<u8>> {
        let envelope = protobuf
            .strip_prefix(MAGIC)
            .ok_or(Error::Malformed("the body does not start with the bytes of protobuf"))?;
        let [type_meta, object] = Value::Bytes(envelope).first_fields()?.map(or_empty);
        let [api_version, kind] = type_meta.first_fields()?.map(or_empty);
        let (api_version, kind) = (api_version.text()?, kind.text()?);
        let id = self.struct_of_kind(api_version, kind)?;
        let mut writer = JsonWriter { schema: self, out: Vec::with_capacity(2 * protobuf.len()) };
        writer.out.push(b'{');
        for (name, value) in [("kind", kind), ("apiVersion", api_version)] {
            writer.name(name);
            writer.string(value);
        }
        writer.members(id, &[object], 1)?;
        writer.out.push(b'}');
        Ok(writer.out)
    }
}

struct JsonWriter<'a> {
    schema: &'a Schema,
    out: Vec<u8>,
}

impl JsonWriter<'_> {
    /// Writes the fields of a struct.
    fn members(&mut self, id: StructId, occurrences: &[Value], depth: usize) -> Result<()> {
        let mut known = self.schema.fields(id).iter().peekable();
        for (number, values) in Fields::read(occurrences)?.by_number() {
            while let Some(field) = known.next_if(|field| u64::from(field.number) <= number) {
                if u64::from(field.number) == number {
                    self.member(field, values, depth)?;
                }
            }
        }
        Ok(())
    }

    fn member(&mut self, field: &Field, values: &[Value], depth: usize) -> Result<()> {
        match (&field.kind, values) {
            (Type::Struct(inlined), _) if field.name.is_empty() => {
                self.members(*inlined, values, depth)
            }
            (Type::String | Type::Bytes, [.., Value::Bytes([])])
            | (Type::Integer | Type::Bool, [.., Value::Varint(0)])
                if field.omits_zero =>
            {
                Ok(())
            }
            _ => {
                // The names of fields need no escapes.
                self.separate();
                self.literal("\"");
                self.literal(&field.name);
                self.literal("\":");
                self.value(&field.kind, values, depth)
            }
        }
    }

    /// Writes the value of a field from all its occurrences.
    fn value(&mut self, kind: &Type, values: &[Value], depth: usize) -> Result<()> {
        let last = or_empty(values.last().copied());
        match kind {
            Type::Struct(id) => {
                self.out.push(b'{');
                self.members(*id, values, one_level_deeper(depth)?)?;
                self.out.push(b'}');
            }
            Type::List(item) => self.list(item, values, depth)?,
            Type::WrappedList(item) => {
                self.list(item, Fields::read(&[last])?.repeated(1), depth)?;
            }
            Type::Map(value) => self.map(value, values, depth)?,
            Type::SchemaOrBool(id) => match last.first_fields()? {
                [_, Some(schema)] => self.value(&Type::Struct(*id), &[schema], depth)?,
                [allows, None] => self.scalar(&Type::Bool, allows.unwrap_or(Value::Varint(0)))?,
            },
            Type::SchemaOrList(id, item) => match last.first_fields()? {
                [Some(schema)] => self.value(&Type::Struct(*id), &[schema], depth)?,
                [None] => self.list(item, Fields::read(&[last])?.repeated(2), depth)?,
            },
            _ => self.scalar(kind, last)?,
        }
        Ok(())
    }

    fn list(&mut self, item: &Type, values: &[Value], depth: usize) -> Result<()> {
        self.out.push(b'[');
        for value in values {
            if let (Type::Integer | Type::Bool, Value::Bytes(mut packed)) = (item, *value) {
                while !packed.is_empty() {
                    self.separate();
                    self.scalar(item, Value::Varint(read_varint(&mut packed)?))?;
                }
            } else {
                self.separate();
                self.value(item, &[*value], depth)?;
            }
        }
        self.out.push(b']');
        Ok(())
    }

    fn map(&mut self, kind: &Type, entries: &[Value], depth: usize) -> Result<()> {
        self.out.push(b'{');
        for entry in entries {
            let [key, value] = entry.first_fields()?;
            self.name(or_empty(key).text()?);
            match value {
                Some(value) => self.value(kind, &[value], depth)?,
                None => self.literal("null"),
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    fn scalar(&mut self, kind: &Type, value: Value) -> Result<()> {
        match kind {
            Type::String => self.string(value.text()?),
            Type::Bool => self.literal(if value.integer()? == 0 { "false" } else { "true" }),
            Type::Integer => self.integer(value.integer()?, 0),
            Type::Float => match value.float()? {
                float if float.is_finite() => self.literal(&float.to_string()),
                _ => return Err(Error::Malformed("a number is not finite")),
            },
            Type::Bytes => self.string(&BASE64_STANDARD.encode(value.bytes()?)),
            Type::Quantity => {
                let [text] = value.first_fields()?;
                self.string(text.map_or(Ok("0"), Value::text)?);
            }
            Type::IntOrString => match value.first_fields()? {
                [Some(Value::Varint(1..)), _, text] => self.string(or_empty(text).text()?),
                [_, integer, _] => self.integer(integer.map_or(Ok(0), Value::integer)?, 0),
            },
            Type::Time | Type::MicroTime => self.time(value, matches!(kind, Type::MicroTime))?,
            Type::Raw => {
                let [json] = value.first_fields()?;
                self.embedded_json(or_empty(json).bytes()?)?;
            }
            _ => return Err(WRONG_TYPE),
        }
        Ok(())
    }

    fn time(&mut self, value: Value, has_microseconds: bool) -> Result<()> {
        if value.bytes()?.is_empty() {
            self.literal("null");
            return Ok(());
        }
        let [seconds, nanoseconds] =
            (value.first_fields()?).map(|part| part.map_or(Ok(0), Value::integer).map(i128::from));
        let time =
            OffsetDateTime::from_unix_timestamp_nanos(seconds? * 1_000_000_000 + nanoseconds?)
                .or(Err(Error::Malformed("a time is out of range")))?;
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        let (hour, minute, second, microsecond) = time.to_hms_micro();
        self.literal("\"");
        self.integer(year, 4);
        for (separator, part) in b"--T::".iter().zip([month, day, hour, minute, second]) {
            self.out.extend_from_slice(&[*separator, b'0' + part / 10, b'0' + part % 10]);
        }
        if has_microseconds {
            self.literal(".");
            self.integer(microsecond, 6);
        }
        self.literal("Z\"");
        Ok(())
    }

    /// Copies one value. More than that could add fields to the surrounding object.
    fn embedded_json(&mut self, text: &[u8]) -> Result<()> {
        let mut json = Reader::new(if text.is_empty() { b"null" } else { text });
        self.out.extend_from_slice(json.raw()?);
        json.peek().map_or(Ok(()), |_| Err(NOT_JSON))
    }

    fn name(&mut self, name: &str) {
        self.separate();
        self.string(name);
        self.out.push(b':');
    }

    fn separate(&mut self) {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
    }

    fn string(&mut self, text: &str) {
        serde_json::to_writer(&mut self.out, text).ok(); // Writing to a `Vec` cannot fail.
    }

    /// Writes an integer, padded with zeros.
    fn integer(&mut self, number: impl itoa::Integer, width: usize) {
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(number);
        self.out.resize(self.out.len() + width.saturating_sub(digits.len()), b'0');
        self.literal(digits);
    }

    fn literal(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }
}

fn or_empty(value: Option<Value>) -> Value {
    value.unwrap_or(EMPTY)
}
