//! AMF0 (Adobe's "Action Message Format -- AMF 0"), the encoding of RTMP commands and metadata.

mod read;

use bytes::{BufMut, BytesMut};

pub use self::read::{decode, decode_partly};

/// The deepest nesting of values. Real commands have two levels.
pub const MAX_DEPTH: usize = 16;

/// The most values in a message, including members of objects and arrays. A long `onMetaData` with key frame
/// tables has some hundreds.
pub const MAX_VALUES: usize = 16_384;

/// A value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A number.
    Number(f64),
    /// A boolean.
    Boolean(bool),
    /// Text. Encoded as a long string if it has more than 65,535 bytes.
    String(String),
    /// Named members, in order.
    Object(Vec<(String, Value)>),
    /// `null`.
    Null,
    /// `undefined`.
    Undefined,
    /// Named members, as in `onMetaData`.
    EcmaArray(Vec<(String, Value)>),
    /// Members without names.
    StrictArray(Vec<Value>),
    /// Milliseconds since the Unix epoch.
    Date(f64),
}

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes end within a value.
    #[error("AMF0 ends inside {0}")]
    Truncated(&'static str),
    /// An unsupported type.
    #[error("AMF0 type {0:#04x} ({name}) is not supported", name = marker_name(*.0))]
    Marker(u8),
    /// Nested deeper than [`MAX_DEPTH`].
    #[error("AMF0 is nested deeper than {MAX_DEPTH}")]
    Depth,
    /// More than [`MAX_VALUES`] values.
    #[error("AMF0 message holds more than {MAX_VALUES} values")]
    Values,
}

const NUMBER: u8 = 0x00;
const BOOLEAN: u8 = 0x01;
const STRING: u8 = 0x02;
const OBJECT: u8 = 0x03;
const NULL: u8 = 0x05;
const UNDEFINED: u8 = 0x06;
const ECMA_ARRAY: u8 = 0x08;
const OBJECT_END: u8 = 0x09;
const STRICT_ARRAY: u8 = 0x0a;
const DATE: u8 = 0x0b;
const LONG_STRING: u8 = 0x0c;
const UNSUPPORTED: u8 = 0x0d;
const XML_DOCUMENT: u8 = 0x0f;
const TYPED_OBJECT: u8 = 0x10;

fn marker_name(marker: u8) -> &'static str {
    match marker {
        0x04 => "movie clip",
        0x07 => "reference",
        OBJECT_END => "object end without an object",
        0x0e => "record set",
        0x11 => "AMF3",
        _ => "unknown",
    }
}

/// Encodes a sequence of values.
pub fn encode(values: &[Value]) -> BytesMut {
    let mut out = BytesMut::with_capacity(128);
    for value in values {
        value.encode(&mut out);
    }
    out
}

impl Value {
    /// A string.
    pub fn string(text: impl Into<String>) -> Value {
        Value::String(text.into())
    }

    /// An object.
    pub fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
        Value::Object(members.map(|(k, v)| (k.to_owned(), v)).into())
    }

    /// The text, if it is a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// The number, if it is one.
    pub fn as_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            _ => None,
        }
    }

    /// A member of an object or an ECMA array.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Value::Object(members) | Value::EcmaArray(members) => {
                members.iter().find(|(k, _)| k == name).map(|(_, v)| v)
            }
            _ => None,
        }
    }

    /// Appends the encoded value.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Value::Number(number) => {
                out.put_u8(NUMBER);
                out.put_f64(*number);
            }
            Value::Boolean(boolean) => {
                out.put_u8(BOOLEAN);
                out.put_u8(u8::from(*boolean));
            }
            Value::String(text) if text.len() > usize::from(u16::MAX) => {
                out.put_u8(LONG_STRING);
                out.put_u32(text.len() as u32);
                out.put_slice(text.as_bytes());
            }
            Value::String(text) => {
                out.put_u8(STRING);
                put_short_string(out, text);
            }
            Value::Object(members) => {
                out.put_u8(OBJECT);
                put_members(out, members);
            }
            Value::Null => out.put_u8(NULL),
            Value::Undefined => out.put_u8(UNDEFINED),
            Value::EcmaArray(members) => {
                out.put_u8(ECMA_ARRAY);
                out.put_u32(members.len() as u32);
                put_members(out, members);
            }
            Value::StrictArray(values) => {
                out.put_u8(STRICT_ARRAY);
                out.put_u32(values.len() as u32);
                for value in values {
                    value.encode(out);
                }
            }
            Value::Date(ms) => {
                out.put_u8(DATE);
                out.put_f64(*ms);
                out.put_i16(0);
            }
        }
    }

    /// Converts to JSON. `null` for undefined and for numbers that are not finite.
    pub fn to_json(&self) -> serde_json::Value {
        use serde_json::Value as Json;
        match self {
            Value::Number(number) => {
                as_integer(*number).map_or_else(|| Json::from(*number), Json::from)
            }
            Value::Boolean(boolean) => Json::from(*boolean),
            Value::String(text) => Json::from(text.as_str()),
            Value::Object(members) | Value::EcmaArray(members) => members
                .iter()
                .map(|(k, v)| (k.clone(), v.to_json()))
                .collect::<serde_json::Map<_, _>>()
                .into(),
            Value::Null | Value::Undefined => Json::Null,
            Value::StrictArray(values) => values.iter().map(Value::to_json).collect(),
            Value::Date(ms) => Json::from(*ms),
        }
    }

    /// Converts from JSON.
    pub fn from_json(json: &serde_json::Value) -> Value {
        use serde_json::Value as Json;
        match json {
            Json::Null => Value::Null,
            Json::Bool(boolean) => Value::Boolean(*boolean),
            Json::Number(number) => Value::Number(number.as_f64().unwrap_or_default()),
            Json::String(text) => Value::String(text.clone()),
            Json::Array(values) => {
                Value::StrictArray(values.iter().map(Value::from_json).collect())
            }
            Json::Object(members) => Value::Object(members_from_json(members)),
        }
    }
}

/// Converts the members of a JSON object.
pub fn members_from_json(
    members: &serde_json::Map<String, serde_json::Value>,
) -> Vec<(String, Value)> {
    members
        .iter()
        .map(|(k, v)| (k.clone(), Value::from_json(v)))
        .collect()
}

/// The number as an integer if it is one, so that JSON has `25`, not `25.0`.
fn as_integer(number: f64) -> Option<i64> {
    let exact = number.fract() == 0.0 && number.abs() < (1u64 << 53) as f64;
    exact.then_some(number as i64)
}

fn put_members(out: &mut BytesMut, members: &[(String, Value)]) {
    for (name, value) in members {
        put_short_string(out, name);
        value.encode(out);
    }
    out.put_slice(&[0, 0, OBJECT_END]);
}

/// Appends text with a 16-bit length. Truncates longer text, which can only be a name: longer values are long
/// strings.
fn put_short_string(out: &mut BytesMut, text: &str) {
    let mut len = text.len().min(usize::from(u16::MAX));
    while !text.is_char_boundary(len) {
        len -= 1;
    }
    out.put_u16(len as u16);
    out.put_slice(&text.as_bytes()[..len]);
}

#[cfg(test)]
mod tests;
