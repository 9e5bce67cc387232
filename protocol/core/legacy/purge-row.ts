import { hash } from 'node:crypto';
import * as v from 'valibot';
import type { PopId } from '../ids.ts';
import { decode } from '../wire/codec.ts';
import { bytes, popId, uint } from '../wire/schemas.ts';

const KINDS = ['url', 'tag', 'prefix'] as const;

/** `[0, body, signature]` of a purge, or `[1, count, sum]` */
const ROW = {
  name: 'purge row 1',
  maxBytes: 1_024,
  depth: 1,
  elements: 8,
  schema: v.union([
    v.strictTuple([v.literal(0), bytes(512), bytes(64, 64)]),
    v.strictTuple([v.literal(1), uint(), bytes(8, 8)]),
  ]),
};

/** `[1, issuer, seq, kind, site, scope, length, soft, time, counter]` */
const BODY = {
  name: 'purge 1',
  maxBytes: 512,
  depth: 1,
  elements: 16,
  schema: v.strictTuple([
    v.literal(1),
    popId,
    uint(),
    v.picklist([0, 1, 2]),
    bytes(8, 8),
    bytes(16, 16),
    uint(8_192),
    uint(1),
    uint(),
    uint(),
  ]),
};

/** A purge in the shape of a notice. Its signature is not valid for a notice, and its prefix is not shortened. */
export interface Purge1 {
  readonly issuer: PopId;
  readonly seq: number;
  readonly kind: 'purge';
  readonly body: {
    readonly target: {
      readonly kind: (typeof KINDS)[number];
      readonly site: string;
      readonly scope: string;
      readonly length: number;
    };
    readonly soft: boolean;
  };
  readonly id: string;
  readonly bytes: Uint8Array;
  readonly signature: Uint8Array;
}

/** The number of stored purges, and the exclusive or of their ids. */
export interface PurgeSummary1 {
  readonly kind: 'summary';
  readonly count: number;
  readonly sum: bigint;
}

/** Reads a row of the table of notices in version 1, when it had only purges. Throws `WIRE_*`. */
export function readPurgeRow1(data: Uint8Array): Purge1 | PurgeSummary1 {
  const row = decode(data, ROW);
  if (row[0] === 1) return { kind: 'summary', count: row[1], sum: Buffer.from(row[2]).readBigUInt64BE() };
  const [, body, signature] = row;
  const [, issuer, seq, kind, site, scope, length, soft] = decode(body, BODY);
  return {
    issuer,
    seq,
    kind: 'purge',
    body: {
      target: { kind: KINDS[kind], site: site.toHex(), scope: scope.toHex(), length },
      soft: soft === 1,
    },
    id: hash('sha256', body).slice(0, 16),
    bytes: body,
    signature,
  };
}
