import type { LookupAddress } from 'node:dns';
import { chooseNeighbors } from '../../../protocol/cluster/membership/topology.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';

/** Bounds of the exponential backoff between dials, ms. Jitter multiplies each delay by 0.5 to 1.5. */
export const FIRST_DELAY_MS = 500;
export const LAST_DELAY_MS = 30_000;
/**
 * Extra delay before the PoP with the greater id dials, ms. Two PoPs discover each other at the same time; the delay
 * avoids a second connection.
 */
const COURTESY_MS = 750;

interface Target {
  /** For a bootstrap address without a peer id, undefined until the first connection. */
  pop: PopId | undefined;
  addresses: readonly string[];
  readonly isBootstrap: boolean;
  attempt: number;
  dialing: boolean;
  cancel: (() => void) | undefined;
}

export interface DialerDeps extends Pick<World, 'clock' | 'log' | 'random'> {
  /** Opens a connection, waits for admission and returns the peer's id. */
  readonly dial: (address: string, pop: PopId | undefined) => Promise<PopId>;
  readonly lookup: (host: string) => Promise<readonly LookupAddress[]>;
  readonly isConnected: (pop: PopId) => boolean;
}

/** Number of attempts in which a bootstrap address must lead to the PoP that it led to before. */
const PINNED_ATTEMPTS = 2;

const NAMED = /^\/dns([46])?\/([^/]+)(.*)$/;
/** Maximum number of addresses of one name that are dialed in an attempt. The PoPs there know the others. */
const NAMED_DIALS_MAX = 8;

const PEER_ID = /\/p2p\/(12D3KooW[1-9A-HJ-NP-Za-km-z]{44})$/;

/** Keeps this PoP connected to the bootstrap addresses and to its neighbors. Retries without limit. */
export class Dialer {
  readonly #self: PopId;
  readonly #deps: DialerDeps;
  /** Targets by bootstrap address or PoP id. */
  readonly #targets = new Map<string, Target>();
  readonly #ownAddresses = new Set<string>();
  #neighbors: ReadonlySet<PopId> | undefined;
  #closed = false;

  constructor(self: PopId, deps: DialerDeps) {
    this.#self = self;
    this.#deps = deps;
  }

