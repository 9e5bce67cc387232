import * as v from 'valibot';
import type { ResourceKey, SiteId } from '../ids.ts';
import type { Replica } from '../replica.ts';
import { decode } from '../wire/codec.ts';
import { blobHash, key16, popId, rows, text, uint } from '../wire/schemas.ts';

const SOURCES = ['client', 'plan', 'speculative'] as const;

const RECORD = {
  name: 'replica record 1',
  maxBytes: 1 << 20,
  depth: 4,
  elements: 40_000,
  schema: v.strictTuple([
    v.literal(1),
    text(65_536),
    key16,
    text(256),
    text(65_536),
    uint(999),
    rows(v.strictTuple([text(65_536), text(1 << 20)]), 2_000),
    blobHash,
    uint(),
    v.number(),
    v.number(),
    rows(v.strictTuple([popId, uint()]), 4_096),
    rows(text(4_096), 4_000),
    v.strictTuple([uint(), uint(2 ** 32 - 1), popId]),
    v.picklist([0, 1, 2]),
    uint(),
    uint(),
  ]),
};

/**
 * Reads a replica record of version 1, which has no provenance. Its `content` is the SHA-256 of the whole body, and so
 * differs from today's hash if the body has several chunks. Throws `WIRE_*`.
 */
export function readReplicaRecord1(bytes: Uint8Array): Replica {
  const [, key, id, site, variant, status, headers, content, size, ...rest] = decode(bytes, RECORD);
  const [requestedAt, receivedAt, fence, tags, [time, counter, pop], source, group, rules] = rest;
  return {
    key: key as ResourceKey,
    key16: id,
    site: site as SiteId,
    variant,
    status,
    headers,
    content,
    size,
    requestedAt,
    receivedAt,
    fence: new Map(fence),
    tags,
    version: { time, counter, pop },
    source: SOURCES[source],
    group,
    rules,
  };
}
