import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { Publisher } from './world.ts';

const VIEW = '/assets/view-B3xk_9aQ.js';
const KEPT = { rules: [{ name: 'assets', path: ['/assets/*'], keepRemoved: '1d' }] };
const GZIP = { headers: ['accept-encoding', 'gzip'] };

let world: Publisher;
afterEach(() => world.stop());

async function read(pop: number, path = VIEW, request = {}): Promise<string | number | undefined> {
  const response = await world.request(pop, path, request);
  return response?.status === 200 ? String(response.body) : response?.status;
}

/** Only the first PoP stores the file. */
async function start(site: Partial<Site> = {}, body = 'view'): Promise<void> {
  world = await Publisher.start(3, { warm: false, ...KEPT, ...site }, { [VIEW]: { body } });
  await read(0);
}

async function deploy(path = VIEW, body?: string): Promise<void> {
  if (body) world.files.set(path, { body });
  else world.files.delete(path);
  await world.pass(1);
  world.purge(path, true);
  await world.pass(2);
}

describe('A script that a deploy has removed', () => {
  it.each([
    ['404', undefined, 'view', {}],
    ['a page', { body: 'page', type: 'text/html' }, 'large'.repeat(40_000), { warm: true }],
  ])('is served at every PoP in place of %s, until a hard purge', async (_, fallback, body, site) => {
    await start(site, body);
    world.fallback = fallback;
    await deploy();
    expect(await read(1)).toBe(body);
    await deploy();
    for (const pop of [2, 0, 1]) expect(await read(pop)).toBe(body);
    await world.pass(1);
    expect(await world.everywhere(VIEW)).toEqual(new Set(['hit']));
    world.purge(VIEW);
    await world.pass(2);
    for (const pop of [2, 0, 1]) expect(await read(pop)).toBe(fallback?.body ?? 404);
  });

  it('goes after the stated time, which a rollback begins again, but no crash or copy', async () => {
    await start({ rules: [{ name: 'all', keepRemoved: '100s' }] });
    await deploy();
    expect(await read(0)).toBe('view');
    await deploy(VIEW, 'view');
    expect((await world.request(0, VIEW))?.headers.has('presage-removed')).toBe(false);
    await deploy();
    await read(0);
    await world.pass(40);
    world.pops[0]!.crash();
    void world.pops[0]!.start();
    await world.pass(30);
    expect(await read(1)).toBe('view');
    await world.pass(65);
    for (const pop of [1, 2, 0]) expect(await read(pop)).toBe(404);
  });

  it('comes in the variant of its client, and gives way to new content', async () => {
    await start();
    await read(0, VIEW, GZIP);
    await deploy();
    expect([await read(1), await read(2, VIEW, GZIP)]).toEqual(['view', 'view']);
    await deploy(VIEW, 'other');
    expect(await read(1)).toBe('other');
  });

  it('reaches clients with cookies', async () => {
    await start();
    await deploy();
    for (const pop of [1, 0]) expect(await read(pop, VIEW, { headers: ['cookie', 'a=1'] })).toBe('view');
  });

  it('survives a HEAD that the origin answers with its page', async () => {
    await start();
    world.fallback = { body: 'page', type: 'text/html' };
    await deploy();
    await read(0, VIEW, { method: 'HEAD' });
    expect(await read(0)).toBe('view');
  });

  it('is kept only if a rule says so, and it has a lifetime', async () => {
    await start({
      rules: [
        { name: 'on', path: ['/on/*'], keepRemoved: '1h' },
        { name: 'off', path: ['/off/*'], keepRemoved: '0s' },
      ],
    });
    for (const [path, cacheControl, expected] of [
      ['/app.0123abcd.js', 'max-age=600', 404],
      ['/app.js?v=2', 'max-age=600, immutable', 404],
      ['/0123456789abcdef.jpg', 'max-age=600, immutable', 404],
      ['/on/main.0123abcd.css', 'no-cache', 404],
      ['/on/a.jpg', 'max-age=600', 'file'],
      [`/off${VIEW}`, 'max-age=600, immutable', 404],
    ] as const) {
      world.files.set(path, { body: 'file', cacheControl });
      await read(0, path);
      await deploy(path);
      expect([await read(1, path), await read(0, path)], path).toEqual([expected, expected]);
    }
  });

  it.each([true, false])(
    'needs no earlier request if another script names it, with prefetch = %s',
    async (prefetch) => {
      const [main, inner] = ['/assets/index-Aa1Bb2Cc.js', '/assets/inner-Dd3Ee4Ff.css'];
      world = await Publisher.start(
        3,
        { prefetch, ...KEPT },
        {
          [main]: { body: 'import(`./view-B3xk_9aQ.js`); "./plain.js"; "//other.example/a.0123abcd.js"' },
          [VIEW]: { body: '["assets/inner-Dd3Ee4Ff.css", "./index-Aa1Bb2Cc.js"]' },
          [inner]: { body: 'inner' },
        },
      );
      for (const pop of [0, 1]) {
        await read(pop, main);
        await world.pass(3);
      }
      expect(world.fetched(/^(?!.*index)/)).toEqual(prefetch ? [inner, VIEW] : []);
      await deploy(inner);
      expect(await read(2, inner)).toBe(prefetch ? 'inner' : 404);
    },
  );
});