  addBootstrap(address: string): void {
    const pop = PEER_ID.exec(address)?.[1] as PopId | undefined;
    if (pop !== this.#self && !this.#targets.has(address)) this.#add(address, pop, [address], 0);
  }

  /** Adds a PoP, or updates its addresses. */
  learn(pop: PopId, addresses: readonly string[]): void {
    if (pop === this.#self) return;
    const present = this.#targets.get(pop);
    if (present) present.addresses = addresses;
    else {
      const jitterMs = FIRST_DELAY_MS * this.#deps.random.float() * 0.2;
      this.#add(pop, pop, addresses, this.#self < pop ? jitterMs : COURTESY_MS + jitterMs);
    }
  }

  /** Removes a PoP that `learn` added. Another PoP may become a neighbor instead. */
  forget(pop: PopId): void {
    this.#targets.get(pop)?.cancel?.();
    this.#targets.delete(pop);
    this.#neighbors = undefined;
    for (const target of this.#targets.values()) this.#schedule(target);
  }

  up(pop: PopId): void {
    for (const target of this.#targetsOf(pop)) {
      target.attempt = 0;
      target.cancel?.();
      target.cancel = undefined;
    }
  }

  down(pop: PopId): void {
    for (const target of this.#targetsOf(pop)) this.#schedule(target);
  }

  /** Ends the backoff of all targets, because a reason for failed dials has ended. */
  retry(): void {
    for (const target of this.#targets.values()) {
      target.cancel?.();
      target.cancel = undefined;
      target.attempt = 0;
      this.#schedule(target);
    }
  }

  /** Dials immediately, regardless of the backoff. Throws `PEER_UNKNOWN`. */
  async reach(pop: PopId): Promise<void> {
    const target = this.#targets.get(pop) ?? this.#targetsOf(pop)[0];
    if (!target || target.addresses.length === 0) throw new PresageError('PEER_UNKNOWN');
    try {
      await this.#dialKnown(target.addresses, pop);
    } catch (error) {
      throw new PresageError('PEER_UNKNOWN', 'the peer cannot be reached', {}, error);
    }
  }

  /** Returns the PoPs to stay connected to. Computed lazily, because hundreds can be discovered in one exchange. */
  neighbors(): ReadonlySet<PopId> {
    if (this.#neighbors) return this.#neighbors;
    const known = new Set([...this.#targets.values()].flatMap(({ pop }) => pop ?? []));
    this.#neighbors = new Set(chooseNeighbors(this.#self, [...known]));
    return this.#neighbors;
  }

  close(): void {
    this.#closed = true;
    for (const target of this.#targets.values()) target.cancel?.();
    this.#targets.clear();
  }

  #targetsOf(pop: PopId): Target[] {
    return [...this.#targets.values()].filter((target) => target.pop === pop);
  }

  #add(key: string, pop: PopId | undefined, addresses: readonly string[], delayMs: number): void {
    const target: Target = {
      pop,
      addresses,
      isBootstrap: key !== pop,
      attempt: 0,
      dialing: false,
      cancel: undefined,
    };
    this.#targets.set(key, target);
    this.#neighbors = undefined;
    this.#schedule(target, delayMs);
  }

  #mayDial({ pop, dialing }: Target): boolean {
    return !this.#closed && !dialing && (pop === undefined || !this.#deps.isConnected(pop));
  }

  #schedule(target: Target, delayMs?: number): void {
    if (target.cancel || !this.#mayDial(target)) return;
    const backoff = Math.min(LAST_DELAY_MS, FIRST_DELAY_MS * 2 ** Math.min(target.attempt, 16));
    target.cancel = this.#deps.clock.after(delayMs ?? backoff * (0.5 + this.#deps.random.float()), () => {
      target.cancel = undefined;
      void this.#dial(target);
    });
  }

  /** Tries one address after the other. In one dial, two silent ones would use up the time of a third. */
  async #dialKnown(addresses: readonly string[], pop: PopId): Promise<PopId> {
    let failure: unknown = new PresageError('PEER_UNKNOWN');
    for (const address of addresses) {
      if (this.#closed) break;
      try {
        return await this.#deps.dial(address, pop);
      } catch (error) {
        failure = error;
      }
    }
    throw failure;
  }

  /** Dials each address of a name by itself, because a headless Service has one for each PoP. Prefers another PoP to this one. */
  async #dialUnknown(address: string): Promise<PopId> {
    const { dial, lookup, random } = this.#deps;
    const [, family, host, rest] = NAMED.exec(address) ?? [];
    if (host === undefined) return dial(address, undefined);
    const all = (await lookup(host))
      .filter((one) => !family || String(one.family) === family)
      .map((one) => `/ip${one.family}/${one.address}${rest}`)
      .filter((one) => !this.#ownAddresses.has(one));
    const first = Math.floor(random.float() * all.length);
    const dials = [...all.slice(first), ...all.slice(0, first)].slice(0, NAMED_DIALS_MAX).map(async (one) => {
      const pop = await dial(one, undefined);
      if (pop !== this.#self) return pop;
      this.#ownAddresses.add(one);
      throw new PresageError('PEER_UNKNOWN', 'the address is that of this PoP');
    });
    return Promise.any(dials).catch(({ errors: [error] }: AggregateError) =>
      error ? Promise.reject(error) : this.#self,
    );
  }

  async #dial(target: Target): Promise<void> {
    if (!this.#mayDial(target) || (target.pop !== undefined && !this.neighbors().has(target.pop))) return;
    target.dialing = true;
    target.attempt += 1;
    try {
      // A PoP with a new key may have replaced the one at a bootstrap address. Admission checks it like any other.
      const [address = ''] = target.addresses;
      const pop = await (target.pop === undefined || (target.isBootstrap && target.attempt > PINNED_ATTEMPTS)
        ? this.#dialUnknown(address.replace(PEER_ID, ''))
        : this.#dialKnown(target.addresses, target.pop));
      if (pop === this.#self) {
        // A bootstrap list that all PoPs share also contains this PoP's address. A name may get further ones.
        if (!NAMED.test(address))
          for (const [key, each] of this.#targets) if (each === target) this.#targets.delete(key);
      } else if (target.pop !== pop) {
        target.pop = pop;
        this.#neighbors = undefined;
      }
    } catch (error) {
      const peer = target.pop ?? target.addresses[0];
      this.#deps.log.debug('dial failed', {
        peer,
        attempt: target.attempt,
        reason: (error as Error).message,
      });
    } finally {
      target.dialing = false;
      if ([...this.#targets.values()].includes(target)) this.#schedule(target);
    }
  }
}
