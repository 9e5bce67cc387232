import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { until } from '../../e2e/daemon.ts';
import { installed } from '../../programs.ts';
import { openChromium, Reader } from './programs/browsers.ts';
import { ADMIN, HOST, startWordPress, WORDPRESS_PROGRAMS, type WordPress } from './programs/wordpress.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

const POPS = [0, 1, 2];

/** Does what shops and caching plugins do, for posts below /shop-: guests get a shared page, and in one place a session. */
const SHOP = `add_action('template_redirect', function () {
  if (!str_starts_with($_SERVER['REQUEST_URI'], '/shop-')) return;
  header('Cache-Control: ' . (is_user_logged_in() ? 'private' : 'public, s-maxage=600'));
  if (is_single('shop-window')) setcookie('session', bin2hex(random_bytes(16)), 0, '/');
});`;

/** Only pages for users who are signed in have it. */
const TOOLBAR = 'id="wpadminbar"';

describe.runIf(installed(...WORDPRESS_PROGRAMS, 'chromium'))('WordPress on three default PoPs', () => {
  const stage = new Stage();
  let wordpress: WordPress;
  let site: Site;
  /** The height of the plan when the last user has signed out. */
  let loggedOutAt = 0;
  beforeAll(async () => {
    wordpress = await startWordPress(stage, SHOP);
    site = await Site.start(stage, { port: wordpress.port, pops: POPS.length });
  });
  afterAll(() => stage.close());

  const guest = async (pop: number) => new Reader(HOST, await site.visitor(pop % POPS.length));
  const atOrigin = (part: string) => site.origin.requests.filter(({ target }) => target.includes(part));

  async function administrator(pop: number): Promise<Reader> {
    const reader = await guest(pop);
    const { status } = await reader.submit('/wp-login.php', { log: ADMIN.name, pwd: ADMIN.password });
    expect(status).toBe(302);
    return reader;
  }

  it('lets 24 of 24 one-time links work, with 24 requests at the origin', async () => {
    const links = await wordpress.php<string[]>(`return array_map(function ($index) {
      $id = wp_create_user_request("person$index@example.test", 'export_personal_data');
      return "/wp-login.php?action=confirmaction&request_id=$id&confirm_key=" . wp_generate_user_request_key($id);
    }, range(1, 24));`);
    let confirmed = 0;
    for (const [index, link] of links.entries()) {
      const { text } = await (await guest(index)).get(link);
      if (text.includes('Thanks for confirming')) confirmed += 1;
    }
    expect({ confirmed, requests: atOrigin('confirmaction').length }).toEqual({
      confirmed: 24,
      requests: 24,
    });
  });

  it('signs a user out, and not those who read the same page', async () => {
    await wordpress.publish(['farewell']);
    for (const pop of POPS) {
      const user = await administrator(pop);
      const [link = ''] =
        /\/wp-login\.php\?action=logout[^'"]+/.exec((await user.get('/farewell/')).text) ?? [];
      expect((await user.get(link.replace(/&amp;|&#038;/g, '&'))).status).toBe(302);
      expect((await user.get('/farewell/')).text).not.toContain(TOOLBAR);
      for (const other of POPS) expect((await (await guest(other)).get('/farewell/')).status).toBe(200);
    }
    loggedOutAt = await site.planned();
  });

  it('lets two people comment, records their addresses, and shows neither the details of the other', async () => {
    const [id] = await wordpress.publish(['debate']);
    const people = [await guest(0), await guest(0)];
    const emails = ['ann@example.test', 'bob@example.test'];
    for (const [index, person] of people.entries()) {
      const { status } = await person.submit('/wp-comments-post.php', {
        comment_post_ID: String(id),
        author: `Person ${index}`,
        email: emails[index]!,
        comment: `Opinion ${index}`,
        'wp-comment-cookies-consent': 'yes',
      });
      expect(status).toBe(302);
    }
    const comments = `get_comments(['post_id' => ${id}, 'orderby' => 'comment_ID', 'order' => 'ASC'])`;
    expect(await wordpress.php(`return array_column(${comments}, 'comment_author_IP');`)).toEqual(
      people.map(({ way }) => way.route.from),
    );
    for (const pop of POPS)
      for (const [index, person] of [...people, await guest(pop)].entries()) {
        site.move(person.way, pop);
        const { text } = await person.get('/debate/');
        expect(emails.filter((email) => text.includes(email))).toEqual(emails.slice(index, index + 1));
      }
  });

  it('shows a protected post only to those who have given its password', async () => {
    await wordpress.publish(['secret'], { post_password: 'sesame' });
    const insider = await guest(0);
    await insider.submit('/wp-login.php?action=postpass', { post_password: 'sesame' });
    for (const pop of POPS) {
      site.move(insider.way, pop);
      expect((await insider.get('/secret/')).text).toContain('Text of secret');
      const { text } = await (await guest(pop)).get('/secret/');
      expect(text).toContain('name="post_password"');
      expect(text).not.toContain('Text of secret');
    }
  });

  it('shares a page with s-maxage, but not the cookie that came with it', async () => {
    await wordpress.publish(['shop-window']);
    const sessions: (string | undefined)[] = [];
    for (const pop of [...POPS, ...POPS]) {
      const visitor = await guest(pop);
      expect((await visitor.get('/shop-window/')).text).toContain('Text of shop-window');
      sessions.push(visitor.cookies.get('session'));
    }
    expect(sessions[0]).toBeDefined();
    const given = sessions.filter(Boolean);
    expect(given).toEqual([...new Set(given)]);
    expect(atOrigin('/shop-window/').length).toBeLessThanOrEqual(POPS.length);
  });

  it('gives a user their private page on a miss, and gives it to nobody else', async () => {
    const slugs = Array.from({ length: 12 }, (_, index) => `shop-item-${index}`);
    await wordpress.publish(slugs);
    const user = await administrator(0);
    const signedIn = { user: 0, guests: 0 };
    for (const [index, slug] of slugs.entries()) {
      site.move(user.way, index % POPS.length);
      if ((await user.get(`/${slug}/`)).text.includes(TOOLBAR)) signedIn.user += 1;
      for (const pop of POPS) {
        const { text } = await (await guest(pop)).get(`/${slug}/`);
        expect(text).toContain(`Text of ${slug}`);
        if (text.includes(TOOLBAR)) signedIn.guests += 1;
      }
    }
    expect(signedIn).toEqual({ user: 12, guests: 0 });
  });

  it('adds no load the second time that Chromium reads it', async () => {
    const { second } = await site.runs('WordPress', async (visitor) => {
      const page = await openChromium(stage, HOST, visitor);
      for (const path of ['/', '/hello-world/', '/sample-page/'])
        expect((await page.goto(path, { waitUntil: 'networkidle' }))?.status()).toBe(200);
      await page.context().browser()?.close();
    });
    expect(second.clients).toBeGreaterThan(3);
  });

  describe('An author in Chromium', () => {
    let page: Page;
    beforeAll(async () => {
      await wordpress.php(`update_user_meta(1, 'wp_persisted_preferences', [
        'core/edit-post' => ['welcomeGuide' => false], '_modified' => gmdate('c')]);`);
      page = await openChromium(stage, HOST, await site.visitor(1));
      // The form moves the focus some time after it has loaded.
      await page.goto('/wp-admin/post-new.php');
      await page.locator('#user_login:focus').fill(ADMIN.name);
      await page.locator('#user_pass').fill(ADMIN.password);
      await page.locator('#wp-submit').click();
      await page.getByRole('textbox', { name: 'Add title' }).waitFor();
    });
    afterAll(() => page?.context().browser()?.close());

    const button = (name: string) => page.getByRole('button', { name, exact: true });
    const atEachPop = (path: string) => Promise.all(POPS.map(async (pop) => (await guest(pop)).get(path)));

    it('signs in, publishes and edits a post, which every PoP serves at once', async () => {
      await page.getByRole('textbox', { name: 'Add title' }).fill('Breaking');
      await page.keyboard.press('Enter');
      await page.keyboard.insertText('First words.');
      await button('Publish').click();
      await page.locator('.editor-post-publish-panel').locator(button('Publish')).click();
      await page.locator('.components-snackbar', { hasText: 'Post published.' }).waitFor();
      for (const { text } of await atEachPop('/breaking/')) expect(text).toContain('<p>First words.</p>');

      await button('Close panel').click();
      await page.locator('p[data-type="core/paragraph"]').fill('Better words.');
      await button('Update').click();
      await page.locator('.components-snackbar', { hasText: 'Post updated.' }).waitFor();
      for (const { text } of await atEachPop('/breaking/')) {
        expect(text).toContain('<p>Better words.</p>');
        expect(text).not.toContain(TOOLBAR);
      }
    });

    it('deletes a post, which the editor does with X-HTTP-Method-Override', async () => {
      const [id] = await wordpress.publish(['mistake']);
      await page.evaluate(`wp.apiFetch({ path: '/wp/v2/posts/${id}', method: 'DELETE' })`);
      expect(await wordpress.php(`return get_post_status(${id});`)).toBe('trash');
      expect(atOrigin(`/wp/v2/posts/${id}?`)).toMatchObject([
        { method: 'POST', headers: { 'x-http-method-override': 'DELETE' } },
      ]);
    });
  });

  // Copies follow from decisions, so this comes last: the tests above have used the time.
  it('has repeated no one-time link and no logout after the cluster has planned its copies', async () => {
    await until('the cluster has planned twice more', async () => (await site.planned()) >= loggedOutAt + 2);
    await site.count(async () => {
      for (const other of POPS) await (await guest(other)).get('/farewell/');
    });
    expect({ links: atOrigin('confirmaction').length, logouts: atOrigin('action=logout').length }).toEqual({
      links: 24,
      logouts: POPS.length,
    });
  });
});
