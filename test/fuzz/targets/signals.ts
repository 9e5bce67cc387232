import { readPost } from '../../../node/ingest/signals/jetstream.ts';
import { SignalValidator } from '../../../node/ingest/signals/validator.ts';
import type { RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { SIGNAL_TOPIC } from '../../../protocol/demand/signal.ts';
import { Names } from '../../../protocol/sites/resources.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { key16, START } from '../../property/consensus/decision/cluster.ts';
import { StepClock } from '../../support/step-clock.ts';
import { published } from '../cluster.ts';
import { bytesOf, mustHold, type Target, textOf } from '../target.ts';

const region = 'eu' as RegionId;
const site = 'www' as SiteId;
const clock = new StepClock();
const validator = new SignalValidator({
  sites: new Sites({
    sites: [
      {
        id: site,
        hosts: ['www.example.net'],
        origin: 'http://origin.invalid',
        secret: new Uint8Array(32),
        allow: ['*'],
        private: false,
        shield: 'home',
        prefetch: true,
        cutOff: 'revalidate',
        normalise: { dropParameters: ['utm_*'], sortParameters: true, ignoreQuery: false },
      },
    ],
  }),
  names: new Names(),
  regions: () => [region],
  horizonMs: () => 7_200_000,
  clock,
  demand: { speed: 1, now: () => clock.now(), at: (real) => real },
  metrics: { count: () => undefined, gauge: () => undefined, observe: () => undefined },
  deliver: (signals) => {
    for (const { key16: key } of signals) mustHold(/^[0-9a-f]{32}$/.test(key), 'invalid key16');
  },
});

const post = JSON.stringify({
  did: 'did:plc:a',
  time_us: 1_700_000_000_000_000,
  kind: 'commit',
  commit: {
    operation: 'create',
    collection: 'app.bsky.feed.post',
    rkey: '3l',
    record: {
      text: 'look',
      embed: { $type: 'app.bsky.embed.external', external: { uri: 'https://www.example.net/a' } },
      facets: [{ features: [{ $type: 'app.bsky.richtext.facet#link', uri: 'https://www.example.net/b' }] }],
    },
  },
});

/** Signals from social feeds, webhooks and other PoPs. */
export const signalTargets: readonly Target[] = [
  {
    name: 'signal',
    shape: 'messagepack',
    seeds: [
      SIGNAL_TOPIC.message.encode([
        { way: 'rpc', key16: key16(1), site, strength: 4, at: START, region },
        { way: 'webhook', key16: key16(2), site, strength: 1, at: START, region: undefined },
      ]),
    ],
    run: published(SIGNAL_TOPIC),
  },
  {
    name: 'signal-url',
    shape: 'text',
    seeds: ['https://www.example.net/a?b=1&utm_source=x', 'http://www.example.net:80/%2e/', '/a'].map(
      bytesOf,
    ),
    run: (input) => validator.take('fuzz', [{ url: textOf(input), strength: 1 }])[0],
  },
  {
    name: 'jetstream-post',
    shape: 'text',
    seeds: [bytesOf(post)],
    words: ['"external"', '"facets"', '"features"', '"uri"', '"record"', '"commit"', 'null', '[]'],
    run(input) {
      const read = readPost(textOf(input));
      mustHold(read === undefined || read.links.length <= 8, 'too many links in a post');
      return read === undefined ? 'other' : read.links.length;
    },
  },
];
