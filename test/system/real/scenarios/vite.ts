import { cpSync, rmSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { LOAD_LAZILY, launchChromium, newPage, openTab } from '../programs/browsers.ts';
import { startNginx } from '../programs/nginx.ts';
import { type Stage, writeFiles } from '../stage.ts';

/** Returns the folder with a bundled application, which loads its view on demand. */
async function bundle(stage: Stage, edition: number): Promise<string> {
  const cwd = stage.folder('vite');
  writeFiles(cwd, {
    'index.html': '<!doctype html><title>App</title><script type="module" src="/main.js"></script>',
    'main.js': `import './style.css'; import('./view.js').then(({ render }) => render());
      onclick = ${LOAD_LAZILY};`,
    'lazy.js': `export const edition = ${edition};`,
    'style.css': `h1 { order: ${edition} }`,
    'view.js': `export const render = () => { document.body.innerHTML = '<h1>Edition ${edition} of ' + location.pathname + '</h1><button>More'; };`,
  });
  await stage.run('vite', ['build'], { cwd });
  return join(cwd, 'dist');
}

export const vite = program({
  name: 'Vite',
  needs: ['vite', 'nginx', 'chromium'],
  preset: 'static',
  async build(stage) {
    const [browser, first, second] = await Promise.all([
      launchChromium(stage),
      bundle(stage, 1),
      bundle(stage, 2),
    ]);
    return { browser, first, second };
  },
  async start({ stage, built }) {
    const root = stage.folder('www');
    let seconds = Date.now() / 1000 - 100;
    const install = (edition: string) => {
      rmSync(root, { recursive: true });
      cpSync(edition, root, { recursive: true });
      // nginx makes its validators from the size, which stays, and from the time in seconds.
      utimesSync(join(root, 'index.html'), seconds, ++seconds);
    };
    install(built.first);
    return { ...built, install, port: await startNginx(stage, `root ${root}; try_files $uri /index.html;`) };
  },
  async scenario(run, { browser, first, second, install }) {
    const [ann, bob, eve] = run.users;
    const visit = (path: string) => async () => {
      const page = await newPage(browser, run.url);
      await page.goto(path);
      const heading = await page.locator('h1').textContent();
      await page.context().close();
      return heading;
    };
    const deepLink = async (user: User) => (await user.get('/docs/1.2/install')).text;

    await run.twice('visit', ann, visit('/'));
    await run.step('follow a link', bob, deepLink);
    const tabs: (() => Promise<string>)[] = [];
    for (const _ of run.users)
      await run.step('open a tab', ann, async () => tabs.push(await openTab(browser, run.url, '/')));
    await run.publish(() => install(second));
    await run.step('follow a link', bob, deepLink);
    await run.deploy();
    await run.step('visit', eve, visit('/'));
    for (const user of [bob, eve, ann]) await run.better('use an old tab', user, tabs.pop()!, 'Lazy 1');
    await run.step('open a tab', eve, async () => tabs.push(await openTab(browser, run.url, '/')));
    // A rollback
    await run.deploy(() => install(first));
    await run.better('use an old tab', bob, tabs.pop()!, 'Lazy 2');
    await run.step('use a new tab', bob, async () => (await openTab(browser, run.url, '/'))());
    await run.step('visit', bob, visit('/docs/1.2/install'));
  },
});
