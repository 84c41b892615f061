// The options that calls share, and their validation. Plain JavaScript has no compiler to find a misspelled option, and an
// ignored `expiresAt` or `atLeast` would grant access: so whatever is not understood is refused.

import { inspect, types } from 'node:util';
import type { JsonObject, JsonValue } from '@bufbuild/protobuf';
import { type Timestamp, timestampFromDate } from '@bufbuild/protobuf/wkt';
import { InvalidRequest } from './errors.js';
import type { Update } from './relationships.js';

/** `full` sees every acknowledged write. `fast` is answered from a replica, which may be up to 10 seconds behind. */
export type Consistency = 'full' | 'fast';

/** A zookie, or a result that has one. Null and the empty string stand for none, as in a nullable column. */
export type Zookie = string | { readonly zookie: string } | null | undefined;

/** The values of caveat parameters: JSON, and also `bigint`, `Date` and `Uint8Array`. */
// With `unknown`, TypeScript would refuse a value whose type is an interface.
export type Context = Readonly<Record<string, any>>;

export interface CommonOptions {
  /** The deadline of the call with all of its attempts; for a list, of each page. */
  timeoutMs?: number | undefined;
  /** Cancels the call, which then throws `AbortError`. */
  signal?: AbortSignal | undefined;
}

export interface ReadOptions extends CommonOptions {
  /** Reads a state that includes these writes. Without a zookie, the read has the client's `consistency`. */
  atLeast?: Zookie | readonly Zookie[];
}

export interface CheckOptions extends ReadOptions {
  context?: Context | undefined;
  /** Up to 200 results of `touch`, which count for this call only, such as the groups of a login token. For none, pass `[]`. */
  relationships?: readonly Update[];
}

export interface WaitOptions extends CommonOptions {
  /** Whether to resolve only when every node and edge enforces the write. By default, if the write can take access away. */
  wait?: boolean | undefined;
}

export interface WriteOptions extends WaitOptions {
  /** Why you write, for the history. */
  reason?: string | undefined;
  /** Replaces the random key, so that you can repeat the write later, or from another process. */
  idempotencyKey?: string | undefined;
}

export interface ResumeOptions extends WriteOptions {
  allStores?: boolean | undefined;
  /** The system on whose behalf you act. `resume` ends only the suspension of the same origin. */
  origin?: string | undefined;
}

export interface SuspendOptions extends ResumeOptions {
  reason: string;
  until?: Date | null | undefined;
}

export interface CallOptions extends WaitOptions {
  /** More request metadata, such as `quorate-reason`. */
  metadata?: Readonly<Record<string, string>> | undefined;
}

export const COMMON_OPTIONS = ['timeoutMs', 'signal'];
export const READ_OPTIONS = ['atLeast', ...COMMON_OPTIONS];
export const CHECK_OPTIONS = [...READ_OPTIONS, 'context', 'relationships'];
export const WRITE_OPTIONS = ['wait', 'reason', 'idempotencyKey', ...COMMON_OPTIONS];

/** Longer times overflow Node's timers. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;
/** As deep as a node accepts. */
const MAX_CONTEXT_DEPTH = 32;

/** The error for a value that is not what `what` must be. */
export function invalid(what: string, expected: string, given: unknown): InvalidRequest {
  const shown = types.isPromise(given)
    ? 'a promise: is an `await` missing?'
    : inspect(given, { depth: 1, maxStringLength: 80, maxArrayLength: 5, breakLength: Infinity });
  return new InvalidRequest(`${what} must be ${expected}, but is ${shown}`);
}

