// The result of `explain`: a decision with its tree of reasons. The clients for Python and Rust print the same text.

import { inspect } from 'node:util';
import { type JsonObject, fromBinary } from '@bufbuild/protobuf';
import { timestampDate } from '@bufbuild/protobuf/wkt';
import type { DebugInformation } from '../generated/authzed/api/v1/debug_pb.js';
import * as wire from '../generated/quorate/v1/proof_pb.js';
import { QuorateError } from './errors.js';
import type { Names, Reference } from './references.js';
import { type Relationship, toRelationship } from './relationships.js';
import type { Decision } from './results.js';

/** The result of a part of a check. It is unknown if a caveat lacks parameters, or has failed. */
export type Verdict = 'yes' | 'no' | 'unknown';

/** Why the subject has a relation or permission on one object, or does not have it. */
export interface Proof {
  readonly resource: Reference;
  readonly permission: string;
  readonly verdict: Verdict;
  /** The expression of the caveats that influenced the verdict. */
  readonly condition: string | undefined;
  /** The known values of the condition's parameters. */
  readonly context: JsonObject;
  readonly missingContext: readonly string[];
  /** Whether the steps are elsewhere in the explanation. */
  readonly shownBefore: boolean;
  /** Whether the steps are left out, because the key is limited to other types. */
  readonly redacted: boolean;
  readonly steps: readonly Step[];
}

/** A reason: a relationship, a further proof, a relationship with the proof that it leads to, or a call. */
export interface Step {
  /** Whether the step counts against the permission, as `banned` does in `viewer - banned`. */
  readonly excludes: boolean;
  /** Stored or contextual. Its caveat has no values here: they are in the `context` of the proof. */
  readonly relationship: Relationship | undefined;
  readonly expired: boolean;
  /** A caveat or a comparison that the permission calls, as the schema has it. */
  readonly call: string | undefined;
  /** The arguments of the call, in words. */
  readonly values: readonly string[];
  /** The result of the call, or of the relationship's caveat. */
  readonly verdict: Verdict | undefined;
  readonly missingContext: readonly string[];
  /** Whether the relationship is left out, because the key is limited to other types. */
  readonly redacted: boolean;
  readonly proof: Proof | undefined;
}

/** Control characters, and those that reorder or break a line. */
const UNPRINTABLE = /[\p{Cc}\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** A decision with its reasons. It prints as an indented tree, whose wording may change. Test `allowed`: the object is truthy. */
export class Explanation implements Decision {
  readonly allowed: boolean;
  readonly missingContext: readonly string[];
  readonly zookie: string;
  readonly root: Proof;
  /** Whether reasons are left out, because the tree is too large or too deep. */
  readonly truncated: boolean;
  /** Whether reasons are left out, because the key is limited to other types. */
  readonly redacted: boolean;
  /** Since when the subject is suspended. The suspension is then the only reason. */
  readonly suspendedAt: Date | undefined;

  /** @internal */
  constructor(decision: Decision, debug: DebugInformation | undefined, names: Names) {
    const { root, truncated, suspendedAt } = decode(debug);
    if (!root) throw new QuorateError('the explanation has no proof');
    ({ allowed: this.allowed, missingContext: this.missingContext, zookie: this.zookie } = decision);
    this.root = toProof(root, names);
    this.truncated = truncated;
    this.redacted = hasRedaction(this.root);
    this.suspendedAt = suspendedAt && timestampDate(suspendedAt);
  }

  toString(): string {
    const lines = drawProof(this.root, 0, '');
    if (this.suspendedAt) lines.push('  the subject is suspended');
    if (this.truncated) lines.push('(truncated)');
    return lines.join('\n');
  }

  /** @internal For `console.log`. */
  [inspect.custom](): string {
    return this.toString();
  }
}

function decode(debug: DebugInformation | undefined): wire.Explanation {
  if (debug?.check?.traceOperationId !== 'quorate.v1.Explanation+base64') {
    throw new QuorateError('the answer has no explanation: a proxy may have removed the metadata x-quorate-proof');
  }
  try {
    return fromBinary(wire.ExplanationSchema, Buffer.from(debug.check.source, 'base64'));
  } catch (error) {
    throw new QuorateError(`the explanation cannot be read: ${(error as Error).message}`);
  }
}

function toVerdict(verdict: wire.Verdict): Verdict {
  return verdict === wire.Verdict.TRUE ? 'yes' : verdict === wire.Verdict.FALSE ? 'no' : 'unknown';
}

function toCaveatVerdict(result: wire.CaveatResult | undefined): Verdict | undefined {
  if (!result) return undefined;
  return result === wire.CaveatResult.TRUE ? 'yes' : result === wire.CaveatResult.FALSE ? 'no' : 'unknown';
}

function toProof(proof: wire.Proof, names: Names): Proof {
  return {
    resource: names.reference(proof.resource),
    permission: proof.permission,
    verdict: toVerdict(proof.verdict),
    condition: proof.condition?.expression || undefined,
    context: proof.condition?.context ?? {},
    missingContext: proof.condition?.missing ?? [],
    shownBefore: proof.shownBefore,
    redacted: proof.redacted,
    steps: proof.steps.map((step) => toStep(step, names)),
  };
}

function toStep({ exclusions, relationship: examined, call, redacted, proof }: wire.ProofStep, names: Names): Step {
  return {
    excludes: exclusions % 2 === 1,
    relationship: examined?.relationship && toRelationship(examined.relationship, names),
    expired: examined?.expired ?? false,
    call: call?.call,
    values: call?.values ?? [],
    verdict: call ? toVerdict(call.verdict) : toCaveatVerdict(examined?.result),
    missingContext: (call ?? examined)?.missing ?? [],
    redacted,
    proof: proof && toProof(proof, names),
  };
}

function hasRedaction(proof: Proof): boolean {
  return proof.redacted || proof.steps.some((step) => step.redacted || (step.proof !== undefined && hasRedaction(step.proof)));
}

function drawProof(proof: Proof, depth: number, prefix: string): string[] {
  const { condition, missingContext, shownBefore, redacted } = proof;
  const notes = [condition && `if ${condition}`, needs(missingContext), shownBefore && 'shown before', redacted && 'redacted'];
  const title = `${prefix}${proof.resource}#${proof.permission}`;
  return [line(depth, title, proof.verdict, notes), ...proof.steps.flatMap((step) => drawStep(step, depth + 1))];
}

function drawStep(step: Step, depth: number): string[] {
  const { relationship: it, expired, values, missingContext, proof } = step;
  const prefix = step.excludes ? 'unless ' : '';
  const title = it ? `${it.resource}#${it.relation}@${it.subject}` : (step.call ?? (step.redacted && '(redacted)'));
  if (!title) return proof ? drawProof(proof, depth, prefix) : [];
  const notes = [it?.caveat && `with ${it.caveat}`, expired && 'expired', values.join(', '), needs(missingContext)];
  return [line(depth, prefix + title, step.verdict, notes), ...(proof ? drawProof(proof, depth + 1, '') : [])];
}

function needs(missing: readonly string[]): string | false {
  return missing.length > 0 && `needs ${missing.join(', ')}`;
}

/** `title: verdict (note; note)`, on one line whatever the ids and values contain. */
function line(depth: number, title: string, verdict: Verdict | undefined, notes: (string | false | undefined)[]): string {
  const noted = notes.filter(Boolean).join('; ');
  const text = '  '.repeat(depth) + title + (verdict ? `: ${verdict}` : '') + (noted ? ` (${noted})` : '');
  return text.replace(UNPRINTABLE, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
