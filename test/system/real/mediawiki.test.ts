import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { http, until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { HOST, MEDIAWIKI_PROGRAMS, type MediaWiki, startMediaWiki } from './programs/mediawiki.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...MEDIAWIKI_PROGRAMS))('MediaWiki with its own settings for a CDN', () => {
  const stage = new Stage();
  let wiki: MediaWiki;
  let site: Site;
  beforeAll(async () => {
    wiki = await startMediaWiki(stage);
    for (const title of ['A*', 'Algorithm']) await wiki.edit(title, 'First draft');
    const flags = ['--purge-networks', '127.0.0.1'];
    site = await Site.start(stage, { port: wiki.port, flags });
    const cache = new URL(site.cluster.pops[0]!.ready.http!).host;
    wiki.configure(`$wgUseCdn = true; $wgCdnServers = ['${cache}'];`);
  });
  afterAll(() => stage.close());

  async function read(title: string) {
    const url = `${site.cluster.pops[1]!.ready.http}/index.php/${title}`;
    const { text, headers } = await http({ url, headers: { host: HOST } });
    return { draft: /\w+ draft/.exec(text)?.[0], isHit: /; hit/.test(String(headers['cache-status'])) };
  }

  it('purges an edited page on another PoP, and no page that starts like its title', async () => {
    for (const title of ['A*', 'Algorithm'])
      await until('it is stored', async () => (await read(title)).isHit);
    await wiki.edit('A*', 'Second draft');
    await expect.poll(async () => (await read('A*')).draft).toBe('Second draft');
    expect(await read('Algorithm')).toEqual({ draft: 'First draft', isHit: true });
    const { purges } = await site.cluster.pops[0]!.rpc<Result<'purges'>>('purges');
    expect(purges).toContainEqual(
      expect.objectContaining({ kind: 'url', target: `${HOST}/index.php/A*`, by: 'address 127.0.0.1' }),
    );
  });
});
