import type { LookupAddress } from 'node:dns';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { Io } from './io.ts';

// A resolver's failure is not that of the server whose name it was asked for. So the addresses of the last answer are used
// while the resolver is silent or fails (RFC 8767).
//
// - Each connection still asks, so a changed address is followed as soon as the resolver answers.
// - "No such name" is an answer, and ends the last addresses.

/** Time that a lookup gets before the last addresses are used, real ms. */
const PATIENCE_MS = 500;
/**
 * Age up to which further connections share a lookup in progress, real ms. Node runs only a few at a time, so those of a crowd
 * would exceed the timeout. It grows with the time without an answer, because hanging lookups delay those of other names.
 */
const SHARED_MS = { min: 1_000, max: 30_000 };
const NAMES_MAX = 4_096;

/** A question to the resolver. Neither promise needs a handler. */
export interface NameLookup {
  /** The resolver's answer, however long it takes. */
  readonly answer: Promise<LookupAddress[]>;
  /** That answer, or the last addresses if it is late or fails. */
  readonly usable: Promise<LookupAddress[]>;
}

/** Times are of `Io.now`. */
interface Name {
  /** Undefined if the name does not exist, or has never been answered. */
  addresses?: LookupAddress[] | undefined;
  /** Start of the newest lookup that was answered, and of the first one after it. */
  answeredAt?: number;
  unansweredSince?: number | undefined;
  running?: (NameLookup & { readonly sharedUntil: number }) | undefined;
}

/** Whether the error of a lookup says that the name has no address. Any other says nothing about the name. */
export const isUnknownName = (error: unknown): boolean =>
  (error as NodeJS.ErrnoException).code === 'ENOTFOUND';

/** Looks up the names of origins, of the hosts to which they refer, and of the outgoing proxy. */
export class Resolver {
  readonly #io: Io;
  readonly #names = new BoundedMap<string, Name>(NAMES_MAX);

  constructor(io: Io) {
    this.#io = io;
  }

  /** Whether a name has addresses that would outlast a failure of the resolver. */
  knows(host: string): boolean {
    return this.#names.get(host)?.addresses !== undefined;
  }

  lookUp(host: string): NameLookup {
    const name = this.#names.get(host) ?? {};
    this.#names.set(host, name);
    const now = this.#io.now();
    if (name.running && now < name.running.sharedUntil) return name.running;
    name.unansweredSince ??= now;
    // Without last addresses, clients wait for this lookup, so one that hangs must not fail later ones too.
    const silentMs = name.addresses ? now - name.unansweredSince : 0;
    const answer = this.#ask(host, name, now).finally(() => {
      if (name.running?.answer === answer) name.running = undefined;
    });
    const sharedUntil = now + Math.min(Math.max(silentMs, SHARED_MS.min), SHARED_MS.max);
    name.running = { answer, usable: this.#orLast(answer, name), sharedUntil };
    return name.running;
  }

  async #ask(host: string, name: Name, startedAt: number): Promise<LookupAddress[]> {
    const note = (addresses: LookupAddress[] | undefined): void => {
      if (startedAt < (name.answeredAt ?? startedAt)) return;
      Object.assign(name, { addresses, answeredAt: startedAt, unansweredSince: undefined });
    };
    try {
      const addresses = await this.#io.lookup(host);
      note(addresses);
      return addresses;
    } catch (error) {
      if (isUnknownName(error)) note(undefined);
      throw error;
    }
  }

  #orLast(answer: Promise<LookupAddress[]>, name: Name): Promise<LookupAddress[]> {
    const { promise, resolve, reject } = Promise.withResolvers<LookupAddress[]>();
    const late = this.#io.timer(PATIENCE_MS, () => name.addresses && resolve(name.addresses)).unref();
    answer
      .then(resolve, (error) => (name.addresses ? resolve(name.addresses) : reject(error)))
      .finally(() => this.#io.cancel(late));
    promise.catch(() => undefined);
    return promise;
  }
}

const resolvers = new WeakMap<Io, Resolver>();

/** Returns the resolver of a thread. All its connections share it, whatever their port, their site or their purpose. */
export function resolverOf(io: Io): Resolver {
  const resolver = resolvers.getOrInsertComputed(io, () => new Resolver(io));
  return resolver;
}
