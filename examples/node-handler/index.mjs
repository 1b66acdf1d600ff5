// A handler for an event source mapping with `ReportBatchItemFailures`. It knows nothing of leasehold.

const utf8 = new TextDecoder("utf-8", { fatal: true });

export async function handler(event) {
  for (const { kinesis } of event.Records) {
    let text;
    try {
      text = utf8.decode(Buffer.from(kinesis.data, "base64"));
    } catch {
      // The data is not UTF-8. This record and all later ones are delivered again.
      return { batchItemFailures: [{ itemIdentifier: kinesis.sequenceNumber }] };
    }
    // The work stays outside the `try`, or an outage would look like a bad record.
    console.log(`handled ${kinesis.sequenceNumber}: ${text}`);
  }
  return { batchItemFailures: [] };
}
