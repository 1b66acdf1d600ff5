//! JSON that is compressed, or behind the header of a schema registry (§undecided-fails).

use super::*;

const ON_DATA: &str = r#"{"data":{"n":[1]}}"#;
const WANTED: &[u8] = br#"{"n":1}"#;

const GLUE: &[u8] = b"\x03\x00\xb7\xb4\xa7\xf0\x9c\x96\x4e\x4a\xa6\x87\xfb\x5d\xe9\xef\x0c\x63";
const CONFLUENT: &[u8] = b"\0\0\0\0\x2a";
const CONFLUENT_WITH_UUID: &[u8] =
    b"\x01\xb7\xb4\xa7\xf0\x9c\x96\x4e\x4a\xa6\x87\xfb\x5d\xe9\xef\x0c\x63";

/// [`WANTED`] in each format. The last three were put together from their headers and a compressor's output.
const COMPRESSED: [&str; 11] = [
    // zstd, pzstd, lz4 and `lz4 -l`
    "28b52ffd04583900007b226e223a317dd4acbc73",
    "502a4d18040000001400000028b52ffd04583900007b226e223a317dd4acbc73",
    "04224d186440a7070000807b226e223a317d00000000ace77dd6",
    "02214c1808000000707b226e223a317d",
    // bzip2 with the levels 9 and 1, and xz
    "425a683931415926535980d52f720000029980100020100001000a200021800c025b06dc5dc914e142420354bdc8",
    "425a683131415926535980d52f720000029980100020100001000a200021800c025b06dc5dc914e142420354bdc8",
    "fd377a585a000004e6d6b4460200210116000000742fe5a30100067b226e223a317d0000144d78eae1df07fd00011f07162eb8731fb6f37d01\
     0000000004595a",
    // Snappy's framing format, and that of snappy-java
    "ff060000734e61507059010b0000a53002447b226e223a317d",
    "82534e415050590000000001000000010000000907187b226e223a317d",
    // The blocks of lz4-java: a stored one, and the empty one that ends the stream
    "4c5a34426c6f636b160700000007000000ed1b1c0b7b226e223a317d4c5a34426c6f636b16000000000000000000000000",
    // zlib behind Glue's header
    "0305b7b4a7f09c964e4aa687fb5de9ef0c63789cab56ca53b232ac0500086b0216",
];

/// Filters a stream of these payloads. Returns those that the handler gets, and those that are set aside, as a redrive
/// delivers them once the filter is removed. `check` must exit with `check_code`.
async fn filtered(payloads: &[Vec<u8>], check_code: i32) -> [Vec<Vec<u8>>; 2] {
    let world = world(1).await;
    for payload in payloads {
        crate::processes::put(&world, payload).await;
    }
    let tool = Tool::of(&world).with("LEASEHOLD_START_AT", "trim_horizon");
    let filtering = tool.clone().with(FILTER, ON_DATA);
    filtering.run("check", check_code).await;

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("failed.jsonl");
    let handled =
        delivered(&filtering, &format!("run --no-follow --on-failure {}", file.display())).await;
    let documents = std::fs::read_to_string(&file).unwrap_or_default();
    let mut redriven = Vec::new();
    if !documents.is_empty() {
        assert!(documents.lines().all(|it| it.contains("remove Filter")), "{documents}");
        let redrive = format!("redrive --from {} --apply --yes --out-of-order", file.display());
        redriven = delivered(&tool.with(FILTER, ""), &redrive).await;
    }
    [handled, redriven].map(|records| records.iter().map(payload).collect())
}

#[tokio::test]
async fn compressed_json_is_set_aside_and_arrives_without_the_filter() {
    let mut payloads = Vec::from(COMPRESSED.map(|text| hex::decode(text).unwrap()));
    payloads.push([GLUE, br#"{"n":1,"x":NaN}"#].concat());
    assert_eq!(filtered(&payloads, 2).await, [vec![], payloads]);
}

#[tokio::test]
async fn json_behind_a_header_is_matched_and_arrives_unchanged() {
    let headers = [GLUE, CONFLUENT, CONFLUENT_WITH_UUID];
    let mut wanted = Vec::from(headers.map(|header| [header, WANTED].concat()));
    wanted.push([CONFLUENT, b"{\n  \"n\": 1\n}\n"].concat());
    wanted.push([CONFLUENT, br#"[{"n":2},{"n":1}]"#].concat());
    let unwanted = headers.map(|header| [header, br#"{"n":2}"#].concat());
    assert_eq!(filtered(&[&unwanted[..], &wanted].concat(), 0).await, [wanted, vec![]]);
}

#[tokio::test]
async fn text_protobuf_and_avro_stay_dropped() {
    let payloads = [
        b"BZh9 is a postcode".to_vec(),
        b"eyJuIjoxfQ==".to_vec(),
        b"\0".to_vec(),
        b"\x03\x05".to_vec(),
        // Avro's strings, of which the lengths 16 and 5 look like whitespace.
        [CONFLUENT, b"\x0e", WANTED].concat(),
        [CONFLUENT, b"\x20", br#"{"n":1,"a":"bc"}"#].concat(),
        [GLUE, b"\x0a", br#"{"n"}"#].concat(),
        // Avro's number -62 and a string of 17 bytes begin like an object.
        [CONFLUENT, b"{\"seventeen letters\x02"].concat(),
        [CONFLUENT, b"{\"seventeen letters\xff}"].concat(),
        // Protobuf, after the index of its message.
        [CONFLUENT, b"\0\x0a\x07", WANTED].concat(),
        WANTED.to_vec(),
    ];
    assert_eq!(filtered(&payloads, 0).await, [vec![WANTED.to_vec()], vec![]]);
}
