import type { ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import {
  PAGE,
  RELEASE_FILE_PROTOCOL,
  RELEASES_PROTOCOL,
} from '../../../protocol/replication/preload/messages.ts';
import { revise } from '../../../protocol/replication/preload/preload.ts';
import { failure } from '../../../protocol/replication/preload/progress.ts';
import { founder, START } from '../../property/consensus/decision/cluster.ts';
import { codecTarget, type Target } from '../target.ts';

const place = { id: '0123456789ab', site: 'shop' as SiteId, index: 3, revision: START };
const hash = 'ab'.repeat(32);
const terms = { files: 2, bytes: 9, region: undefined, at: START, until: START, isCancelled: false };
const release = revise(undefined, { ...place, ...terms, issuer: founder(1).pop }, START);
const examples = [{ ...failure('not-found', 'status 404'), index: 1 }];
const report = { pages: 1, held: 1, expiring: 0, failed: 1, bytes: 4, proof: hash, examples };

export const releaseTargets: readonly Target[] = [
  codecTarget('releases', RELEASES_PROTOCOL.request, [{ id: place.id, releases: [release] }]),
  codecTarget('release-reports', RELEASES_PROTOCOL.reply, [
    { room: { bytes: 9, replicas: 9 }, pendingBytes: 1, bytesPerSecond: 1, releases: [{ release, report }] },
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
  codecTarget('release-place', RELEASE_FILE_PROTOCOL.request, [place]),
  codecTarget('release-file', RELEASE_FILE_PROTOCOL.reply, [
    { kind: 'held', variant: '', size: 4 },
    { kind: 'failed', failure: failure('wrong-hash', hash) },
    { kind: 'pending' },
  ]),
];
