//! Extracts parts of a JSON text of megabytes, and yields to other tasks meanwhile.

use super::{JsonReader, NotJson, Token};
use crate::util::pace::Pace;

struct PacedReader<'a> {
    json: &'a [u8],
    reader: JsonReader<'a>,
    pace: Pace,
}

impl<'a> PacedReader<'a> {
    fn new(json: &'a [u8]) -> Self {
        Self { json, reader: JsonReader::new(json), pace: Pace::new() }
    }

    /// Skips the next value, and returns its bytes.
    async fn skip(&mut self) -> Result<&'a [u8], NotJson> {
        let start = self.reader.offset();
        let depth = self.reader.depth();
        self.reader.next()?;
        self.leave(depth).await?;
        Ok(self.json[start..self.reader.offset()].trim_ascii_start())
    }

    /// Reads until at most `depth` containers are open.
    async fn leave(&mut self, depth: usize) -> Result<(), NotJson> {
        let Self { reader, pace, .. } = self;
        loop {
            while reader.depth() > depth && !pace.is_due(reader.offset()) {
                reader.next()?;
            }
            pace.reach(reader.offset()).await;
            if reader.depth() <= depth {
                return Ok(());
            }
        }
    }
}

/// Like [`member`](super::member) for each of `names`, in one pass.
#[cfg(any(test, feature = "lambda-target"))]
pub(crate) async fn members<'a, const N: usize>(
    json: &'a [u8],
    names: [&str; N],
) -> Result<[Option<&'a [u8]>; N], NotJson> {
    let mut found = [None; N];
    read_members(json, &names, &mut found).await?;
    Ok(found)
}

/// Like `members`, but if `json` is invalid, `found` still has the members before the fault. A member that contains
/// the fault gets all the remaining text.
pub(crate) async fn read_members<'a, const N: usize>(
    json: &'a [u8],
    names: &[&str; N],
    found: &mut [Option<&'a [u8]>; N],
) -> Result<(), NotJson> {
    let mut paced = PacedReader::new(json);
    if let Some(Token::ObjectStart) = paced.reader.next()? {
        while let Some(Token::Name(other)) = paced.reader.next()? {
            let start = paced.reader.offset();
            let value = paced.skip().await;
            if let Some(index) = names.iter().position(|name| other.is(name)) {
                found[index] = Some(value.unwrap_or_else(|_| json[start..].trim_ascii_start()));
            }
            value?;
        }
    }
    if paced.reader.depth() > 0 {
        paced.leave(0).await?;
    }
    paced.reader.finish()
}

/// At `most` so many leading elements of `json`, and the number of all. `None` if it is not an array.
pub(crate) async fn leading_elements(json: &[u8], most: usize) -> Option<(Vec<&[u8]>, usize)> {
    let mut paced = PacedReader::new(json);
    let Ok(Some(Token::ArrayStart)) = paced.reader.next() else { return None };
    let mut leading = Vec::new();
    let mut count = 0;
    while paced.reader.more().ok()? {
        let element = paced.skip().await.ok()?;
        count += 1;
        if count <= most {
            leading.push(element);
        }
    }
    Some((leading, count))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;
    use crate::util::json::member;

    /// The result, and how often the pass has yielded.
    fn count_yields<T>(pass: impl Future<Output = T>) -> (T, usize) {
        let mut pass = pin!(pass);
        (0..1_000).find_map(|yields| Some((pass.as_mut().now_or_never()?, yields))).unwrap()
    }

    #[test]
    fn one_pass_finds_what_a_pass_for_each_name_does() {
        for json in [
            r#" { "a" : [1, {"b": 2}] , "b":null, "\u0061": "last" } "#,
            r#"[{"a":1}]"#,
            r#"{"a":1}x"#,
            r#"{"a":[1}"#,
            r#"{"a":}"#,
            "\u{feff}{\"b\":1}",
            "3",
            "",
        ] {
            let json = json.as_bytes();
            let expected = member(json, "a").and_then(|a| Ok([a, member(json, "b")?]));
            assert_eq!(count_yields(members(json, ["a", "b"])), (expected, 0));
        }
    }

    #[test]
    fn a_pass_yields_for_every_64_kib_at_any_depth() {
        let list = format!("[{}0]", "[1],".repeat(170_000));
        let nested = format!(r#"{{"a":{list}}}"#);
        let flat = format!(r#"{{{}"a":0}}"#, r#""n":123,"#.repeat(85_000));
        for json in [&list, &nested, &flat] {
            let (found, yields) = count_yields(members(json.as_bytes(), ["a"]));
            assert_eq!((found.unwrap()[0], yields), (member(json.as_bytes(), "a").unwrap(), 10));
        }
        let first: &[u8] = b"[1]";
        assert_eq!(
            count_yields(leading_elements(list.as_bytes(), 2)),
            (Some((vec![first; 2], 170_001)), 10)
        );
    }
}
