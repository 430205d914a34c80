//! `longspan message …`

use clap::Subcommand;
use longspan_api::{MessageRequest, MessageSent, RoomMessages, StateRequest};
use longspan_command::{Context, Outcome, output, table};
use serde_json::{Value, json};

use super::{changes, pages, printable::escaped, room_name::Name};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Send a message to a room, or to one member
    Send {
        #[command(flatten)]
        room: Name,
        /// The topic, such as chat
        topic: String,
        /// The body in JSON, such as '{"text": "Hello"}'
        #[arg(value_parser = body)]
        body: Value,
        /// Send it only to this identity's open connections, and do not retain it
        #[arg(long, value_name = "IDENTITY")]
        to: Option<String>,
    },
    /// Set or delete a key of a room's state
    Set {
        #[command(flatten)]
        room: Name,
        /// The topic
        topic: String,
        /// The key
        key: String,
        /// The value in JSON; null deletes the key
        #[arg(value_parser = body)]
        body: Value,
    },
    /// List a room's retained messages
    Ls {
        #[command(flatten)]
        room: Name,
        /// List only the messages after this sequence number
        #[arg(long, value_name = "SEQ")]
        after: Option<u64>,
    },
}

fn body(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|why| format!("expected JSON, such as '\"Hello\"': {why}"))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    let (path, request) = match verb {
        Verb::Send {
            room,
            topic,
            body,
            to,
        } => (
            room.path("/messages"),
            json!(MessageRequest { topic, body, to }),
        ),
        Verb::Set {
            room,
            topic,
            key,
            body,
        } => (
            room.path("/state"),
            json!(StateRequest { topic, key, body }),
        ),
        Verb::Ls { room, after } => {
            let after = after.map(|seq| seq.to_string());
            let json = pages::all(&api, &room, "/messages", after).await?;
            return output::show(context.format, &json, list);
        }
    };
    let json = api.post(&path, &request).await?;
    output::show(context.format, &json, |sent: MessageSent| match sent.seq {
        Some(seq) => format!("sent as message {seq}\n"),
        None => format!(
            "sent to {}\n",
            output::counted(sent.connections.unwrap_or(0), "connection")
        ),
    })?;
    let MessageSent { unreached, .. } = output::decode(&json)?;
    changes::warn(&unreached, "its members do not get the message");
    Ok(())
}

pub fn list(RoomMessages { messages, .. }: RoomMessages) -> String {
    table! { message in &messages;
        "SEQ" => message.seq,
        "TIME" => output::utc_time(message.at_ms),
        "FROM" => escaped(&message.from),
        "TOPIC" => escaped(&message.topic),
        "KEY" => message.key.as_deref().map(escaped),
        "BODY" => escaped(&message.body.to_string()),
    }
}
