import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { Hub, Machine } from '../../support/hub.ts';
import { LONG } from '../../support/long.ts';
import { addressIn } from '../cluster/operator.ts';
import { HOST, Publisher } from './world.ts';

let world: Publisher;
afterEach(() => world.stop());
// Virtual time would run on while a module loads.
beforeAll(() => import('../../../node/http/formats/oci.ts'));

async function start(pops: number, hub: Hub, watchInterval: string, epochMs?: number): Promise<void> {
  const table = { id: 'hub', hosts: [HOST], origin: 'http://hub.example', preset: 'oci', watchInterval };
  const { id: _id, hosts: _hosts, secret: _secret, accessKeys: _keys, ...site } = readSite(table, 0, '/');
  world = await Publisher.start(pops, site, {}, undefined, epochMs);
  world.hub = hub;
}

const machineAt = (pop: number, architecture?: string): Machine =>
  new Machine(async (method, path, fields) => {
    const headers = Object.entries(fields).flat();
    const response = await world.pops[pop]!.request({
      host: HOST,
      method,
      path,
      headers,
      address: addressIn(0, 1),
    });
    return {
      status: response?.status ?? 0,
      headers: Object.fromEntries(response?.headers ?? []),
      text: String(response?.body),
    };
  }, architecture);

/** Lets time pass while clients work. */
const during = async <T>(seconds: number, work: Promise<T>[]): Promise<T[]> =>
  (await Promise.all([Promise.all(work), world.pass(seconds)]))[0];

describe('A tag that moves', () => {
  it.each([
    ['is copied for the pulled platform', undefined, 1, true],
    ['is left alone if the registry counts, and no pull was saved', 100, 1, false],
    ['is copied with the pulls that were saved', 100, 6, true],
  ])('%s', async (_, limit, clients, isCopied) => {
    const hub = new Hub(limit);
    await start(3, hub, '10s');
    for (const name of ['app', 'polled']) hub.push(name);
    for (let at = 0; at < clients; at++)
      await during(4, [machineAt(at % 3).pull('app'), machineAt(0).poll('polled')]);
    await world.pass(10);
    expect(hub.pulls).toBe(2);
    for (const name of ['app', 'polled']) hub.push(name);
    await world.pass(65);
    expect([hub.pulls, hub.sent]).toEqual(isCopied ? [4, ['amd64 1', 'amd64 3']] : [2, ['amd64 1']]);
    const layers = await during(5, [
      machineAt(0).pull('app'),
      machineAt(1).pull('app', 'podman'),
      machineAt(2).pull('app'),
    ]);
    expect([layers, hub.pulls]).toEqual([Array(3).fill('amd64 3'), 4]);
  });
});

describe('A day with 20 tags', LONG, () => {
  it.each([
    ['one machine that pulls once', 1, 1, 24, 24],
    ['six machines at one PoP', 1, 6, 4, 24],
    ['six machines at three PoPs until 9:00', 3, 6, 4, 9],
  ])(
    'never costs more pulls than no mirror, for %s',
    async (name, pops, count, everyHours, hours) => {
      const hub = new Hub(1_000_000);
      await start(pops, hub, '5m', 60_000);
      const tags = Array.from({ length: 20 }, (_, at) => `app${at}`);
      const machines = Array.from({ length: count }, (_, at) =>
        machineAt(at % pops, at === 4 ? 'arm64' : 'amd64'),
      );
      const direct = () => machines.reduce((sum, { pulls }) => sum + pulls, 0);
      let excess = 0;
      for (let minute = 0; minute < hours * 60; minute += 5) {
        for (const [at, tag] of tags.entries())
          if (minute % (60 * [2, 6, 12, 24][at % 4]!) === 0) hub.push(tag);
        const pulls = machines.flatMap((machine, at) =>
          minute % (60 * everyHours) === 10 * at
            ? tags.slice(4).map((tag) => machine.pull(tag, at === 5 ? 'podman' : 'docker'))
            : [],
        );
        await during(300, [...pulls, ...tags.map((tag) => machines[0]!.poll(tag))]);
        excess = Math.max(excess, hub.pulls - direct());
      }
      const heads = world.seen.filter(({ method }) => method === 'HEAD').length;
      process.stdout.write(
        `${name} | GETs of manifests: ${direct()} without Presage, ${hub.pulls} with it | ${heads} HEADs\n`,
      );
      expect(excess).toBe(0);
    },
    1_800_000,
  );
});
