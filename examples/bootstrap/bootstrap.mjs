// A minimal runtime client: `leasehold run --runtime -- node bootstrap.mjs index.handler`.

import { existsSync } from "node:fs";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

if (!process.env.AWS_LAMBDA_RUNTIME_API) {
  console.error("AWS_LAMBDA_RUNTIME_API is not set: start this script with `leasehold run --runtime -- node ...`");
  process.exit(1);
}

// Not `fetch`, which gives up on a stream that is quiet for five minutes.
const api = `http://${process.env.AWS_LAMBDA_RUNTIME_API}/2018-06-01/runtime/invocation`;
const call = (method, path, body) =>
  new Promise((resolve, reject) => request(`${api}/${path}`, { method }, resolve).on("error", reject).end(body));

const [, stem, name] = process.argv[2].match(/^(.+)\.(.+)$/);
const file = [".js", ".mjs", ".cjs"].map((extension) => stem + extension).find(existsSync) ?? stem;
const loaded = await import(pathToFileURL(file));
const handler = loaded[name] ?? loaded.default?.[name];
if (typeof handler !== "function") throw new Error(`${file} exports no function ${name}`);

// As on Lambda, a handler that returns no promise is done when nothing is left to wait for, such as a timer or a request.
function invoke(event, context) {
  let finish;
  return new Promise((resolve, reject) => {
    let reply = null;
    process.once("beforeExit", (finish = () => resolve(reply)));
    const done = (error, value) => (error == null ? resolve(value) : reject(error));
    const fail = (error) => reject(error ?? "handled");
    Object.assign(context, { callbackWaitsForEmptyEventLoop: true, done, succeed: resolve, fail });
    const callback = (error, value) => {
      if (error == null && context.callbackWaitsForEmptyEventLoop) reply = value;
      else done(error, value);
    };
    const result = handler(event, context, callback);
    if (result?.then) result.then(resolve, reject);
    else if (handler.length < 3 && result?.constructor === Object) reply = result;
  }).finally(() => process.off("beforeExit", finish));
}

for (;;) {
  const next = await call("GET", "next");
  const event = JSON.parse(await text(next));
  const context = {
    awsRequestId: next.headers["lambda-runtime-aws-request-id"],
    invokedFunctionArn: next.headers["lambda-runtime-invoked-function-arn"],
    functionName: process.env.AWS_LAMBDA_FUNCTION_NAME,
    functionVersion: process.env.AWS_LAMBDA_FUNCTION_VERSION,
    memoryLimitInMB: process.env.AWS_LAMBDA_FUNCTION_MEMORY_SIZE,
    logGroupName: process.env.AWS_LAMBDA_LOG_GROUP_NAME,
    logStreamName: process.env.AWS_LAMBDA_LOG_STREAM_NAME,
    getRemainingTimeInMillis: () => next.headers["lambda-runtime-deadline-ms"] - Date.now(),
  };
  process.env._X_AMZN_TRACE_ID = next.headers["lambda-runtime-trace-id"];
  let outcome, reply;
  try {
    [outcome, reply] = ["response", JSON.stringify((await invoke(event, context)) ?? null)];
  } catch (error) {
    console.error(error);
    // As on Lambda, only an Error's name counts.
    const [errorType, trace] = typeof error?.stack === "string" ? [error.name, error.stack.split("\n")] : [typeof error, []];
    [outcome, reply] = ["error", JSON.stringify({ errorType, errorMessage: error?.message ?? String(error), trace })];
  }
  await text(await call("POST", `${context.awsRequestId}/${outcome}`, reply));
}
