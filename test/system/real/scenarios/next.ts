import { cpSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { freePort } from '../../../support/ports.ts';
import { NPM_PACKAGES } from '../../../support/programs.ts';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { LOAD_LAZILY, launchChromium, newPage, openTab } from '../programs/browsers.ts';
import { Stage, writeFiles } from '../stage.ts';

const env = { NEXT_TELEMETRY_DISABLED: '1' };

const SOURCES = {
  'package.json': '{ "type": "module" }',
  'next.config.js': `export default { turbopack: { root: '/' }, experimental: { cpus: 1 } };`,
  'public/picture.png': readFileSync(
    new URL('../../../../docs/images/purges-phone-light.png', import.meta.url),
  ),
  // The page for members is static. Only this function guards it, and it renews the sessions of some.
  'proxy.js': `import { NextResponse } from 'next/server';
    export const config = { matcher: '/members' };
    export function proxy({ cookies, url }) {
      const session = cookies.get('session');
      if (!session) return NextResponse.redirect(new URL('/me', url));
      const response = NextResponse.next();
      if (session.value !== 'member') response.cookies.set('session', session.value, { maxAge: 600 });
      return response;
    }`,
  'app/layout.js': `import Link from 'next/link';
    export default ({ children }) => <html><body><Link href="/members">Members</Link>{children}</body></html>;`,
  'app/members/page.js': 'export default () => <h1>For members</h1>;',
  'app/tab/page.js': `'use client';
    export default () => <button onClick={${LOAD_LAZILY}}>More</button>;`,
  'app/me/page.js': `import { cookies } from 'next/headers';
    export default async () => <h1>Hello {(await cookies()).get('session')?.value ?? 'guest'}</h1>;`,
  'app/page.js': `import { readFileSync, writeFileSync } from 'node:fs';
    import { revalidatePath } from 'next/cache';
    import Image from 'next/image';
    async function rename(form) {
      'use server';
      writeFileSync('title.txt', form.get('title'));
      revalidatePath('/');
    }
    export default () => <main>
      <h1>{readFileSync('title.txt', 'utf8')}</h1>
      <Image src="/picture.png" width={48} height={96} alt="" loading="eager" />
      <form action={rename}><input name="title" /></form>
    </main>;`,
};

/** Returns a folder with the built application. Each build gives the server action another id. */
async function build(stage: Stage, title: string): Promise<string> {
  const cwd = stage.folder('next');
  writeFiles(cwd, {
    ...SOURCES,
    'title.txt': title,
    'app/tab/lazy.js': `export const edition = '${title}';`,
  });
  symlinkSync(NPM_PACKAGES, join(cwd, 'node_modules'));
  await stage.run('next', ['build'], { cwd, env });
  return cwd;
}

export const next = program({
  name: 'Next.js',
  needs: ['next', 'chromium'],
  preset: 'nextjs',
  async build(stage) {
    const [browser, first] = await Promise.all([launchChromium(stage), build(stage, 'First edition')]);
    return { browser, first, second: await build(stage, 'Second edition') };
  },
  async start({ stage, built }) {
    const port = await freePort();
    const server = new Stage();
    stage.defer(() => server.close());
    const install = async (edition: string) => {
      await server.close();
      const cwd = server.folder('next');
      cpSync(edition, cwd, { recursive: true });
      // After SIGTERM, Next.js waits for the unused connections of open tabs.
      await server.serve(port, 'next', ['start', '-H', '127.0.0.1', '-p', String(port)], {
        cwd,
        env,
        signal: 'SIGKILL',
      });
    };
    await install(built.first);
    return { ...built, port, install };
  },
  async scenario(run, { browser, first, second, install }) {
    const [ann, bob, eve] = run.users;
    /** Opens a page in a new profile, acts, and returns the heading at the end. */
    const visit = (path: string, act?: (page: Page) => Promise<unknown>) => async (user: User) => {
      const page = await newPage(browser, run.url);
      if (user !== eve)
        await page.context().addCookies([{ name: 'session', value: user.address, url: run.url }]);
      await page.goto(path, { waitUntil: 'networkidle' });
      await act?.(page);
      const seen = [
        await page.locator('h1').textContent(),
        await page.evaluate('document.images[0]?.naturalWidth'),
      ];
      await page.context().close();
      return seen;
    };
    const followLink = async (page: Page) => {
      await page.getByRole('link').click();
      await page.waitForURL(/\/me/);
    };
    const rename = (title: string) => async (page: Page) => {
      await page.locator('[name=title]').fill(title);
      await page.keyboard.press('Enter');
      await page.getByRole('heading', { name: title }).waitFor();
    };
    const read = (path: string) => async (user: User) => {
      const { status, text } = await user.get(path);
      return [status, /<h1>(.*)<\/h1>/.exec(text)?.[1]];
    };
    const [member, guest] = [run.user(0), run.user(0)];
    member.cookies.set('session', 'member');

    await run.twice('Ann follows the link', ann, visit('/', followLink));
    for (const _ of [1, 2]) await run.step('a member reads', member, read('/members'));
    for (const user of [guest, eve]) await run.step('a guest is refused', user, read('/members'));
    await run.step('Eve follows the link', eve, visit('/', followLink));

    for (const user of run.users) await run.step('read', user, read('/'));
    await run.step('Bob renames', bob, visit('/', rename('Better title')));
    await run.step('read', bob, read('/'));
    for (const user of [ann, eve]) await run.soon('read', user, read('/'));

    const movers = [bob, eve, ann];
    const tabs: (() => Promise<string>)[] = [];
    for (const _ of movers)
      await run.step('open a tab', ann, async () => tabs.push(await openTab(browser, run.url, '/tab')));
    await run.publish(() => install(second));
    await run.step('read', eve, read('/'));
    await run.later('read', eve, read('/'));
    await run.deploy();
    for (const user of movers) await run.better('use an old tab', user, tabs.pop()!, 'Lazy First edition');
    await run.step('read', ann, read('/'));
    await run.step('Eve renames', eve, visit('/', rename('Best title')));
    await run.step('open a tab', eve, async () => tabs.push(await openTab(browser, run.url, '/tab')));
    // A rollback
    await run.deploy(() => install(first));
    await run.better('use an old tab', bob, tabs.pop()!, 'Lazy Second edition');
    await run.step('use a new tab', eve, async () => (await openTab(browser, run.url, '/tab'))());
  },
});
