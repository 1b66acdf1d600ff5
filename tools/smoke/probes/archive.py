"""Probes of what examples/archive assumes of S3."""

from botocore.config import Config

from ..cloud import error_code
from ..scenario import Scenario
from .common import KIB, equal, probe

# S3's least size for each chunk but the last.
CHUNK_BYTES = 5 * KIB * KIB
# That of no bytes, in base64.
WRONG_CHECKSUM = "AAAAAA=="


def unsigned_payload(test: Scenario) -> None:
    config = Config(s3={"payload_signing_enabled": False})
    s3 = test.cloud.session.client("s3", endpoint_url=test.cloud.endpoint("s3"), config=config)
    place = {"Bucket": test.name, "Key": "unsigned"}
    s3.put_object(**place, Body=b"first", ChecksumAlgorithm="CRC32")
    equal(error_code(s3.put_object, **place, Body=b"second", ChecksumCRC32=WRONG_CHECKSUM), "BadDigest")
    equal(s3.get_object(**place)["Body"].read(), b"first")


def multipart_checksums(test: Scenario) -> None:
    s3 = test.cloud.client("s3")
    place = {"Bucket": test.name, "Key": "multipart"}
    metadata = {"window-end": "2026-05-04T12:10:00Z"}
    upload = s3.create_multipart_upload(**place, ChecksumAlgorithm="CRC32", Metadata=metadata)["UploadId"]
    chunks = [b"a" * CHUNK_BYTES, b"b"]
    parts = []
    for number, chunk in enumerate(chunks, 1):
        reply = s3.upload_part(**place, UploadId=upload, PartNumber=number, Body=chunk, ChecksumAlgorithm="CRC32")
        # As the archive does, it passes on what the reply has.
        parts.append(
            {"PartNumber": number} | {name: reply[name] for name in ("ETag", "ChecksumCRC32") if name in reply}
        )
    unfinished = error_code(s3.get_object, **place)
    s3.complete_multipart_upload(**place, UploadId=upload, MultipartUpload={"Parts": parts})

    joined = s3.get_object(**place)
    equal((unfinished, joined["Metadata"]), ("NoSuchKey", metadata))
    equal(joined["Body"].read(), b"".join(chunks))


def missing_key(test: Scenario) -> None:
    equal(error_code(test.cloud.client("s3").get_object, Bucket=test.name, Key="missing"), "NoSuchKey")


# Not as a decorator: `probe` has no annotations, and would erase theirs.
probe(unsigned_payload)
probe(multipart_checksums)
probe(missing_key)
