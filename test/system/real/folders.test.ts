import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { http, until } from '../../e2e/daemon.ts';
import { isAudit } from '../../support/audits.ts';
import { presage } from '../../support/command.ts';
import { ROOT } from '../../support/package.ts';
import { installed } from '../../support/programs.ts';
import { elapse } from '../../support/real-time.ts';
import { APT_PROGRAMS, type AptRepository, PACKAGES, startAptRepository } from './programs/apt.ts';
import { startSquid } from './programs/squid.ts';
import { isCheck, Relay } from './relay.ts';
import { cargo } from './scenarios/cargo.ts';
import { maven } from './scenarios/maven.ts';
import { pip } from './scenarios/pip.ts';
import { filesOf } from './scenarios/repository.ts';
import { untilWatched } from './site.ts';
import { Stage } from './stage.ts';

const NEEDS = ['squid', ...APT_PROGRAMS, ...[pip, cargo, maven].flatMap(({ needs }) => needs)];
const SERVERS = ['debian', 'pypi', 'wheels', 'crates', 'static', 'maven'] as const;
const PACKAGE = /\.(?:deb|whl|crate|jar)$/;
const [DEB, JAR] = ['/pool/app_2_amd64.deb', '/example/app/2/app-2.jar'];
/** The time for which the presets store the indexes of pip and cargo, ms. */
const INDEX_MS = 30_000;

