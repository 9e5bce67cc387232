import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { preload } from '../preload/stage.ts';
import { APT_PROGRAMS, type AptRepository, startAptRepository } from './programs/apt.ts';
import { startNginx } from './programs/nginx.ts';
import type { Relay } from './relay.ts';
import { Site, untilCopied, untilWatched } from './site.ts';
import { Stage, writeFiles } from './stage.ts';

/** Publishes `app` with new content. The release also names lists that the origin lacks. */
const PUBLISH = `
  mkdir -p $NAME; cd $NAME; mkdir -p source/DEBIAN $POOL $SUITE/$LIST; chmod 755 source/DEBIAN
  printf 'Package: app\\nVersion: %s\\nArchitecture: amd64\\nMaintainer: Test\\nDescription: test\\n' $VERSION > source/DEBIAN/control
  head -c 5000 /dev/urandom > source/data; dpkg-deb -Znone -b source $POOL
  apt-ftparchive packages $POOL > $SUITE/$LIST/Packages; cd $SUITE; xz -0kf --check=sha256 $LIST/Packages
  for cpu in $LACKING; do mkdir -p main/binary-$cpu; echo > main/binary-$cpu/Packages; done
  apt-ftparchive $OPTIONS -o APT::FTPArchive::DoByHash=true release . | gpg --clearsign > signed
  for cpu in $LACKING; do rm -r main/binary-$cpu; done
  touch -d "$AGE hours ago" signed; mv signed InRelease`;

const NESTED = {
  POOL: 'pool',
  SUITE: 'dists/a/7.0',
  LIST: 'main/binary-amd64',
  LACKING: 'arm64 armhf i386 s390x',
};
const LAYOUTS = [
  ['a/7.0 main', { NAME: 'both', ...NESTED }],
  ['a/7.0 main', { NAME: 'sha512', ...NESTED, OPTIONS: '--no-sha256' }],
  ['binary/', { NAME: 'flat', POOL: 'binary', SUITE: 'binary', LIST: '.' }],
  ['lists/x/', { NAME: 'apart', POOL: 'debs', SUITE: 'lists/x', LIST: '.' }],
] as const;

describe.runIf(installed(...APT_PROGRAMS, 'xz'))('apt behind a redirector', () => {
  const stage = new Stage();
  let repository: AptRepository;
  let site: Site;
  let way: Relay;
  beforeAll(async () => {
    repository = await startAptRepository(stage);
    const mirror = `127.0.0.1:${repository.port}`;
    // Mirrorbits behind Cloudflare
    const port = await startNginx(
      stage,
      `add_header Cache-Control "private, no-cache"; add_header CF-Ray 1 always;
      if ($http_sec_purpose) { return 503; } return 302 http://${mirror}$request_uri;`,
    );
    const rules = `[{ name = "flat", path = ["*.deb"], lifetime = "30d" }, { name = "mirror", follow = ["${mirror}"] }]`;
    site = await Site.start(stage, {
      port,
      toml: `preset = "apt"\nwatchInterval = "8s"\nrules = ${rules}`,
    });
    way = await site.visitor();
  });
  afterAll(() => stage.close());

  it.each(LAYOUTS)('gets copies, replacements and releases of "%s" (%#)', async (suite, layout) => {
    const { pops } = site.cluster;
    const url = `${way.url}/${layout.NAME}`;
    const index = `${url}/${layout.SUITE}/InRelease`;
    let age = 9;
    const publish = (VERSION: string) =>
      stage.run('sh', ['-ec', PUBLISH], {
        cwd: repository.root,
        env: { ...repository.signing, ...layout, VERSION, AGE: String(age--) },
      });
    async function install(pop: number): Promise<string[]> {
      site.move(way, pop);
      const apt = repository.client(url, suite);
      await apt.update();
      return apt.download();
    }
    await publish('1');
    await install(0);
    await untilWatched(pops, index);
    const readLists = () =>
      site.origin.requests.filter(
        ({ target, headers }) =>
          target.startsWith(`/${layout.NAME}/`) &&
          target.includes('/by-hash/') &&
          String(headers['user-agent']).endsWith('Presage'),
      );
    await expect.poll(readLists).not.toEqual([]);

    await publish('2');
    await untilCopied(pops, [`${url}/${layout.POOL}/app_2_amd64.deb`]);
    const { listing } = await site.count(async () => expect(await install(1)).toEqual(['app_2_amd64.deb']));
    expect(listing).not.toMatch(/(?:\.deb|by-hash).* APT/);

    await publish('2');
    for (const pop of pops.keys())
      await expect
        .poll(() => install(pop), { timeout: 60_000, interval: 3_000 })
        .toEqual(['app_2_amd64.deb']);

    const { out, err } = await preload(pops[0]!, [index, '--wait']);
    expect(out + err).toContain('all target PoPs hold the files');
    expect((out + err).includes('skipped 4 package lists')).toBe('LACKING' in layout);
  });
});

