// Calls of this node's JSON gateway, on this origin. The key and the selected
// store stay in this tab: in sessionStorage, and in the headers of each call.

const KEY = "quorate-key";
const STORE = "quorate-open-store";

/** The time limit of short calls. Without a quorum, a node waits five seconds, and then says why it cannot answer. */
export const TIMEOUT_MS = 8000;

/** It always exists, so it needs no lookup. */
export const DEFAULT_STORE = { name: "default", language: "spicedb" };

export const keyring = {
  get: () => sessionStorage.getItem(KEY),
  set: (key) => sessionStorage.setItem(KEY, key),
  /** The open store. Until a node has looked it up, it has only a `name`, which is empty for the key's own store. */
  store: () => JSON.parse(sessionStorage.getItem(STORE)) ?? DEFAULT_STORE,
  open: (store) => (store.name === DEFAULT_STORE.name ? sessionStorage.removeItem(STORE) : sessionStorage.setItem(STORE, JSON.stringify(store))),
  forget: () => [KEY, STORE].forEach((place) => sessionStorage.removeItem(place)),
};

/** The text of a command for the open store. */
export const inStore = (words) => `quorate ${words} --store ${keyring.store().name}`;

export const KEY_REJECTED = "The key is no longer valid: it was removed, or has expired. Sign in with another key.";

/** The error of a call without an answer. */
export class CallError extends Error {
  /** `http` is 0 if there was no response. */
  constructor(http, message, reason = "", details = {}) {
    super(message);
    this.http = http;
    this.reason = reason;
    this.details = details;
  }

  /** Whether the node does not know the key. A key that it knows may still lack the scope for one call. */
  get isAboutKey() {
    return this.http === 401 || this.reason === "PERMISSION_DENIED";
  }

  /** Whether the node has refused the request itself, so that trying again does not help. */
  get isRefusal() {
    return [400, 401, 403, 404].includes(this.http);
  }
}

function failure(http, error) {
  const info = (error?.details ?? []).find((detail) => detail.reason);
  const failed = new CallError(http, error?.message || `the node answered with ${http}`, info?.reason, info?.metadata);
  if (failed.isAboutKey) failed.message = KEY_REJECTED;
  return failed;
}

/** What a header can carry. */
const isPlain = (text) => /^[ -~]*$/.test(text);

async function send(path, body, { signal, key = keyring.get(), store = keyring.store().name, headers: more } = {}) {
  if (!isPlain(key)) throw new CallError(401, "a key has only ASCII characters");
  if (!isPlain(store)) throw new CallError(400, "the name of a store has only a-z, 0-9 and . _ -");
  const headers = { authorization: `Bearer ${key}`, "content-type": "application/json", ...(store && { "quorate-store": store }), ...more };
  try {
    return await fetch(path, {
      method: "POST",
      headers,
      body: JSON.stringify(body),
      cache: "no-store",
      credentials: "omit",
      mode: "same-origin",
      redirect: "error",
      referrerPolicy: "no-referrer",
      signal,
    });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    if (error.name === "TimeoutError") throw new CallError(0, "this node did not answer in time");
    throw new CallError(0, "this node cannot be reached");
  }
}

/** One answer to one request. */
export async function call(path, body = {}, options = {}) {
  const response = await send(path, body, options);
  const text = await response.text().catch(() => {
    throw new CallError(0, "the answer was interrupted");
  });
  let answer;
  try {
    answer = JSON.parse(text);
  } catch {
    throw new CallError(response.status, `the node answered with ${response.status}, without JSON`);
  }
  if (!response.ok) throw failure(response.status, answer);
  return answer;
}

/** The answers of a stream, as they arrive. Throws the error that ended the stream, if any. */
export async function* stream(path, body, options) {
  const response = await send(path, body, options);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      let piece;
      try {
        piece = await reader.read();
      } catch (error) {
        if (error.name === "AbortError") throw error;
        throw new CallError(0, "the stream was interrupted");
      }
      if (piece.done) break;
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        if (!line.trim()) continue;
        const message = JSON.parse(line);
        if (!message.result) throw failure(response.status, message.error ?? message);
        yield message.result;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
  if (!response.ok) throw failure(response.status, rest ? JSON.parse(rest).error ?? JSON.parse(rest) : undefined);
}

/** The first `maxAnswers` answers of a stream, which is then ended. */
export async function collect(path, body, maxAnswers, options) {
  const answers = [];
  for await (const answer of stream(path, body, options)) if (answers.push(answer) === maxAnswers) break;
  return answers;
}
