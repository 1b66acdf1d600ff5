//! A streaming JSON reader that builds no values.
//!
//! Payloads and replies are untrusted, and only a few of their fields are needed. So [`JsonReader`]
//! checks only the grammar (RFC 8259): it accepts numbers of any size, nesting of any depth, and
//! strings with unpaired surrogates (`"\ud83d"`) or invalid UTF-8. Strings and numbers are decoded
//! on demand, without copying. Its only memory is one bit per level of nesting.
//!
//! No crate fits. `serde_json` and `jiter` limit the nesting of values that are not skipped, and
//! they and `struson` reject unpaired surrogates. `picojson` has a fixed depth, and needs a buffer
//! as long as the longest string.

#[cfg(feature = "cli")]
mod compact;
mod nesting;
#[cfg(any(feature = "lambda-target", feature = "esm"))]
mod paced;
mod part;
mod reader;
mod text;

#[cfg(feature = "cli")]
pub(crate) use self::compact::compact;
#[cfg(feature = "lambda-target")]
pub(crate) use self::paced::members;
#[cfg(any(feature = "lambda-target", feature = "esm"))]
pub(crate) use self::paced::{leading_elements, read_members};
pub(crate) use self::part::{elements, member, name_like, text};
pub(crate) use self::reader::{JsonReader, Token};
pub(crate) use self::text::{RawText, Text};

/// The error for bytes that are not JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not JSON")]
pub(crate) struct NotJson;

#[cfg(test)]
mod tests;