describe.runIf(installed('nginx', 'npm', 'tar'))('Files on nginx', () => {
  const stage = new Stage();
  let root: string;
  let site: Site;
  let way: Relay;
  beforeAll(async () => {
    root = stage.folder('files');
    const port = await startNginx(
      stage,
      `root ${root}; default_type application/json; location /gzip { gzip_types *; }
      location ~ /-/ { try_files /empty.tgz =404; } location /agent { add_header Vary User-Agent; }`,
    );
    const rules =
      '[{ name = "same", path = ["/agent-same"], requestHeaders = { user-agent = "any" } }, { name = "pages", path = ["/agent*"], key.headers = [] }]';
    site = await Site.start(stage, {
      port,
      roundTripMs: 100,
      pops: 1,
      toml: `preset = "npm"\nwatch = []\nrules = ${rules}`,
    });
    way = await site.visitor();
  });
  afterAll(() => stage.close());

  it.each([
    ['plain', 3_000],
    ['sliced', 12_000],
    ['gzip', 25_000],
  ])('are prefetched below %s documents of npm with %i versions', async (name, count) => {
    const document = (own: string, length: number, dependencies: object) => {
      const versions = Array.from({ length }, (_, minor) => `1.${minor}.0`).map((version) => [
        version,
        {
          name: own,
          version,
          dependencies,
          description: 'x'.repeat(900),
          dist: { tarball: `${way.url}/${own}/-/${version}.tgz` },
        },
      ]);
      return {
        [own]: JSON.stringify({
          name: own,
          versions: Object.fromEntries(versions),
          'dist-tags': { latest: '1.5.0' },
        }),
      };
    };
    writeFiles(root, {
      ...document(name, count, { [`${name}-below`]: '<1.4' }),
      ...document(`${name}-below`, count, { [`${name}-leaf`]: '*' }),
      ...document(`${name}-leaf`, 6, {}),
      'empty.tgz': '',
    });
    const HOME = stage.folder('npm');
    writeFiles(HOME, { 'package.json': '{}' });
    // It requests no tarball, so each one at the origin is a prefetch.
    const flags = [
      '--package-lock-only',
      '--no-audit',
      '--no-update-notifier',
      '--globalconfig=/dev/null',
      `--registry=${way.url}`,
    ];
    await stage.run('npm', ['install', name, ...flags], { cwd: HOME, env: { HOME } });
    await expect
      .poll(() => site.origin.requests.map(({ target }) => target))
      .toEqual(
        expect.arrayContaining([
          `/${name}/-/1.5.0.tgz`,
          `/${name}-below/-/1.3.0.tgz`,
          `/${name}-leaf/-/1.5.0.tgz`,
        ]),
      );
  });

  it('are released only if browsers get them, and a release says what it skips', async () => {
    const paths = ['/agent', '/agent-same', `/empty?${'a'.repeat(1_500)}`, `/empty?${'b'.repeat(3_000)}`];
    const map = `<urlset>${paths.map((path) => `<url><loc>${path}</loc></url>`).join('')}</urlset>`;
    writeFiles(root, { map, agent: '1', 'agent-same': '2', empty: '' });
    const { out, err } = await preload(site.cluster.pops[0]!, [`${way.url}/map`, '--wait']);
    for (const text of ['3 of 4', 'varies by user-agent', 'skipped 1 URL of more than 2048'])
      expect(out + err).toContain(text);
    const { headers } = await http({
      url: `${way.url}/agent-same`,
      headers: { 'user-agent': 'Mozilla/5.0' },
    });
    expect(headers['cache-status']).toContain('; hit');
  });
});
