// Makes the calls of tests/sdk/scenarios.py with the installed package: one line of JSON in, one out.
// The scenarios have Python's spelling: names in snake_case, and times in seconds.
import { promises as dns } from 'node:dns';
import { isIP } from 'node:net';
import { createInterface } from 'node:readline';
import { inspect } from 'node:util';
import * as sdk from 'quorate-client';

const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const snake = (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const isObject = (given) => typeof given === 'object' && given !== null;
const mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([name, it]) => [name, convert(it)]));

const HELPERS = {
  ...sdk,
  delete: sdk.remove,
  Column: (options = {}) => options,
  pair: (type, id) => [type, id],
  time: (text) => new Date(text),
  bigint: BigInt,
};

function toValue(given) {
  if (!isObject(given)) return given;
  if (Array.isArray(given)) return given.map(toValue);
  return '$' in given ? HELPERS[camel(given.$)](...toArguments(given)) : mapValues(given, toValue);
}

function toArguments({ call, args = [], options = {} }) {
  const named = Object.entries(options).map(([name, given]) =>
    name.endsWith('timeout') ? [`${camel(name)}Ms`, given * 1_000] : [camel(name), toValue(given)],
  );
  const positional = call === 'call' ? [args[0], args[1] ?? {}] : args.map(toValue);
  return named.length > 0 ? [...positional, Object.fromEntries(named)] : positional;
}

function toResult(result) {
  if (!isObject(result)) return result ?? null;
  if (Array.isArray(result)) return result.map(toResult);
  if (result instanceof Date) return result.toISOString();
  if ('type' in result && 'id' in result) return String(result);
  if ('subject' in result) return `${result.resource}#${result.relation}@${result.subject}`;
  const entries = Object.entries(result).map(([name, it]) => [snake(name), name === 'liftedRestrictions' ? it : toResult(it)]);
  return Object.fromEntries('root' in result ? [...entries, ['text', inspect(result)]] : entries);
}

/** The addresses that scenarios have given to names. */
const addresses = new Map();
const { lookup } = dns;
dns.lookup = async (name, options) => {
  if (addresses.get(name)?.length === 0) throw new Error(`getaddrinfo ENOTFOUND ${name}`);
  return addresses.get(name)?.map((address) => ({ address, family: isIP(address) })) ?? lookup(name, options);
};

/** Clients and iterators, by their names in the scenario. */
const named = new Map();

async function run(command) {
  const { client, call, args } = command;
  const target = named.get(client);
  if (call === 'resolve') return void addresses.set(...args);
  if (call === 'connect') return void named.set(client, new sdk.Client(...toArguments(command)));
  if (call === 'from_env') {
    Object.assign(process.env, args[0]);
    return void named.set(client, sdk.Client.fromEnv(...toArguments({ options: command.options })));
  }
  if (call === 'close') return void (await (target instanceof sdk.Client ? target.close() : target.return()));
  if (call === 'next') {
    const items = [];
    for (let next; items.length < args[0] && !(next = await target.next()).done;) items.push(next.value);
    return toResult(items);
  }
  const result = await target[camel(call)](...toArguments(command));
  if (command.as) return void named.set(command.as, result[Symbol.asyncIterator]?.() ?? result);
  return call === 'call' ? result : toResult(result);
}

function toError(error) {
  if (!(error instanceof sdk.QuorateError)) throw error;
  const { name: type, message, code, reason, effect, zookie, missingContext, idempotencyKey } = error;
  return mapValues({ type, message, code, reason, effect, zookie, ...toResult({ missingContext, idempotencyKey }) }, toResult);
}

for await (const line of createInterface({ input: process.stdin })) {
  const answer = await run(JSON.parse(line)).then(
    (result) => ({ result: result ?? null }),
    (error) => ({ error: toError(error) }),
  );
  console.log(JSON.stringify(answer));
}
