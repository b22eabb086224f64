//! The table of Kubernetes' types. The orchestrator's `kube/schema/types.py` describes its file.

use std::collections::HashMap;

use serde_json::{Map, Value};

use crate::{Error, Result};

const INVALID: Error = Error::Malformed("the table of types is invalid");
const JSON_SCHEMA: &str = "apiextensions/v1.JSONSchemaProps";

/// The index of a struct in its schema.
pub(crate) type StructId = usize;

/// The type of a field's value.
#[derive(Debug)]
pub(crate) enum Type {
    String,
    Bool,
    Integer,
    Float,
    Bytes,
    Quantity,
    IntOrString,
    Time,
    MicroTime,
    /// Any JSON, which protobuf carries as text.
    Raw,
    Struct(StructId),
    List(Box<Type>),
    Map(Box<Type>),
    /// A list in a message of its own, as the values of maps need.
    WrappedList(Box<Type>),
    SchemaOrBool(StructId),
    /// A JSON schema, or a list of the other type.
    SchemaOrList(StructId, Box<Type>),
}

#[derive(Debug)]
pub(crate) struct Field {
    /// Empty for an inlined struct, whose fields belong to the surrounding JSON object.
    pub(crate) name: Box<str>,
    pub(crate) number: u32,
    pub(crate) kind: Type,
    /// Whether Go leaves a zero value out of JSON.
    pub(crate) omits_zero: bool,
}

/// The kinds of the built-in APIs, and the fields of all their structs.
#[derive(Debug)]
pub struct Schema {
    kinds: HashMap<String, StructId>,
    structs: Vec<Vec<Field>>,
}

impl Schema {
    /// Reads `types.json`.
    pub fn parse(table: &[u8]) -> Result<Self> {
        let table: Value = serde_json::from_slice(table).or(Err(INVALID))?;
        let section = |name| table.get(name).and_then(Value::as_object).ok_or(INVALID);
        let (kinds, types) = (section("kinds")?, section("types")?);
        let ids: Ids = types.keys().map(String::as_str).zip(0..).collect();
        let kinds = kinds
            .iter()
            .map(|(kind, name)| Some((kind.clone(), *ids.get(name.as_str()?)?)))
            .collect::<Option<_>>();
        let structs = types
            .values()
            .map(|fields| parse_fields(fields.as_object()?, &ids))
            .collect::<Option<_>>();
        Ok(Self { kinds: kinds.ok_or(INVALID)?, structs: structs.ok_or(INVALID)? })
    }

    pub(crate) fn struct_of_kind(&self, api_version: &str, kind: &str) -> Result<StructId> {
        // Clients send the options of a deletion with the version of the deleted kind.
        let version = if kind == "DeleteOptions" { "v1" } else { api_version };
        let name = [version, " ", kind].concat();
        self.kinds.get(&name).copied().ok_or(Error::UnknownKind(name))
    }

    /// Returns the fields of a struct's message, ordered by number.
    pub(crate) fn fields(&self, id: StructId) -> &[Field] {
        self.structs.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the field with a JSON name, or the inlined struct that has it.
    pub(crate) fn field_named(&self, id: StructId, name: &[u8]) -> Option<&Field> {
        let first = name.first()?;
        // Most names of one length differ in their first letter, which saves a call of `memcmp`.
        let has_name =
            |own: &[u8]| own.len() == name.len() && own.first() == Some(first) && own == name;
        let has_inlined = |field: &&Field| match field.kind {
            Type::Struct(inlined) if field.name.is_empty() => {
                self.field_named(inlined, name).is_some()
            }
            _ => false,
        };
        let fields = self.fields(id);
        (fields.iter().find(|field| has_name(field.name.as_bytes())))
            .or_else(|| fields.iter().find(has_inlined))
    }
}

type Ids<'a> = HashMap<&'a str, StructId>;

fn parse_fields(lines: &Map<String, Value>, ids: &Ids) -> Option<Vec<Field>> {
    let mut fields = Vec::with_capacity(lines.len());
    for (name, line) in lines {
        let field = Field {
            name: if name.starts_with('<') { "" } else { name }.into(),
            number: line.get(0)?.as_u64()?.try_into().ok()?,
            kind: parse_type(line.get(1)?.as_str()?, ids)?,
            omits_zero: line.get(2)?.as_str()? == "o",
        };
        if field.number != 0 {
            fields.push(field);
        }
    }
    fields.sort_by_key(|field| field.number);
    Some(fields)
}

fn parse_type(name: &str, ids: &Ids) -> Option<Type> {
    let inner = |prefix| parse_type(name.strip_prefix(prefix)?, ids).map(Box::new);
    let json_schema = || ids.get(JSON_SCHEMA).copied();
    Some(match name {
        "string" => Type::String,
        "bool" => Type::Bool,
        "int32" | "int64" => Type::Integer,
        "float64" => Type::Float,
        "bytes" => Type::Bytes,
        "quantity" => Type::Quantity,
        "int-or-string" => Type::IntOrString,
        "time" => Type::Time,
        "micro-time" => Type::MicroTime,
        "raw" => Type::Raw,
        "schema-or-bool" => Type::SchemaOrBool(json_schema()?),
        "schema-or-array" => {
            Type::SchemaOrList(json_schema()?, Box::new(Type::Struct(json_schema()?)))
        }
        "schema-or-strings" => Type::SchemaOrList(json_schema()?, Box::new(Type::String)),
        _ => (inner("[]").map(Type::List))
            .or_else(|| inner("map ").map(Type::Map))
            .or_else(|| inner("message []").map(Type::WrappedList))
            .or_else(|| ids.get(name).copied().map(Type::Struct))?,
    })
}
