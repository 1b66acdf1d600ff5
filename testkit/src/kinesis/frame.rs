//! Encodes the frames of an event stream.

use aws_smithy_eventstream::frame::write_message_to;
use aws_smithy_types::event_stream::{Header, HeaderValue, Message};

/// A frame with these string headers.
///
/// # Panics
/// If a length does not fit its field.
pub fn encode(headers: &[(&str, &str)], payload: &[u8]) -> Vec<u8> {
    let header = |&(name, value): &(&str, &str)| {
        Header::new(name.to_owned(), HeaderValue::String(value.to_owned().into()))
    };
    let message = Message::new_from_parts(headers.iter().map(header).collect(), payload.to_vec());
    let mut frame = Vec::new();
    write_message_to(&message, &mut frame).expect("a frame within the limits");
    frame
}

/// An event of this type.
pub fn event(kind: &str, json: &[u8]) -> Vec<u8> {
    encode(&[(":message-type", "event"), (":event-type", kind), JSON], json)
}

/// An error that ends the stream.
pub fn exception(code: &str, message: &str) -> Vec<u8> {
    let payload = serde_json::json!({ "message": message }).to_string();
    encode(&[(":message-type", "exception"), (":exception-type", code), JSON], payload.as_bytes())
}

const JSON: (&str, &str) = (":content-type", "application/x-amz-json-1.1");
