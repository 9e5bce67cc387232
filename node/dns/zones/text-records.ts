import { PresageError } from '../../../protocol/core/errors.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import { keyOfText, keyText, type NameKey, parentAt } from '../records/name.ts';
import { TYPE, textRdata } from '../records/rdata.ts';
import { type RecordSet, recordSet } from '../records/record-set.ts';
import type { Zones } from './zone.ts';

/** Limits on names and on values per name. An ACME client sets one or two values for each name in a certificate. */
const MAX_NAMES = 1024;
const MAX_VALUES = 16;
/** The TTL is short so that resolvers see the second value that validating a wildcard adds to the same name. */
const ANSWER_TTL_SECONDS = 5;

interface Text {
  readonly value: string;
  readonly expiresAtMs: number;
}

/**
 * Short-lived TXT records, for example for ACME DNS-01 challenges (RFC 8555 §8.4). A name can have several values,
 * which expire separately.
 */
export class ZoneTextRecords {
  readonly #names = new Map<NameKey, { texts: Text[]; set: RecordSet; untilMs: number }>();

  /** For each name, the number of its descendants that have records. */
  readonly #below = new Map<NameKey, number>();

  get size(): number {
    return this.#names.size;
  }

  /**
   * Adds a value or changes its expiry (Unix ms). Throws `RPC_PARAMS` if the name is outside `zones` or a limit is
   * reached.
   */
  put(name: string, value: string, expiresAtMs: number, zones: Zones, nowMs: number): void {
    const fail = (why: string) => new PresageError('RPC_PARAMS', `dns set ${name}: ${why}`);
    const key = keyOfText(name);
    if (!zones.zoneOf(key)) throw fail('the name is not in a zone of this PoP');
    this.#expire(nowMs);
    const texts = (this.#names.get(key)?.texts ?? []).filter((text) => text.value !== value);
    if (expiresAtMs > nowMs) {
      if (texts.length >= MAX_VALUES) throw fail(`the name already has ${MAX_VALUES} values`);
      if (!this.#names.has(key) && this.#names.size >= MAX_NAMES)
        throw fail(`the limit of ${MAX_NAMES} names is reached`);
      texts.push({ value, expiresAtMs });
    }
    this.#store(key, texts);
  }

  *unexpired(nowMs: number): Generator<{ name: string; value: string; expiresAtMs: number }> {
    for (const [key, { texts }] of this.#names) {
      for (const { value, expiresAtMs } of texts)
        if (expiresAtMs > nowMs) yield { name: `${keyText(key)}.`, value, expiresAtMs };
    }
  }

  /** Returns the unexpired records of a name. The object stays the same until the records change. */
  get(key: NameKey, nowMs: number): RecordSet | undefined {
    const entry = this.#names.get(key);
    if (!entry || nowMs < entry.untilMs) return entry?.set;
    return this.#store(
      key,
      entry.texts.filter(({ expiresAtMs }) => expiresAtMs > nowMs),
    );
  }

  /** Whether a descendant has unexpired records, which makes this name exist too (RFC 8020). */
  isAbove(key: NameKey, nowMs: number): boolean {
    if (!this.#below.has(key)) return false;
    this.#expire(nowMs);
    return this.#below.has(key);
  }

  #expire(nowMs: number): void {
    for (const key of [...this.#names.keys()]) this.get(key, nowMs);
  }

  #count(key: NameKey, by: 1 | -1): void {
    for (let at = parentAt(key); at < key.length; at = parentAt(key, at)) {
      const above = key.slice(at);
      addCount(this.#below, above, by);
    }
  }

  #store(key: NameKey, texts: Text[]): RecordSet | undefined {
    if (texts.length === 0) {
      if (this.#names.delete(key)) this.#count(key, -1);
      return undefined;
    }
    if (!this.#names.has(key)) this.#count(key, 1);
    const set = recordSet(
      TYPE.TXT,
      ANSWER_TTL_SECONDS,
      texts.map(({ value }) => textRdata(value)),
    );
    this.#names.set(key, { texts, set, untilMs: Math.min(...texts.map(({ expiresAtMs }) => expiresAtMs)) });
    return set;
  }
}
