import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../support/programs.ts';
import { openChromium, Reader } from './programs/browsers.ts';
import { HOST, startWordPress, WORDPRESS_PROGRAMS, type WordPress } from './programs/wordpress.ts';
import { Relay } from './relay.ts';
import { Site, untilCopied } from './site.ts';
import { Stage } from './stage.ts';

const POPS = [0, 1, 2];
/** `Cache-Status`, `Via` and `Age` of a hit. Without TLS, Chromium takes no Brotli, so it gets the origin's own gzip. */
const OWN_HEADER_BYTES = 128;
const PLUGIN = new URL('../../../node/examples/wordpress/presage.php', import.meta.url);

describe.runIf(installed(...WORDPRESS_PROGRAMS, 'chromium'))('The preset wordpress on three PoPs', () => {
  const stage = new Stage();
  let wordpress: WordPress;
  let site: Site;
  beforeAll(async () => {
    wordpress = await startWordPress(stage);
    site = await Site.start(stage, {
      port: wordpress.port,
      pops: POPS.length,
      epoch: '2s',
    });
  });
  afterAll(() => stage.close());

  let visits = 0;
  const analyticsId = () => `GA1.1.${++visits}.1700000000`;

  /** Reads three pages as a new visitor who follows an advertisement, and has an analytics cookie. */
  async function read(visitor: Relay) {
    const page = await openChromium(stage, HOST, visitor);
    await page.context().addCookies([{ name: '_ga', value: analyticsId(), url: `http://${HOST}` }]);
    for (const path of [`/?utm_source=${visits}`, '/hello-world/', '/sample-page/'])
      expect((await page.goto(path, { waitUntil: 'networkidle' }))?.status()).toBe(200);
    await page.context().browser()?.close();
  }

  async function guest(pop: number): Promise<Reader> {
    const reader = new Reader(HOST, await site.visitor(pop));
    reader.cookies.set('_ga', analyticsId());
    return reader;
  }

  it('is named by status and advise while it is missing', async () => {
    for (let run = 0; run < 2; run += 1) await read(await site.visitor());
    const problems = async () =>
      (await site.cluster.pops[0]!.rpc<{ lacks: string[] }>('status')).lacks.join();
    expect(await problems()).toContain('main wait for the origin, because the origin states no lifetime');
    expect(await site.advisedPresets()).toEqual(['wordpress']);
    await site.adopt('wordpress');
    expect(await problems()).not.toContain('wait for the origin');
  });

  it('serves Chromium at least 95 % hits, and bodies no larger than those of nginx with gzip', async () => {
    // What the first visitor gets with cookies is not shared.
    await read(await site.visitor());
    const { second, elsewhere } = await site.runs('WordPress, preset', read);
    expect(second.clients).toBeGreaterThan(3);
    expect(second.hits, second.listing).toBeGreaterThanOrEqual(0.95 * second.clients);
    expect(elsewhere.listing).toBe('');

    const direct = await Relay.start(stage, { port: wordpress.port });
    await read(direct);
    process.stdout.write(
      `bytes for Chromium | Presage ${second.bytes} | nginx with gzip ${direct.received} | ${second.clients} responses\n`,
    );
    expect(second.bytes).toBeLessThanOrEqual(direct.received + OWN_HEADER_BYTES * second.clients);
  });

  it('serves a new post at every PoP at once, with the example plugin', async () => {
    const responses = () => Promise.all(POPS.map(async (pop) => (await guest(pop)).get('/')));
    const frontPages = async () => (await responses()).map(({ text }) => text);
    // The page reaches further addresses once the origin has confirmed it.
    await expect
      .poll(async () => (await responses()).map(({ headers }) => headers['cache-status']))
      .toEqual(POPS.map(() => expect.stringContaining('; hit')));
    await wordpress.publish(['unannounced']);
    for (const text of await frontPages()) expect(text).not.toContain('Text of unannounced');

    const pop = site.cluster.pops[0]!;
    const { token } = await pop.rpc<{ token: string }>('token.create', { name: 'wordpress', site: 'main' });
    const settings = `<?php define('PRESAGE_URL', '${pop.ready.http}'); define('PRESAGE_TOKEN', '${token}');`;
    wordpress.addPlugin('0-settings.php', settings);
    wordpress.addPlugin('presage.php', readFileSync(PLUGIN, 'utf8'));
    await wordpress.publish(['announced']);
    await expect
      .poll(async () => (await frontPages()).map((text) => text.includes('Text of announced')))
      .toEqual([true, true, true]);

    // The purge has made a PoP check the feed.
    await untilCopied(site.cluster.pops, [`http://${HOST}/announced/`]);
    for (const at of POPS) {
      // The copy is the variant that browsers get.
      const { headers, body } = await (await guest(at)).send('GET', '/announced/', {
        'accept-encoding': 'gzip',
      });
      expect([headers['cache-status'], String(gunzipSync(body))]).toEqual([
        expect.stringContaining('; hit'),
        expect.stringContaining('Text of announced'),
      ]);
    }
  });

  it('purges with the example plugin only for what guests can see', async () => {
    wordpress.addPlugin('presage.php', readFileSync(PLUGIN, 'utf8'));
    const purges = await wordpress.php(`
        foreach (['shop_order', 'shop_coupon'] as $type) register_post_type($type, ['public' => false]);
        $post = fn($type) => wp_insert_post(['post_type' => $type, 'post_title' => 'a', 'post_status' => 'publish']);
        $comment = fn($id, $more = []) => wp_insert_comment($more + ['comment_post_ID' => $id, 'comment_content' => 'a']);
        $purges = fn($result) => remove_action('shutdown', 'presage_purge');
        return array_keys(array_filter([
          'note' => $purges($comment($post('shop_order'), ['comment_type' => 'order_note'])),
          'coupon' => $purges($post('shop_coupon')),
          'block' => $purges($post('wp_block')),
          'post' => $purges($id = $post('post')),
          'spam' => $purges(wp_spam_comment($comment($id, ['comment_approved' => 0]))),
          'comment' => $purges($said = $comment($id)),
          'edit' => $purges(wp_update_comment(['comment_ID' => $said, 'comment_content' => 'b'])),
          'deletion' => $purges(wp_delete_post($id, true)),
        ]));`);
    expect(purges).toEqual(['block', 'post', 'comment', 'edit', 'deletion']);
  });
});
