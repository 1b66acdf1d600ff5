// A mistake with the streams' ARNs that the template's Rules cannot express.

import { Reference, Token, Tokenization } from "aws-cdk-lib";

import type { LeaseholdParameters } from "./parameters";

const BEFORE_NAME = ":stream/";

/** With streamArn, the reader reads only those streams, so each name needs its ARN. */
export function* streamArnProblems({ streamName, streamArn }: LeaseholdParameters): Generator<string> {
  if (!streamName || !streamArn) return;
  const names = [...new Set(streamName.split(","))];
  const arns = streamArn.split(",");
  if (!arns.every(isOneArn)) return;

  // A name that is known only at deployment may equal any other, so then the ARNs can only be counted.
  const named = arns.map((arn) => arn.split(BEFORE_NAME)[1] ?? arn);
  const areKnown = ![...names, ...named].some((name) => Token.isUnresolved(name));
  if (areKnown ? names.some((name) => !named.includes(name)) : arns.length < names.length) {
    yield "streamArn lacks a stream of streamName, which would never be read. Give the ARNs of all streams.";
  }
}

/** Any token but a resource's ARN, such as a parameter's value, may be empty or a whole list. */
function isOneArn(text: string): boolean {
  const { firstToken } = Tokenization.reverseString(text);
  return text.includes(BEFORE_NAME) || (firstToken !== undefined && Reference.isReference(firstToken) && firstToken.displayName === "Arn");
}
