import type { ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import {
  PAGE,
  PRELOAD_FILE_PROTOCOL,
  PRELOADS_PROTOCOL,
} from '../../../protocol/replication/preload/messages.ts';
import { revise } from '../../../protocol/replication/preload/preload.ts';
import { failure } from '../../../protocol/replication/preload/progress.ts';
import { founder, START } from '../../property/consensus/decision/cluster.ts';
import { codecTarget, type Target } from '../target.ts';

const place = { id: '0123456789ab', site: 'shop' as SiteId, index: 3, revision: START };
const hash = 'ab'.repeat(32);
const terms = { files: 2, bytes: 9, region: undefined, at: START, until: START, isCancelled: false };
const preload = revise(undefined, { ...place, ...terms, issuer: founder(1).pop }, START);
const examples = [{ ...failure('not-found', 'status 404'), index: 1 }];
const report = { pages: 1, held: 1, expiring: 0, failed: 1, bytes: 4, proof: hash, examples };

export const preloadTargets: readonly Target[] = [
  codecTarget('releases', PRELOADS_PROTOCOL.request, [{ id: place.id, preloads: [preload] }]),
  codecTarget('release-reports', PRELOADS_PROTOCOL.reply, [
    {
      room: { bytes: 9, replicas: 9 },
      pendingBytes: 1,
      bytesPerSecond: 1,
      preloads: [{ preload, report }],
    },
  ]),
  codecTarget('release-page', PAGE, [
    [
      {
        key: 'shop.example/a' as ResourceKey,
        isHttps: true,
        hash,
        accept: undefined,
        acceptEncoding: 'gzip',
      },
    ],
  ]),
  codecTarget('release-place', PRELOAD_FILE_PROTOCOL.request, [place]),
  codecTarget('release-file', PRELOAD_FILE_PROTOCOL.reply, [
    { kind: 'held', variant: '', size: 4 },
    { kind: 'failed', failure: failure('wrong-hash', hash) },
    { kind: 'pending' },
  ]),
];
