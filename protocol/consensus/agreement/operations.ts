import type { PopId } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import { JOIN_FRESH_MS } from './limits.ts';

/** Maximum number of join requests that wait. */
const JOIN_REQUESTS = 64;
/** Maximum number of this PoP's operations that wait. */
const OWN = 16;
/** Number of heights for which a leave request is proposed, unless it is decided earlier. */
const LEAVE_REQUEST_HEIGHTS = 8;
/** Maximum size of a leave request, bytes. The limit stops one member from crowding out the requests of others. */
const LEAVE_REQUEST_BYTES = 256;

/** The request of another PoP: to leave if it is a member, otherwise to join. */
interface PeerRequest {
  readonly operation: Uint8Array;
  /** When it arrived, ms. A join request expires after `JOIN_FRESH_MS`; the PoP repeats it until it is admitted. */
  readonly at: number;
  /** Of a leave request, the height at which it expires. */
  readonly until: number | undefined;
}

const nameOf = (operation: Uint8Array): string => Buffer.from(operation).toString('latin1');

/**
 * Operations that this PoP includes in its proposals until they are decided: its own, and the newest leave or join
 * request of each other PoP. The requests are in random order, so that invalid ones cannot crowd out the rest.
 */
export class PendingOperations {
  readonly #random: Random;
  readonly #requests = new Map<PopId, PeerRequest>();
  /** This PoP's operations by purpose. */
  readonly #own = new Map<string, Uint8Array>();
  #carried: readonly Uint8Array[] = [];

  constructor(random: Random) {
    this.#random = random;
  }

  /** Adds an operation of this PoP, in place of one with the same purpose. Returns false if too many wait. */
  add(operation: Uint8Array, purpose: string = nameOf(operation)): boolean {
    if (!this.#own.has(purpose) && this.#own.size >= OWN) return false;
    this.#own.set(purpose, operation);
    return true;
  }

  /** Adds the leave request of a member or the join request of another PoP. */
  receive(from: PopId, operation: Uint8Array, isMember: boolean, height: number, now: number): void {
    if (isMember) {
      if (operation.length > LEAVE_REQUEST_BYTES) return;
    } else if (!this.#requests.has(from) && this.#joinRequests() >= JOIN_REQUESTS) return;
    const until = isMember ? height + LEAVE_REQUEST_HEIGHTS : undefined;
    this.#requests.set(from, { operation, at: now, until });
  }

  /** Operations for the next proposal, those of this PoP first. */
  waiting(height: number, now: number): Uint8Array[] {
    const others: Uint8Array[] = [];
    for (const [pop, { operation, at, until }] of this.#requests) {
      const isExpired = until === undefined ? now - at >= JOIN_FRESH_MS : height >= until;
      if (isExpired) this.#requests.delete(pop);
      else others.splice(Math.floor(this.#random.float() * (others.length + 1)), 0, operation);
    }
    return [...this.#own.values(), ...others];
  }

  /** Records which operations this PoP's proposal contains. */
  carried(operations: readonly Uint8Array[]): void {
    this.#carried = operations;
  }

  /** Removes the operations of this PoP's proposal, because it was included. */
  included(): void {
    this.decided(this.#carried);
  }

  /** Removes decided operations. Join requests stay until they expire. */
  decided(operations: readonly Uint8Array[]): void {
    if (this.#own.size === 0 && this.#requests.size === 0) return;
    const names = new Set(operations.map(nameOf));
    for (const [purpose, operation] of this.#own) {
      if (names.has(nameOf(operation))) this.#own.delete(purpose);
    }
    for (const [pop, { operation, until }] of this.#requests) {
      if (until !== undefined && names.has(nameOf(operation))) this.#requests.delete(pop);
    }
  }

  #joinRequests(): number {
    let count = 0;
    for (const { until } of this.#requests.values()) if (until === undefined) count += 1;
    return count;
  }
}