function isPlainObject(given: unknown): given is Record<string, unknown> {
  // Not a comparison with `Object.prototype`: a test runner's sandbox, such as Jest's, has another one.
  if (typeof given !== 'object' || given === null) return false;
  const prototype: unknown = Object.getPrototypeOf(given);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

export function requireObject<T>(what: string, given: T): T & object {
  if (!isPlainObject(given)) throw invalid(what, 'a plain object', given);
  return given;
}

/** Refuses anything but an object with some of these names. */
export function requireOptions(options: unknown, names: readonly string[], what = 'the options'): void {
  // The message does not quote the value, which may be a key.
  if (!isPlainObject(options)) throw new InvalidRequest(`${what} must be a plain object, with any of: ${names.join(', ')}`);
  for (const name in options) {
    if (!names.includes(name)) throw new InvalidRequest(`${what} have no \`${name}\`, only: ${names.join(', ')}`);
  }
}

/** A spare argument would be lost, and with it perhaps a ban. The index and the array that `map` adds are no loss. */
export function refuseSpareArguments(given: IArguments, count: number, remedy = 'put all options into one object'): void {
  const isFromMap = given.length === 3 && typeof given[1] === 'number' && Array.isArray(given[2]);
  if (given.length <= count || (count === 1 && isFromMap)) return;
  throw new InvalidRequest(`this call takes ${count} argument${count === 1 ? '' : 's'}, but got ${given.length}: ${remedy}`);
}

export function requireText(what: string, given: unknown): string {
  // Encoding would turn all lone surrogates into one character, and so two ids into one.
  if (typeof given !== 'string' || !given || !given.isWellFormed()) throw invalid(what, 'a non-empty Unicode string', given);
  return given;
}

export function optionalText(what: string, given: unknown): string {
  return given === undefined ? '' : requireText(what, given);
}

export function requireArray<T>(what: string, given: readonly T[]): T[] {
  if (!Array.isArray(given)) throw invalid(what, 'an array', given);
  return [...given];
}

export function optionalFlag(what: string, given: unknown): boolean | undefined {
  if (given !== undefined && typeof given !== 'boolean') throw invalid(what, 'true or false', given);
  return given;
}

export function toFlag(what: string, given: unknown): boolean {
  return optionalFlag(what, given) ?? false;
}

export function toTimeoutMs(what: string, given: unknown, byDefault: number): number {
  if (given === undefined) return byDefault;
  if (typeof given !== 'number' || !(given > 0)) throw invalid(what, 'a positive number of milliseconds', given);
  return Math.min(given, MAX_TIMEOUT_MS);
}

export function toSignal(given: AbortSignal | undefined): AbortSignal | undefined {
  // Not `instanceof`: a test runner's sandbox may have another class. Null stands for none, as in `fetch`.
  if (given && typeof given.addEventListener !== 'function') throw invalid('signal', 'an AbortSignal', given);
  return given || undefined;
}

export function requireDate(what: string, given: unknown): Date {
  if (!types.isDate(given) || Number.isNaN(given.getTime())) throw invalid(what, 'a valid Date', given);
  return given;
}

export function toTimestamp(what: string, given: Date | null | undefined): Timestamp | undefined {
  return given === undefined || given === null ? undefined : timestampFromDate(requireDate(what, given));
}

export function toHeader(what: string, given: unknown): string {
  // The message does not quote the value, which may be a key.
  if (typeof given !== 'string' || !/^[ -~]+$/.test(given)) {
    throw new InvalidRequest(`${what} must be a non-empty string of printable ASCII`);
  }
  return given;
}

export function toContext(what: string, context: Context | undefined, depth = 0): JsonObject | undefined {
  if (context === undefined) return undefined;
  const entries = Object.entries(requireObject(what, context)).filter(([, given]) => given !== undefined);
  return Object.fromEntries(entries.map(([name, given]) => [name, toJson(`${what}.${name}`, given, depth)]));
}

function toJson(what: string, given: unknown, depth: number): JsonValue {
  if (given === null || typeof given === 'string' || typeof given === 'boolean') return given;
  // On the wire, a number is a double. Digits with a point are how Quorate spells a longer integer.
  if (typeof given === 'bigint') return Number.isSafeInteger(Number(given)) ? Number(given) : `${given}.`;
  if (typeof given === 'number') {
    if (Math.abs(given) <= Number.MAX_SAFE_INTEGER) return given;
    throw invalid(what, 'a bigint or a string, or a number below 2^53, which has not been rounded', given);
  }
  if (types.isDate(given)) return requireDate(what, given).toISOString();
  if (types.isUint8Array(given)) return Buffer.from(given).toString('base64');
  if (depth === MAX_CONTEXT_DEPTH) throw new InvalidRequest(`${what} is nested more than ${MAX_CONTEXT_DEPTH} levels deep`);
  if (Array.isArray(given)) return Array.from(given, (element, at) => toJson(`${what}[${at}]`, element, depth + 1));
  if (isPlainObject(given)) return toContext(what, given, depth + 1) ?? {};
  throw invalid(what, 'JSON, a bigint, a Date or a Uint8Array', given);
}
