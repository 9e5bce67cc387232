import type { ResourceKey, SiteId } from '../../../protocol/ids.ts';
import { PAGE, RELEASE_FILE_PROTOCOL, RELEASES_PROTOCOL } from '../../../protocol/release/messages.ts';
import { failure } from '../../../protocol/release/progress.ts';
import { revise } from '../../../protocol/release/release.ts';
import type { Codec } from '../../../protocol/wire/codec.ts';
import { founder, START } from '../../property/decision/cluster.ts';
import { roundTrip, type Target } from '../target.ts';

const place = { id: '0123456789ab', site: 'shop' as SiteId, index: 3, revision: START };
const hash = 'ab'.repeat(32);
const terms = { files: 2, bytes: 9, region: undefined, at: START, until: START, isCancelled: false };
const release = revise(undefined, { ...place, ...terms, issuer: founder(1).pop }, START);
const examples = [{ ...failure('not-found', 'status 404'), index: 1 }];
const report = { pages: 1, held: 1, expiring: 0, failed: 1, bytes: 4, proof: hash, examples };

const target = <T>(name: string, codec: Codec<T>, values: readonly NoInfer<T>[]): Target => ({
  name,
  shape: 'messagepack',
  seeds: values.map((value) => codec.encode(value)),
  run: roundTrip(codec.decode, codec.encode),
});

export const releaseTargets: readonly Target[] = [
  target('releases', RELEASES_PROTOCOL.request, [{ id: place.id, releases: [release] }]),
  target('release-reports', RELEASES_PROTOCOL.reply, [
    { room: { bytes: 9, replicas: 9 }, pendingBytes: 1, bytesPerSecond: 1, releases: [{ release, report }] },
  ]),
  target('release-page', PAGE, [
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
  target('release-place', RELEASE_FILE_PROTOCOL.request, [place]),
  target('release-file', RELEASE_FILE_PROTOCOL.reply, [
    { kind: 'held', variant: '', size: 4 },
    { kind: 'failed', failure: failure('wrong-hash', hash) },
    { kind: 'pending' },
  ]),
];