describe.runIf(installed(...NEEDS))(
  'The mirror of the guide to presets, on three PoPs behind Squid',
  { timeout: 300_000 },
  () => {
    const stage = new Stage();
    const relays = {} as Record<(typeof SERVERS)[number], Relay>;
    const urlOf = (name: (typeof SERVERS)[number]) => relays[name].url.replace('127.0.0.1', `${name}.test`);
    let debian: AptRepository;
    let publishers: { publish(version: number): void }[];
    let cluster: TestCluster;
    let [directory, proxy] = ['', ''];
    /** All clients use it, because the port is a part of the host name. */
    let way: Relay;

    /** Returns the example with the servers of this test, and with the file hosts that the presets know for the public ones. */
    function example(): string {
      const guide = readFileSync(join(ROOT, 'docs/guides/presets.md'), 'utf8');
      const toml = /One host, many repositories\n.*?```toml\n(.*?)```/s
        .exec(guide)![1]!
        .replace('"https://mirror.example.net"', `"${way.url}"\nwatchInterval = "5s"`)
        .replace('mirror.example.net', '127.0.0.1')
        .replace('https://deb.debian.org/debian/', urlOf('debian'))
        .replace('"https://pypi.org"', `"${urlOf('pypi')}", fileHosts = ["${urlOf('wheels')}"]`)
        .replace('"https://index.crates.io"', `"${urlOf('crates')}", fileHosts = ["${urlOf('static')}"]`)
        .replace('https://repo.maven.apache.org/maven2/', urlOf('maven'));
      expect(toml).not.toContain('https:');
      return toml;
    }

    beforeAll(async () => {
      for (const name of SERVERS) relays[name] = await Relay.start(stage, { port: 0 });
      way = await Relay.start(stage, { port: 0 });
      debian = await startAptRepository(stage, 'absolute_redirect off;');
      relays.debian.route = { port: debian.port };
      const wheels = await pip.build!(stage);
      for (const page of wheels.flatMap((root) => filesOf(root, /\.html$/).map((name) => join(root, name))))
        writeFileSync(page, readFileSync(page, 'utf8').replaceAll('../..', urlOf('wheels')));
      const [ofPip, ofCargo, ofMaven] = [
        await pip.start({ stage, url: '', built: wheels }),
        await cargo.start({ stage, url: urlOf('static'), built: await cargo.build!(stage) }),
        await maven.start({ stage, url: '', built: await maven.build!(stage) }),
      ];
      publishers = [ofPip, ofCargo, ofMaven];
      relays.pypi.route = relays.wheels.route = ofPip;
      relays.crates.route = relays.static.route = ofCargo;
      relays.maven.route = ofMaven;
      const squid = await startSquid(
        stage,
        SERVERS.map((name) => new URL(urlOf(name))),
      );
      [directory, proxy] = [stage.folder('cluster'), squid.url];
      cluster = await startCluster(directory, 3, {
        origin: urlOf('debian'),
        epoch: '2s',
        charter: (toml) => toml.replace(/\[\[sites\]\].*/s, example()),
        waitsForPeers: true,
        flags: () => ['--proxy-url', squid.url],
      });
      stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
      await cluster.meshed();
    }, 300_000);
    afterAll(() => stage.close());

    const goTo = (pop: number) => {
      way.route = { port: Number(new URL(cluster.pops[pop]!.ready.http!).port) };
    };

    /** Runs all four clients on new machines, and returns the files that they got. */
    async function build(pop: number): Promise<string> {
      goTo(pop);
      const apt = debian.client(`${way.url}/debian`);
      await apt.update();
      const files = [
        await apt.download(),
        await pip.download(stage, `${way.url}/pypi`, ''),
        await cargo.download(stage, `${way.url}/crates`, ''),
        await maven.download(stage, `${way.url}/maven`, ''),
      ];
      return files.flat().join('\n');
    }

    /** Returns the requests that the origins have got since the last call, without audits and the checks of watched indexes. */
    const news = (): string[] =>
      SERVERS.flatMap((name) =>
        relays[name].requests
          .splice(0)
          .filter((request) => !isCheck(request) && !isAudit(request))
          .map(({ method, response, target }) => `${name} ${method} ${response?.status} ${target}`),
      );
    const packagesIn = (requests: readonly string[]) => requests.filter((line) => PACKAGE.test(line));

    it('has the new versions of all four in place before a build at another PoP asks', async () => {
      await build(0);
      const builtAt = performance.now();
      const first = packagesIn(news());
      expect(first.filter((line) => line.startsWith('debian'))).toHaveLength(PACKAGES.length);
      expect([...new Set(first.map((line) => line.split(' ')[0]))]).toEqual([
        'debian',
        'wheels',
        'static',
        'maven',
      ]);
      const indexes = [
        'debian/dists/stable/InRelease',
        'pypi/simple/app/',
        'crates/index/3/a/app',
        'maven/example/liba/maven-metadata.xml',
      ];
      for (const index of indexes) await untilWatched(cluster.pops, `${way.url}/${index}`);
      await until('all indexes have been read', async () => {
        const lists = await Promise.all(cluster.pops.map((pop) => pop.rpc<Result<'watched'>>('watched')));
        return lists.every(({ indexes: rows }) => rows.every(({ changedAt }) => changedAt !== null));
      });

      await debian.publish(['app', 'lib1', 'lib2'], 2);
      for (const publisher of publishers) publisher.publish(2);
      const ahead: string[] = [];
      await until(
        'the new packages are fetched',
        () => ahead.push(...news()) > 0 && packagesIn(ahead).length >= 11,
      );
      await elapse(builtAt + INDEX_MS - performance.now(), 'expiry');
      ahead.push(...news());

      const files = await build(2);
      for (const file of ['app_2_amd64.deb', 'app-2.0.dist-info', 'app-1.2.0/', 'app-2.jar'])
        expect(files).toContain(file);
      // A file of the first build was new then, so its lifetime is short.
      const second = news().filter((line) => !first.includes(line.replace(' 304 ', ' 200 ')));
      // The parent names one version of `app`, so Maven has never read its index.
      expect([packagesIn(ahead).length, packagesIn(second)]).toEqual([11, [`maven GET 200 ${JAR}`]]);
    });

    const get = async (path: string) => {
      const { status, headers } = await http({ url: way.url + path });
      return [status, headers.location].join(' ').trim();
    };

    it('has nothing outside its folders and their own file hosts', async () => {
      const paths = [
        '/debian',
        `/pypi/_files/${new URL(urlOf('static')).host.replace(':', '_')}/crates/app-1.1.0.crate`,
        DEB,
      ];
      const answers = await Promise.all(paths.map(get));
      expect(answers).toEqual(['301 /debian/', '404', '404']);
    });

    it('keeps the other folders when one is added, and when one is purged', async () => {
      news();
      const added = `{ path = "/ports/", origin = "${urlOf('debian')}" },`;
      await cluster.updateCharter(0, (toml) => toml.replace('folders = [', `$&\n${added}`));
      await until('the PoP has the folder', async () => (await get('/ports/pool')) === '301 /ports/pool/');
      await cluster.pops[1]!.rpc('purge', { prefix: `${way.url}/maven/`, wait: true });
      for (const path of [`/debian${DEB}`, `/maven${JAR}`]) expect(await get(path)).toBe('200');
      const fetched = packagesIn(news());
      expect(fetched).toContain(`maven GET 200 ${JAR}`);
      expect(fetched.filter((line) => !line.startsWith('maven'))).toEqual([]);
    });

    it('names the folder to the operator', async () => {
      const { indexes } = await cluster.pops[0]!.rpc<Result<'watched'>>('watched');
      expect(new Set(indexes.map(({ folder }) => folder))).toEqual(
        new Set(['/debian/', '/pypi/', '/crates/', '/maven/']),
      );
      const explained = await cluster.pops[0]!.rpc('explain', { resource: `${way.url}/debian${DEB}` });
      expect(JSON.stringify(explained)).toContain('"folder":"/debian/"');
      const flags = ['--config', join(directory, 'pop0.toml'), '--data-dir', join(directory, 'pop0/data')];
      const { out } = await presage(['doctor', ...flags, '--proxy-url', proxy]);
      for (const name of ['pypi', 'wheels'] as const)
        expect(out).toContain(`${urlOf(name)} for the folder /pypi/ of mirror responds`);
    });
  },
);
