import * as v from 'valibot';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import { instant as formatInstant, printable } from '../../../platform/terminal.ts';
import { boolean, count, instant, integer, named, text } from '../results/fields.ts';
import { type Naming, namedResource, regionOf } from '../results/names.ts';
import { method } from './method.ts';

/** Expected requests by default: enough for a replica at every PoP of a large cluster. */
const EXPECTED_REQUESTS = 1_000;
const BANDWIDTH_MAX = 1e13;
/** Longest wait until the announcement is on disk, real ms. */
const WRITE_MS = 10_000;

interface Needs extends Pick<Naming, 'names' | 'sites'> {
  readonly actors: Pick<Actors, 'announcer'>;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
}

export const announce = method({
  summary: 'Announce future demand, such as a launch',
  params: v.strictObject({
    url: text('URL of the resource'),
    at: instant('When demand starts, demand time'),
    expect: v.optional(count('Expected requests in the first hour'), EXPECTED_REQUESTS),
    region: v.optional(text('Only demand from this region')),
    bandwidth: v.optional(
      integer(1, BANDWIDTH_MAX, 'Rate of all viewers of a stream together, bytes per second'),
    ),
  }),
  result: v.object({
    ...named,
    at: instant('When demand starts, demand time'),
    stored: boolean('Whether the announcement survives a restart'),
  }),
  command: {
    usage: '<URL>',
    options: {
      at: '--at <TIME>',
      expect: '--expect <N>',
      region: '--region <REGION>',
      bandwidth: '--bandwidth <RATE>',
    },
  },

  async run({ url, at, expect, region: name, bandwidth }, daemon: Needs) {
    const { key16, key, site } = namedResource(daemon, url);
    const announcement = { key16, at, expect, region: regionOf(daemon, name), bandwidth };
    await daemon.actors.announcer.ask<void>(
      (reply) => ({ type: 'announce', own: { announcement, name: { key, site } }, reply }),
      WRITE_MS,
    );
    return { key, key16, at, stored: true };
  },

  print: ({ key, at }) => `${printable(key)}: demand announced for ${formatInstant(at)}`,
});
