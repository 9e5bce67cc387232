import { createHash } from 'node:crypto';
import * as v from 'valibot';
import { PURGE_BATCHES } from '../../../actors/invalidation/purge-archive.ts';
import { REPLICA_RECORD, VERSIONS } from '../../../actors/services/storage/tables.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { CALL, frameReader, REPLY } from '../../../node/p2p/network/frames.ts';
import { decodeFrame, encodeFrame } from '../../../node/storage/blobs/format.ts';
import { MARKERS } from '../../../node/storage/markers.ts';
import { recordTable } from '../../../node/storage/record-table.ts';
import { SITE_PERIODS } from '../../../node/storage/site-periods.ts';
import { NEW_FILES } from '../../../node/storage/storage.ts';
import type { TableSpec } from '../../../protocol/core/ports/database.ts';
import { PROGRESS } from '../../../protocol/purge/invalidation/batch.ts';
import { periodOf, SitePeriods } from '../../../protocol/sites/periods.ts';
import { manifestOf } from '../../contract/storage/blobs/contract.ts';
import { founder, START } from '../../property/consensus/decision/cluster.ts';
import { serve } from '../serve.ts';
import { mustHold, roundTrip, type Shape, type Target } from '../target.ts';
import { replica } from './wire.ts';

const shape: Shape = 'messagepack';
const pop = founder(1).pop;

const table = <T>(
  spec: Omit<TableSpec<T>, 'name'> & { readonly name: string },
  seeds: readonly T[],
): Target => ({
  name: `record-${spec.name}`,
  shape,
  seeds: seeds.map(spec.encode),
  maxBytes: 64 * 1024,
  run: roundTrip(spec.decode, spec.encode),
});

const things = recordTable(
  'learned',
  v.object({ id: v.number(), name: v.string(), at: v.map(v.string(), v.number()) }),
);

const manifest = manifestOf(Buffer.alloc(1_300_000, 'body'));
const frame = encodeFrame(manifest, undefined);
const sealed = encodeFrame(manifest, Buffer.alloc(16, 1));
// An old file of the memory tier, with its checksum.
sealed.header.writeUInt8(1, 10);
createHash('sha256')
  .update(sealed.header.subarray(0, 96))
  .update(sealed.table)
  .digest()
  .copy(sealed.header, 96);

/** Checks that frame parsing does not depend on chunk boundaries. */
function readFrames(input: Uint8Array): unknown {
  const read = (size: number): string => {
    const seen: string[] = [];
    const reader = frameReader({
      limit: (kind) => (kind === CALL || kind === REPLY ? 4_096 : undefined),
      begin: (call) => call % 3 !== 0,
      end: (call, kind, payload) => seen.push(`${call} ${kind} ${payload.length}`),
    });
    try {
      for (let at = 0; at < input.length; at += size) reader.push(input.subarray(at, at + size));
    } catch (error) {
      seen.push(String((error as { code?: string }).code));
    }
    return seen.join();
  };
  mustHold(read(3) === read(100_000), 'frames depend on chunk boundaries');
  return undefined;
}
const framed = (length: number, call: number, kind: number) => {
  const bytes = Buffer.alloc(9 + length, 1);
  bytes.writeUInt32BE(length, 0);
  bytes.writeUInt32BE(call, 4);
  bytes[8] = kind;
  return new Uint8Array(bytes);
};

const replicaRecord = table({ ...REPLICA_RECORD, name: 'replicas' }, [
  replica,
  { ...replica, variant: '', source: 'client' },
]);
const replicas: Target = {
  ...replicaRecord,
  run: async (input) => {
    replicaRecord.run(input);
    await serve(REPLICA_RECORD.decode(input));
  },
};

const site = {
  ...readSite({ id: 'shop', hosts: ['h'], origin: 'http://a.test', key: { query: ['a'] } }),
  secret: Buffer.alloc(32),
  accessKeys: [],
};
const movedAt = { real: START, demand: START };

function usePeriods(input: Uint8Array): string {
  const periods = new SitePeriods([[site.id, SITE_PERIODS.decode(input)]]);
  periods.follow([site], 9, movedAt);
  return `${periods.isSetAside(replica)} ${periods.aliasesOf(replica).length}`;
}

/** Records on disk, and stream frames. */
export const storedTargets: readonly Target[] = [
  replicas,
  table(NEW_FILES, [
    {
      isOwn: true,
      listing: {
        index: replica.key,
        key: replica.key,
        at: 1,
        size: 9,
        predecessor: replica.key,
        fields: [['accept', '*/*']],
      },
    },
  ]),
  {
    ...table(SITE_PERIODS, [
      { periods: [{ ...periodOf(site), until: movedAt }, periodOf(site)], version: 2 },
    ]),
    run: usePeriods,
  },
  table(PURGE_BATCHES, [{ signed: [new Uint8Array(8), new Uint8Array(64)], storedAt: START }]),
  table({ ...PROGRESS, name: 'appliedPurges' }, [new Map([[`${pop}.7`, 2]])]),
  table(MARKERS, [
    [
      [
        'a',
        {
          names: ['accept'],
          withheld: [
            { variant: '', isShareable: true, length: 9, fingerprint: '200', cookies: ['a'], fresh: [1, 2] },
          ],
          isMatched: true,
          pausedUntil: START,
        },
      ],
    ],
  ]),
  table(VERSIONS, [
    { content: replica.content, size: 4, validator: '', stamp: replica.version },
    { content: replica.content, size: 4, validator: '11'.repeat(8), stamp: { time: START, counter: 0, pop } },
  ]),
  {
    name: 'record',
    shape,
    seeds: [things.encode({ id: 4, name: 'four', at: new Map([['x', 1]]) })],
    run: (input) => things.decode(input).id,
  },
  {
    name: 'blob-frame',
    shape: 'bytes',
    maxBytes: 16 * 1024,
    seeds: [frame, sealed].map(({ header, table: rows }) => new Uint8Array(Buffer.concat([header, rows]))),
    run: (input) => {
      const bytes = Buffer.from(input);
      return decodeFrame(bytes.subarray(0, 128), bytes.subarray(128), manifest.hash).chunks.length;
    },
  },
  {
    name: 'stream-frames',
    shape: 'bytes',
    maxBytes: 16 * 1024,
    run: readFrames,
    seeds: [framed(5, 1, CALL), framed(100, 2, REPLY), framed(4_096, 3, CALL)],
  },
];
