import { parse, stringify } from 'smol-toml';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { type CheckResults, printChecks } from '../../../node/admin/rpc/results/checks.ts';
import { presetText } from '../../../node/cluster/presets.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { HttpResponse } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import type { Program } from './harness/program.ts';
import { Reader } from './programs/browsers.ts';
import { ADMIN, HOST } from './programs/wordpress.ts';
import { Relay } from './relay.ts';
import { django } from './scenarios/django.ts';
import { dnf } from './scenarios/dnf.ts';
import { wordpress } from './scenarios/wordpress.ts';
import { httpPortOf, Site, untilActivated } from './site.ts';
import { Stage } from './stage.ts';

const VISITORS = 24;
const REQUESTS = { trial: 96, live: 4_000, healthy: 1_000 };

const rulesOf = (preset: string) => parse(presetText(preset)).rules as { name: string }[];
const PAGES = { name: 'pages', lifetime: '10m', key: { cookies: [] } };
/** The rules that `static` had in 0.2.0. */
const OLD_STATIC = [
  { name: 'files', path: ['*.*', '!*/', '!*.html', '!*.htm', '!*.xml', '!*.json', '!*.txt'], lifetime: '1h' },
  { ...PAGES, lifetime: '1m', ignore: ['reload'] },
];

interface Mistake {
  readonly program: Program;
  readonly rules: readonly object[];
  /** Rules without the mistake. */
  readonly healthy?: readonly object[];
  readonly paths: readonly string[];
  /** What every third visitor does first. */
  join?(visitor: Reader): Promise<unknown>;
  readonly verdict: string;
  /** What the report of the live rule says. */
  readonly report: RegExp;
}

const MISTAKES: Record<string, Mistake> = {
  'static before Django': {
    program: django,
    rules: OLD_STATIC,
    healthy: rulesOf('static'),
    paths: ['/', '/cart', '/static/admin/css/base.css'],
    join: (visitor) => visitor.get('/cart?add=1'),
    verdict: 'wrong',
    report: /depend on .*cookie sessionid/,
  },
  'a key without page': {
    program: django,
    rules: [{ ...PAGES, key: { cookies: [], query: ['sort'] } }],
    paths: ['/', '/list', '/list?page=2', '/list?page=3'],
    verdict: 'wrong',
    report: /depend on .*parameter page/,
  },
  'a lifetime on a page with a token': {
    program: django,
    rules: [PAGES],
    paths: ['/', '/list', '/form'],
    verdict: 'not-proven',
    report: /have a token/,
  },
  'static before dnf': {
    program: dnf,
    rules: OLD_STATIC,
    paths: ['/repodata/repomd.xml', '/repodata/repomd.xml.asc'],
    // The new files were built before the trial, so Last-Modified cannot tell the edit from content by address.
    verdict: 'not-proven',
    report: /out of date/,
  },
  'wordpress without its session rule': {
    program: wordpress,
    rules: rulesOf('wordpress').filter(({ name }) => name !== 'session'),
    healthy: rulesOf('wordpress'),
    paths: ['/', '/notice/', '/debate/'],
    join: (visitor) => visitor.submit('/wp-login.php', { log: ADMIN.name, pwd: ADMIN.password }),
    verdict: 'wrong',
    report: /depend on .*cookie wordpress_/,
  },
};

const viewOf = ({ status, text }: HttpResponse): string => `${status} ${text.replace(/[\da-f]{32}/g, '')}`;
const say = (...lines: string[]) => process.stdout.write(`${lines.join('\n')}\n`);

