import * as v from 'valibot';
import { PresageError } from '../core/errors.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { record } from '../core/wire/fields.ts';
import { within } from '../core/wire/limits.ts';
import type { Value } from '../core/wire/packing.ts';
import { text, uint } from '../core/wire/schemas.ts';
import type { Notice, NoticeKind } from '../purge/notices/notice.ts';

export type TextRecordNotice = Notice<TextRecord>;

/**
 * Longest life of a record, ms. A certificate authority looks within that time; other records belong in a zone file.
 */
export const TEXT_RECORD_LIFE_MS = 24 * 3_600_000;
/** Maximum difference between the clocks of PoPs, ms, as for certificates. */
const CLOCK_TOLERANCE_MS = 5 * 60_000;
/** Maximum size of a value. Those of DNS-01 have 43 characters. */
export const TEXT_VALUE_BYTES = 512;
const NAME_CHARACTERS = 253;
/** Records of the whole cluster, bounded because each may live for a day. */
export const MAX_TEXT_RECORDS = 1_024;
/** Records of one issuer, so that a faulty PoP leaves room for the others. */
export const MAX_OF_ISSUER = MAX_TEXT_RECORDS / 4;
/** Records of one name. An ACME client sets two values: for the name and its wildcard. */
const MAX_OF_NAME = 16;

const NAME = /^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

const recordRow = record({
  /** In lower case, without the final dot. */
  name: v.pipe(text(NAME_CHARACTERS, 1), v.regex(NAME, 'domain name')),
  value: v.pipe(
    text(TEXT_VALUE_BYTES),
    v.check((value) => Buffer.byteLength(value) <= TEXT_VALUE_BYTES, 'value too long'),
  ),
  /** Unix ms. */
  expiresAt: uint(),
});
/**
 * A short-lived TXT record of the cluster, such as an ACME client sets for DNS-01 (RFC 8555 §8.4). If it is set again,
 * the latest expiry counts. It cannot be deleted earlier.
 */
export type TextRecord = Value<typeof recordRow>;

const RECORD = messageCodec('text record', within(800, recordRow));

/** Validates a record that an operator sets. Throws `RPC_PARAMS`. */
export function textRecord({ name, value, expiresAt }: TextRecord): TextRecord {
  const normalized = { name: name.toLowerCase().replace(/\.$/, ''), value, expiresAt };
  try {
    return RECORD.decode(RECORD.encode(normalized));
  } catch (error) {
    throw new PresageError('RPC_PARAMS', `dns set ${name}: ${(error as Error).message}`, {}, error);
  }
}

/** Whether a name is in a zone. Both may have upper case and a final dot. The root zone contains every name. */
export function isInZone(name: string, zone: string): boolean {
  const bare = (one: string) => one.toLowerCase().replace(/\.$/, '');
  const apex = bare(zone);
  return apex === '' || bare(name) === apex || bare(name).endsWith(`.${apex}`);
}

/** May return a promise that resolves when the record is served. It must not reject. */
type Listener = (record: TextRecord) => unknown;

/** The short-lived records of the cluster, of which the DNS server is notified. */
export class TextRecords implements NoticeKind<TextRecord> {
  readonly name = 'text';
  readonly outlivesCertificate = false;
  readonly encode = RECORD.encode;
  readonly decode = RECORD.decode;
  readonly #notices = new Map<string, TextRecordNotice>();
  readonly #listeners = new Set<Listener>();
  /** Notices whose records the listeners do not serve yet, by id. */
  readonly #unserved = new Map<string, Promise<unknown>>();

  get size(): number {
    return this.#notices.size;
  }

  /** Returns the notices with records of this name. They may have expired moments ago. */
  named(name: string): TextRecordNotice[] {
    return [...this.#notices.values()].filter(({ body }) => body.name === name);
  }

  /** Calls `listener` for every record now, and for each new one. Returns a function that ends this. */
  watch(listener: Listener): () => void {
    this.#listeners.add(listener);
    for (const { body } of this.#notices.values()) listener(this.#longest(body));
    return () => void this.#listeners.delete(listener);
  }

  /** Resolves when the records of these notices are served, by default all. Undefined if there is nothing to wait for. */
  whenServed(ids: readonly string[] = [...this.#unserved.keys()]): Promise<unknown> | undefined {
    const pending = ids.flatMap((id) => this.#unserved.get(id) ?? []);
    return pending.length > 0 ? Promise.all(pending) : undefined;
  }

  /** Throws `WIRE_STALE`, `WIRE_FUTURE` or `WIRE_TOO_MANY`. */
  checkLimits(notice: TextRecordNotice, now: number): void {
    const { name, expiresAt } = notice.body;
    if (expiresAt <= now) throw new PresageError('WIRE_STALE', `the record of ${name} has expired`);
    if (livesTooLong(expiresAt, now))
      throw new PresageError('WIRE_FUTURE', `the record of ${name} would live too long`);
    if (this.#notices.has(keyOf(notice))) return;
    const others = [...this.#notices.values()];
    const ofIssuer = others.filter(({ issuer }) => issuer === notice.issuer).length;
    const ofName = others.filter(({ body }) => body.name === name).length;
    if (others.length >= MAX_TEXT_RECORDS || ofIssuer >= MAX_OF_ISSUER || ofName >= MAX_OF_NAME)
      throw new PresageError('WIRE_TOO_MANY', 'too many records are set already; they go as they expire');
  }

  apply(notice: TextRecordNotice): readonly TextRecordNotice[] | undefined {
    const key = keyOf(notice);
    const earlier = this.#notices.get(key);
    if (earlier && !livesLonger(notice, earlier)) return undefined;
    this.#notices.set(key, notice);
    const served = Promise.all([...this.#listeners].map((listener) => listener(this.#longest(notice.body))));
    this.#unserved.set(
      notice.id,
      served.finally(() => this.#unserved.delete(notice.id)),
    );
    return earlier ? [earlier] : [];
  }

  /** Of equal records that several PoPs have set, the one that expires last. */
  #longest(record: TextRecord): TextRecord {
    const equal = [...this.#notices.values()].filter(
      ({ body: { name, value } }) => name === record.name && value === record.value,
    );
    return { ...record, expiresAt: Math.max(...equal.map(({ body }) => body.expiresAt)) };
  }

  expire(now: number): readonly TextRecordNotice[] {
    const expired = [...this.#notices.values()].filter(({ body }) => !isAlive(body.expiresAt, now));
    for (const notice of expired) this.#notices.delete(keyOf(notice));
    return expired;
  }
}

const livesTooLong = (expiresAt: number, now: number): boolean =>
  expiresAt > now + TEXT_RECORD_LIFE_MS + CLOCK_TOLERANCE_MS;

/** A record that was dated by a wrong clock ends when that is corrected. No other PoP would accept it. */
const isAlive = (expiresAt: number, now: number): boolean => expiresAt > now && !livesTooLong(expiresAt, now);

const keyOf = ({ issuer, body: { name, value } }: TextRecordNotice): string => `${issuer} ${name} ${value}`;

/** Compares ids if both expire at the same time, so that all PoPs keep the same notice. */
const livesLonger = (one: TextRecordNotice, other: TextRecordNotice): boolean =>
  one.body.expiresAt === other.body.expiresAt ? one.id > other.id : one.body.expiresAt > other.body.expiresAt;
