//! Encodes the frames of an event stream.

/// A frame with these string headers.
///
/// # Panics
/// If a length does not fit its field.
pub fn encode(headers: &[(&str, &str)], payload: &[u8]) -> Vec<u8> {
    const STRING: u8 = 7;
    let mut head = Vec::new();
    for (name, value) in headers {
        head.push(u8::try_from(name.len()).expect("a short name"));
        head.extend(name.bytes().chain([STRING]));
        head.extend(u16::try_from(value.len()).expect("a short value").to_be_bytes());
        head.extend(value.bytes());
    }
    let lengths = [16 + head.len() + payload.len(), head.len()];
    let mut frame = lengths.map(|it| u32::try_from(it).expect("a length").to_be_bytes()).concat();
    frame.extend(crc32fast::hash(&frame).to_be_bytes());
    frame.extend_from_slice(&head);
    frame.extend_from_slice(payload);
    frame.extend(crc32fast::hash(&frame).to_be_bytes());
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
