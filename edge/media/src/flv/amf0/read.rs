//! Decodes values.

use super::{
    BOOLEAN, DATE, ECMA_ARRAY, Error, LONG_STRING, MAX_DEPTH, MAX_VALUES, NULL, NUMBER, OBJECT,
    OBJECT_END, STRICT_ARRAY, STRING, TYPED_OBJECT, UNDEFINED, UNSUPPORTED, Value, XML_DOCUMENT,
};

/// Decodes all values of a message.
pub fn decode(bytes: &[u8]) -> Result<Vec<Value>, Error> {
    let (values, error) = decode_partly(bytes);
    error.map_or(Ok(values), Err)
}

/// Decodes the values up to the first invalid one, and returns its error. If that is an object or an ECMA
/// array, the values end with the members before the invalid one.
pub fn decode_partly(bytes: &[u8]) -> (Vec<Value>, Option<Error>) {
    let mut reader = Reader {
        left: bytes,
        values: 0,
        partial_object: None,
    };
    let mut values = Vec::new();
    while !reader.left.is_empty() {
        match reader.value(0) {
            Ok(value) => values.push(value),
            Err(error) => {
                values.extend(reader.partial_object.map(Value::Object));
                return (values, Some(error));
            }
        }
    }
    (values, None)
}

struct Reader<'a> {
    left: &'a [u8],
    values: usize,
    /// The members of an outermost object before an invalid one.
    partial_object: Option<Vec<(String, Value)>>,
}

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize, what: &'static str) -> Result<&'a [u8], Error> {
        let (taken, left) = self
            .left
            .split_at_checked(len)
            .ok_or(Error::Truncated(what))?;
        self.left = left;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N, what)?);
        Ok(array)
    }

    fn number(&mut self, what: &'static str) -> Result<f64, Error> {
        Ok(f64::from_be_bytes(self.array(what)?))
    }

    /// AMF0 requires UTF-8, but some encoders write metadata in their system's encoding. Invalid bytes are
    /// replaced.
    fn text(&mut self, len: usize) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(self.take(len, "a string")?).into_owned())
    }

    fn short_string(&mut self) -> Result<String, Error> {
        let len = u16::from_be_bytes(self.array("a string's length")?);
        self.text(usize::from(len))
    }

    fn long_string(&mut self) -> Result<String, Error> {
        let len = u32::from_be_bytes(self.array("a string's length")?);
        self.text(len as usize)
    }

    fn members(&mut self, depth: usize) -> Result<Vec<(String, Value)>, Error> {
        let mut members = Vec::new();
        loop {
            if let [0, 0, OBJECT_END, left @ ..] = self.left {
                self.left = left;
                return Ok(members);
            }
            match self.member(depth) {
                Ok(member) => members.push(member),
                Err(error) => {
                    self.partial_object = (depth == 0).then_some(members);
                    return Err(error);
                }
            }
        }
    }

    fn member(&mut self, depth: usize) -> Result<(String, Value), Error> {
        Ok((self.short_string()?, self.value(depth + 1)?))
    }

    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        if depth > MAX_DEPTH {
            return Err(Error::Depth);
        }
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(Error::Values);
        }
        let [marker] = self.array("a type")?;
        Ok(match marker {
            NUMBER => Value::Number(self.number("a number")?),
            BOOLEAN => Value::Boolean(self.array::<1>("a boolean")? != [0]),
            STRING => Value::String(self.short_string()?),
            OBJECT => Value::Object(self.members(depth)?),
            NULL => Value::Null,
            UNDEFINED | UNSUPPORTED => Value::Undefined,
            ECMA_ARRAY => {
                // The length is often wrong. The end marker decides.
                self.array::<4>("an array's length")?;
                Value::EcmaArray(self.members(depth)?)
            }
            STRICT_ARRAY => {
                let len = u32::from_be_bytes(self.array("an array's length")?);
                let mut values = Vec::new();
                for _ in 0..len {
                    values.push(self.value(depth + 1)?);
                }
                Value::StrictArray(values)
            }
            DATE => {
                let ms = self.number("a date")?;
                self.array::<2>("a date's zone")?;
                Value::Date(ms)
            }
            LONG_STRING | XML_DOCUMENT => Value::String(self.long_string()?),
            TYPED_OBJECT => {
                self.short_string()?;
                Value::Object(self.members(depth)?)
            }
            other => return Err(Error::Marker(other)),
        })
    }
}
