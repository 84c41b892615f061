// What the client's calls return.

export interface Decision {
  /** False for a conditional answer too. */
  readonly allowed: boolean;
  /** If the answer was conditional: the caveat parameters that the context lacks. */
  readonly missingContext: readonly string[];
  readonly zookie: string;
}

export interface Written {
  /** The first state with the write. Pass it as `atLeast`. */
  readonly zookie: string;
  /** After a write that waited: up to 100 edges that run with `--max-staleness`. No write waits for these. */
  readonly unawaitedEdges: readonly string[];
}

export interface DeletedObject extends Written {
  readonly deleted: number;
  /** The number of deleted relationships that denied access, by relation: `{ 'document#banned': 1 }`. */
  readonly liftedRestrictions: Readonly<Record<string, number>>;
  /** The object is deleted, but its restrictions could not be listed. */
  readonly restrictionsUnknown: boolean;
}

export interface Suspended extends Written {
  /** Subjects that no relationship names, which may be misspelled. They are suspended too. */
  readonly unknownSubjects: readonly string[];
  /** Subjects that an earlier suspension keeps suspended beyond `until`. */
  readonly longerSuspended: readonly string[];
}

export interface Resumed extends Written {
  readonly ended: number;
  /** The number of suspensions that still hold, such as those of other origins. */
  readonly remaining: number;
}

/** The results of a lookup, for `for await`. Each iteration reads the list anew, and throws if it cannot go on. */
export class List<T> implements AsyncIterable<T> {
  readonly #read: () => AsyncIterator<T>;

  /** @internal */
  constructor(read: () => AsyncIterator<T>) {
    this.#read = read;
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    return this.#read();
  }

  toArray(): Promise<T[]> {
    return Array.fromAsync(this);
  }
}
