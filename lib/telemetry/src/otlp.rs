//! Rows as OpenTelemetry logs: the body of an OTLP/HTTP request in protobuf.
//!
//! The messages are the part of `opentelemetry/proto/logs/v1/logs.proto` (1.x, stable) that is needed. A row's kind is
//! the log's body, and its fields are attributes.

use prost::{Message, Oneof};
use serde_json::Value;

use crate::Row;

/// `SEVERITY_NUMBER_INFO`
const INFO: i32 = 9;

#[derive(Message)]
struct ExportLogsServiceRequest {
    #[prost(message, optional, tag = "1")]
    resource_logs: Option<ResourceLogs>,
}

#[derive(Message)]
struct ResourceLogs {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    scope_logs: Option<ScopeLogs>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeLogs {
    #[prost(message, repeated, tag = "2")]
    log_records: Vec<LogRecord>,
}

#[derive(Message)]
struct LogRecord {
    #[prost(fixed64, tag = "1")]
    time_unix_nano: u64,
    #[prost(int32, tag = "2")]
    severity_number: i32,
    #[prost(message, optional, tag = "5")]
    body: Option<AnyValue>,
    #[prost(message, repeated, tag = "6")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(oneof = "Scalar", tags = "1, 3, 4")]
    value: Option<Scalar>,
}

#[derive(Oneof)]
enum Scalar {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Int(i64),
    #[prost(double, tag = "4")]
    Double(f64),
}

/// `None` for an empty value.
fn any(value: Value) -> Option<AnyValue> {
    let scalar = match value {
        Value::String(text) if !text.is_empty() => Scalar::Text(text),
        // Only `boot` can be beyond `i64`.
        Value::Number(number) => match number.as_u64() {
            Some(count) => Scalar::Int(count as i64),
            None => Scalar::Double(number.as_f64()?),
        },
        // Not all stores can search in lists.
        Value::Array(names) => {
            let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
            return any(names.join(",").into());
        }
        _ => return None,
    };
    let value = Some(scalar);
    Some(AnyValue { value })
}

fn attribute((key, value): (String, Value)) -> Option<KeyValue> {
    let value = Some(any(value)?);
    Some(KeyValue { key, value })
}

fn log(row: &Row) -> Option<LogRecord> {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(row) else {
        return None;
    };
    fields.remove("at_ms");
    Some(LogRecord {
        time_unix_nano: row.at_ms.saturating_mul(1_000_000),
        severity_number: INFO,
        body: any(fields.get("kind")?.clone()),
        attributes: fields.into_iter().filter_map(attribute).collect(),
    })
}

/// An `ExportLogsServiceRequest` with the rows of `node`.
pub fn encode(node: &str, rows: &[Row]) -> Vec<u8> {
    let attributes = [("service.name", "longspan"), ("service.instance.id", node)];
    let attributes = attributes.map(|(key, value)| attribute((key.to_owned(), value.into())));
    let resource_logs = Some(ResourceLogs {
        resource: Some(Resource {
            attributes: attributes.into_iter().flatten().collect(),
        }),
        scope_logs: Some(ScopeLogs {
            log_records: rows.iter().filter_map(log).collect(),
        }),
    });
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}
