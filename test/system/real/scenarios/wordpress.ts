import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { launchChromium, newPage } from '../programs/browsers.ts';
import { ADMIN, startWordPress, WORDPRESS_PROGRAMS } from '../programs/wordpress.ts';

/** Does what shops and caching plugins do, for posts below /shop-: guests get a shared page. */
const SHOP = `add_action('template_redirect', function () {
  if (str_starts_with($_SERVER['REQUEST_URI'], '/shop-'))
    header('Cache-Control: ' . (is_user_logged_in() ? 'private' : 'public, s-maxage=600'));
});`;

/** What tells one visitor's page from another's: the toolbar, texts of posts, and the addresses of commenters. */
const MARKS = /id="wpadminbar"|Text of [\w-]+|name="post_password"|\w+@example\.test|Thanks for confirming/g;

const read = (path: string) => async (user: User) => {
  const { status, text } = await user.get(path);
  return [status, ...new Set(text.match(MARKS))];
};

/** Loads a page with its files, as a visitor who follows an advertisement. */
async function browse(user: User) {
  const { text } = await user.get('/?utm_source=mail');
  const sizes: number[] = [];
  for (const [file] of text.matchAll(/\/wp-(content|includes)\/[^'"\\]+\.(css|js)[^'"]*/g))
    sizes.push((await user.get(file)).body.length);
  return sizes;
}

export const wordpress = program({
  name: 'WordPress',
  needs: WORDPRESS_PROGRAMS,
  preset: 'wordpress',
  async build(stage) {
    const site = await startWordPress(stage, SHOP);
    const [debate] = await site.publish(['debate', 'notice', 'shop-item']);
    await site.publish(['secret'], { post_password: 'sesame' });
    const links = await site.php<string[]>(`return array_map(function ($index) {
      $id = wp_create_user_request("person$index@example.test", 'export_personal_data');
      return "/wp-login.php?action=confirmaction&request_id=$id&confirm_key=" . wp_generate_user_request_key($id);
    }, range(1, 6));`);
    return { ...site, debate: String(debate), links };
  },
  start: ({ built }) => built.reset().then(() => built),
  async scenario(run, { debate, links, php, publish }) {
    const [ann, bob, eve] = run.users;
    const guests = [run.user(0), run.user(1), run.user(2)];
    for (const user of [...run.users, ...guests]) user.cookies.set('_ga', user.address);
    const guestsRead = (path: string) => run.step(path, eve, () => Promise.all(guests.map(read(path))));
    /** Whoever comes first, the page of the owner must not mix with that of guests. */
    const readInTurns = async (owner: User, path: string) => {
      await run.step(`own ${path}`, owner, read(path));
      await guestsRead(path);
      await run.step(`own ${path}`, owner, read(path));
    };
    const submit = (user: User, path: string, form: Record<string, string>) =>
      run.step(`submit ${path}`, user, async () => (await user.submit(path, form)).status);

    await run.twice('browse', ann, browse);
    // These come early, so that the cluster has time to plan copies.
    for (const [index, link] of links.entries())
      await run.step('one-time link', run.user(index % 3), read(link));

    await submit(ann, '/wp-login.php', { log: ADMIN.name, pwd: ADMIN.password });
    await readInTurns(ann, '/notice/');
    await run.step('/wp-admin/', ann, read('/wp-admin/profile.php'));
    await guestsRead('/wp-admin/profile.php');
    // HTTP lets a cache give her the public page of guests, so she comes first.
    await run.step('own /shop-item/', ann, read('/shop-item/'));
    await guestsRead('/shop-item/');
    await run.step('Ann signs out', ann, async () => {
      const [link = ''] = /\/wp-login\.php\?action=logout[^'"]+/.exec((await ann.get('/notice/')).text) ?? [];
      return [(await ann.get(link.replace(/&amp;|&#038;/g, '&'))).status, await read('/notice/')(ann)];
    });

    const commenters = { bob, ben: run.user(1) };
    for (const [author, user] of Object.entries(commenters))
      await submit(user, '/wp-comments-post.php', {
        comment_post_ID: debate,
        author,
        email: `${author}@example.test`,
        comment: `Opinion of ${author}`,
        'wp-comment-cookies-consent': 'yes',
      });
    for (const user of Object.values(commenters)) await readInTurns(user, '/debate/');
    await run.step('addresses of the comments', ann, () =>
      php(`return array_column(get_comments(['orderby' => 'comment_ID']), 'comment_author_IP');`),
    );

    await submit(eve, '/wp-login.php?action=postpass', { post_password: 'sesame' });
    await readInTurns(eve, '/secret/');

    await run.step('/', ann, read('/'));
    await run.publish(() => publish(['news']));
    await run.step('/', ann, read('/'));
    await run.deploy();
    await guestsRead('/');
  },
});

export const wordpressEditor = program({
  name: 'The editor of WordPress',
  needs: [...WORDPRESS_PROGRAMS, 'chromium'],
  preset: 'wordpress',
  async build(stage) {
    const site = await startWordPress(stage);
    await site.php(`update_user_meta(1, 'wp_persisted_preferences', [
      'core/edit-post' => ['welcomeGuide' => false], '_modified' => gmdate('c')]);`);
    const [mistake] = await site.publish(['mistake']);
    return { ...site, mistake, browser: await launchChromium(stage) };
  },
  start: ({ built }) => built.reset().then(() => built),
  async scenario(run, { browser, mistake, php }) {
    const [ann, bob, eve] = run.users;
    const page = await newPage(browser, run.url);
    run.stage.defer(() => page.context().close());
    const button = (name: string) => page.getByRole('button', { name, exact: true });
    const notice = (hasText: string) => page.locator('.components-snackbar', { hasText }).waitFor();
    const title = page.getByRole('textbox', { name: 'Add title' });

    await run.twice('browse', ann, browse);
    await run.step('Bob publishes', bob, async () => {
      // The form moves the focus some time after it has loaded.
      await page.goto('/wp-admin/post-new.php');
      await page.locator('#user_login:focus').fill(ADMIN.name);
      await page.locator('#user_pass').fill(ADMIN.password);
      await page.locator('#wp-submit').click();
      await title.fill('Breaking');
      await page.keyboard.press('Enter');
      await page.keyboard.insertText('Text of first');
      await button('Publish').click();
      await page.locator('.editor-post-publish-panel').locator(button('Publish')).click();
      await notice('Post published.');
    });
    for (const user of [ann, eve]) await run.step('read', user, read('/breaking/'));
    await run.step('Bob edits', bob, async () => {
      await button('Close panel').click();
      await page.locator('p[data-type="core/paragraph"]').fill('Text of second');
      await button('Update').click();
      await notice('Post updated.');
    });
    // The editor writes to another URL than that of the post, so a cache cannot know.
    await run.publish(() => undefined);
    for (const user of [ann, eve]) await run.step('read', user, read('/breaking/'));
    await run.step('Bob deletes, with X-HTTP-Method-Override', bob, async () => {
      await page.evaluate(`wp.apiFetch({ path: '/wp/v2/posts/${mistake}', method: 'DELETE' })`);
      return php(`return get_post_status(${mistake});`);
    });
  },
});
