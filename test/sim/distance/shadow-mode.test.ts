import { afterEach, describe, expect, it } from 'vitest';
import { summarize } from '../../../node/admin/monitor/checks.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { MAX_BODY_BYTES, tagOf } from '../../../protocol/core/ports/entries.ts';
import { shadowKey } from '../../../protocol/sites/shadow-rules.ts';
import { type Asking, askingOf, type Page, siteOf } from '../../integration/http/checks/crowd.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, FAR, NEAR } from './world.ts';

const POPS = [NEAR, FAR];
const LIFETIME = '[[rules]]\nlifetime = "10m"';
const KEY = `${STALE_HOST}/0.html` as ResourceKey;
let cluster: DistantCluster;
afterEach(() => cluster.stop());

async function start(toml: string, respond: (request: Asking) => Page): Promise<void> {
  cluster = await DistantCluster.start({ trial: siteOf(`${toml}\ntrial = true`).trial! }, 'on');
  cluster.origin.handler = ({ target, headers: sent }) => {
    const { body, status = 200, headers } = respond(askingOf(target, sent));
    return { status, headers: { 'content-type': 'text/html', ...headers }, body };
  };
}

/** Reads five pages 22 times at each of the PoPs. Each PoP has readers of one address and language. */
async function read(...pops: number[]): Promise<void> {
  const requests = pops.flatMap((pop) =>
    Array.from({ length: 110 }, (_, at) =>
      cluster.pop(pop).request({
        host: STALE_HOST,
        path: `/${at % 5}.html`,
        address: addressIn(pop, 1),
        headers: ['accept-language', pop === NEAR ? 'en' : 'de'],
      }),
    ),
  );
  for (const response of await cluster.finish(Promise.all(requests)))
    expect(response?.headers.get('cache-status')).not.toMatch(/hit|peer/);
  await cluster.wait(3_000);
}

const site = () => cluster.running(NEAR).sites.ofHost(STALE_HOST)!;
const trial = () =>
  summarize(
    [site()],
    POPS.flatMap((pop) => cluster.running(pop).edge.checks.ledger.report(0)),
  ).trials[0];

const forOffice = ({ headers }: Asking): Page =>
  headers['x-forwarded-for'] === addressIn(NEAR, 1)
    ? { body: 'internal' }
    : { body: 'forbidden', status: 403 };
const translated =
  (fields: Record<string, string>) =>
  ({ headers }: Asking): Page => ({ body: `${headers['accept-language']}`, headers: fields });

describe('A trial whose audiences differ by PoP', () => {
  it.each([
    ['after', [NEAR, FAR], { verdict: 'wrong', different: 110, pops: 2 }],
    ['before', [FAR, NEAR], { verdict: 'not-proven', uncomparedUrls: 5, refused: 110 }],
  ])('is not safe if outsiders get 403 %s the office has read', async (_, order, expected) => {
    await start('preset = "static"', forOffice);
    for (const pop of order) await read(pop);
    expect(trial()).toMatchObject(expected);
  });

  it.each([
    ['in turn', [[NEAR], [FAR]]],
    ['at once', [POPS, POPS]],
  ])('is not safe if two languages with one ETag are read %s', async (_, rounds) => {
    await start(LIFETIME, translated({ etag: '"1"' }));
    for (const pops of rounds) await read(...pops);
    expect(trial()).toMatchObject({
      verdict: 'not-proven',
      findings: [{ traits: ['header accept-language'] }],
    });
  });

  it('is safe if Vary keeps them apart', async () => {
    await start(LIFETIME, translated({ vary: 'accept-language' }));
    for (const pop of POPS) await read(pop);
    expect(trial()).toMatchObject({ verdict: 'safe', compared: 210, urls: 5, pops: 2 });
  });
});

it('stores shadows without worth or content, and purges them with their URL', async () => {
  let body = 'first edition';
  await start(LIFETIME, () => ({ body }));
  for (const pop of POPS) await read(pop);
  const { store, edge } = cluster.running(FAR);
  const shadow = store.replicas.get(key16Of(shadowKey(KEY), site().secret))[0]!;
  expect(shadow.provenance).toBeDefined();
  expect(new TextDecoder().decode(shadow.body)).not.toContain(body);
  const utilityOf = (tag: number, bytes: number) =>
    store.utility.eviction.ofEntry({ tag, bytes, uses: 0, idleMs: 0 }, edge.core.context.deps.demand.now());
  const ofUnusedResponse = utilityOf(1, MAX_BODY_BYTES);
  expect(utilityOf(tagOf(shadow.key16), shadow.size)).toBeLessThan(ofUnusedResponse);
  expect(shadow.handle.scopes).toContain(key16Of(KEY, site().secret));
  body = 'second edition';
  await cluster.purge(2_000);
  await read(...POPS);
  expect(trial()?.verdict).toBe('safe');
});
