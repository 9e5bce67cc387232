import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { rawExchange } from '../../integration/http/origin.ts';
import { installed } from '../../support/programs.ts';
import { startTomcat, TOMCAT } from './programs/tomcat.ts';
import { httpPortOf } from './site.ts';
import { Stage } from './stage.ts';

const SECRET = 'for the staff';
const sitesOf = (origin: string) => `
[[sites]]
id = "folder"
hosts = ["folder.test"]
folders = [{ path = "/maven/", origin = "${origin}/public/" }]

[[sites]]
id = "base"
hosts = ["base.test"]
origin = "${origin}/public/"

[[sites]]
id = "blocking"
hosts = ["blocking.test"]
origin = "${origin}"
rules = [
  { path = ["/private/*"], respond = 403 },
  { path = ["*.jsp"], requestHeaders = { x-edge = "yes" } },
  { path = ["/public/*.txt"], lifetime = "1h" },
]

[[sites]]
id = "allowing"
hosts = ["allowing.test"]
origin = "${origin}"
rules = [{ path = ["!*.css"], respond = 403 }]
`;

describe.runIf(installed(TOMCAT))('Tomcat behind two PoPs', { timeout: 120_000 }, () => {
  const stage = new Stage();
  let tomcat: number;
  let cluster: TestCluster;
  beforeAll(async () => {
    tomcat = await startTomcat(stage, {
      'private/s.txt': SECRET,
      'public/a.txt': 'for all',
      'public/id.jsp': '<%= session.getId() %> <%= session.isNew() %> <%= request.getHeader("x-edge") %>',
    });
    const origin = `http://127.0.0.1:${tomcat}`;
    cluster = await startCluster(stage.folder('cluster'), 2, {
      origin,
      charter: (toml) => toml.replace(/\[\[sites\]\].*/s, sitesOf(origin)),
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
  }, 120_000);
  afterAll(() => stage.close());

  const ask = (site: string, target: string, port = httpPortOf(cluster.pops[0])) =>
    rawExchange(port, `GET ${target} HTTP/1.1\r\nHost: ${site}.test\r\nConnection: close\r\n\r\n`);

  it.each([
    ['folder', '/maven/..;/private/s.txt', '/public/..;/private/s.txt', 400],
    ['base', '/..;/private/s.txt', '/public/..;/private/s.txt', 400],
    ['base', '/.%2e;x=1/private/s.txt', '/public/.%2e;x=1/private/s.txt', 400],
    ['blocking', '/public/..;/private/s.txt', undefined, 400],
    ['blocking', '/.;/private/s.txt', undefined, 400],
    ['blocking', '/private;x/s.txt', undefined, 403],
    ['blocking', '/private;x%2Fy/s.txt;z', undefined, 403],
    ['blocking', '/;x/private/s.txt', undefined, 403],
    ['allowing', '/private/s.txt;.css', undefined, 403],
  ])('keeps the private file at the site %s from %s', async (site, target, atOrigin, status) => {
    expect(await ask(site, atOrigin ?? target, tomcat)).toContain(SECRET);
    expect(await ask(site, target)).toContain(`HTTP/1.1 ${status} `);
  });

  it('gets the session in a path, under the rules of its page', async () => {
    const [, id] = /\r\n([\dA-F]{32}) true yes/.exec(await ask('blocking', '/public/id.jsp')) ?? [];
    expect(await ask('blocking', `/public/id.jsp;jsessionid=${id}`)).toContain(`${id} false yes`);
    expect(await ask('folder', `/maven/id.jsp;jsessionid=${id}`)).toContain(`${id} false`);
  });

  it.each([{ prefix: 'blocking.test/public/' }, { url: 'blocking.test/public/a.txt' }])(
    'is asked for each reading again after the purge of %j at the other PoP',
    async (scope) => {
      const targets = ['//public/a.txt', '/public//a.txt', '/public/a.txt;v=1'];
      for (const target of targets)
        await expect.poll(() => ask('blocking', target)).toMatch(/; hit.*for all/s);
      await cluster.pops[1]!.rpc('purge', { ...scope, wait: true });
      for (const target of targets) expect(await ask('blocking', target), target).toContain('fwd-status=200');
    },
  );
});