describe('A wrong rule before real software, on two PoPs', () => {
  const stage = new Stage();
  const builds = new Map<Program, unknown>();
  let site: Site;
  let version = 1;
  beforeAll(async () => {
    site = await Site.start(stage, { port: 0, epoch: '2s' });
  });
  afterAll(() => stage.close());

  const rpc = <Name extends 'advise' | 'status' | 'checks'>(name: Name) =>
    site.cluster.pops[0]!.rpc<Result<Name>>(name);

  /** Starts a fresh origin under rules. Returns a function with which each visitor requests one path. */
  async function begin({ program, paths, join }: Mistake, rules: readonly object[], isJudged = false) {
    if (!builds.has(program)) builds.set(program, await program.build?.(stage));
    // The PoPs would keep their connections to an origin that is still running.
    const own = new Stage();
    onTestFinished(() => own.close());
    const origin: { port: number; publish?: unknown } = await program.start({
      stage: own,
      url: `http://${HOST}`,
      built: builds.get(program),
    });
    site.origin.route = { port: origin.port };
    const tables = stringify({ rules }).replace(/^(\[+)rules/gm, '$1sites.rules');
    await site.cluster.updateCharter(0, (toml) => `${toml.split('[[sites.rules]]')[0]}${tables}\n`);
    await untilActivated(site.cluster.pops, ++version);
    await site.cluster.pops[0]!.rpc('purge', { all: true, site: 'main', wait: true });
    const direct = await Relay.start(stage, { port: origin.port });
    const visitors = await Promise.all(
      Array.from({ length: VISITORS }, async (_, at) => {
        const way = await Relay.start(stage, {
          port: httpPortOf(site.cluster.pops[at % 2]),
          from: `127.${version}.${at}.7`,
        });
        const visitor = new Reader(HOST, way);
        if (at % 4 > 1 && program !== dnf) visitor.cookies.set('_ga', `GA1.${at}`);
        return visitor;
      }),
    );
    // WordPress keeps all sessions of a user in one record, so concurrent logins overwrite each other.
    for (const [at, visitor] of visitors.entries()) if (at % 3 === 2) await join?.(visitor);
    const random = seededRandom(1);
    let sent = 0;
    return async (): Promise<number> => {
      if (sent === 2 * VISITORS && program === dnf) (origin.publish as (version: number) => void)(2);
      for (const visitor of visitors) {
        const path = paths[Math.floor(paths.length * random.float())] ?? '';
        const got = await visitor.get(path);
        if (!isJudged) continue;
        const twin = new Reader(HOST, direct);
        for (const [name, value] of visitor.cookies) twin.cookies.set(name, value);
        expect(got.headers['cache-status']).toContain('fwd=');
        expect(viewOf(got)).toBe(viewOf(await twin.get(path)));
      }
      sent += VISITORS;
      return sent;
    };
  }

  const alarmsIn = ({ spotChecks }: CheckResults) =>
    spotChecks
      .flatMap(({ findings }) => findings.filter(({ isProblem, cause }) => isProblem || cause === 'time'))
      .map(({ what }) => what);

  for (const [name, mistake] of Object.entries(MISTAKES))
    describe.runIf(installed(...mistake.program.needs))(name, () => {
      it('harms nobody in trial, and is reported', async () => {
        const round = await begin(
          mistake,
          mistake.rules.map((rule) => ({ ...rule, trial: true })),
          true,
        );
        while ((await round()) < REQUESTS.trial);
        const { checks } = await rpc('advise');
        say(`${name}, in trial`, ...printChecks(checks).filter((text) => !text.includes(': early')));
        expect(checks?.trials.find(({ rule }) => rule === 'pages')?.verdict).toBe(mistake.verdict);
        expect((await rpc('status')).checks?.trials[0]?.rule).toBe(checks?.trials[0]?.rule);
      });

      it('is reported when it is live', async () => {
        const round = await begin(mistake, mistake.rules);
        let sent = 0;
        while (sent < REQUESTS.live && alarmsIn(await rpc('checks')).length === 0) sent = await round();
        const checks = await rpc('checks');
        say(`${name}, live, after ${sent} requests`, ...printChecks(checks));
        expect(alarmsIn(checks).join()).toMatch(mistake.report);
      });

      if (mistake.healthy)
        it('raises no alarm once it is corrected', async () => {
          const round = await begin(mistake, mistake.healthy ?? []);
          while ((await round()) < REQUESTS.healthy);
          const checks = await rpc('checks');
          say(`${name}, corrected`, ...printChecks(checks));
          expect(checks.spotChecks).not.toEqual([]);
          expect(alarmsIn(checks)).toEqual([]);
        });
    });
});
