import { afterEach, beforeAll, expect, it } from 'vitest';
import { Publisher } from './world.ts';

let world: Publisher;
afterEach(() => world.stop());
// Virtual time would run on while a module loads.
beforeAll(() =>
  Promise.all([import('../../../node/http/formats/pypi.ts'), import('../../../node/http/formats/maven.ts')]),
);

const endsOf = (glibc: string) => [
  ...['311', '312'].flatMap((python) =>
    [`${glibc}_x86_64`, `${glibc}_aarch64`, 'musllinux_1_2_x86_64', 'win_amd64'].map(
      (platform) => `-cp${python}-cp${python}-${platform}.whl`,
    ),
  ),
  '-py3-none-any.whl',
  '.tar.gz',
];
/** Version 3 needs a newer glibc. */
const project = (...versions: number[]) => ({
  type: 'text/html',
  body: versions
    .flatMap((version) =>
      endsOf(version < 3 ? 'manylinux2014' : 'manylinux_2_28').map(
        (end) => `<a href="/files/a-${version}${end}">a</a>`,
      ),
    )
    .join('\n'),
});

it.each([
  ['nothing', [], ['-py3-none-any.whl']],
  ['the source', ['.tar.gz'], ['.tar.gz']],
  [
    'wheels for two platforms',
    ['-cp311-cp311-win_amd64.whl', '-cp312-cp312-manylinux2014_x86_64.whl'],
    ['-cp311-cp311-win_amd64.whl', '-cp312-cp312-manylinux_2_28_x86_64.whl'],
  ],
])('replicates of a new version what fits clients that have used %s', async (_, used, expected) => {
  world = await Publisher.start(
    3,
    { watch: ['/simple/a/'], watchInterval: 10_000 },
    { '/simple/a/': project(1, 2) },
  );
  await world.get(0, '/simple/a/');
  for (const [pop, end] of used.entries()) await world.get(pop, `/files/a-1${end}`);
  await world.pass(20);
  world.files.set('/simple/a/', project(1, 2, 3));
  await world.pass(40);
  const paths = expected.map((end) => `/files/a-3${end}`);
  expect(world.fetched(/a-[23]/)).toEqual(paths);
  for (const path of paths) expect(await world.get(2, path)).toBe('hit');
});

it('replicates the further files of a Maven release that clients have used of the last one', async () => {
  const path = '/files/a/maven-metadata.xml';
  const metadata = (release: number) => ({
    body: `<metadata><artifactId>a</artifactId><versioning><release>${release}</release></versioning></metadata>`,
  });
  const pom = { body: '<project><packaging>jar</packaging></project>' };
  const files = { [path]: metadata(1), '/files/a/1/a-1.pom': pom, '/files/a/2/a-2.pom': pom };
  world = await Publisher.start(2, { watch: [path], watchInterval: 10_000 }, files);
  for (const end of ['.module', '-linux-x86_64.jar']) await world.get(1, `/files/a/1/a-1${end}`);
  await world.pass(20);
  world.files.set(path, metadata(2));
  await world.pass(40);
  expect(world.fetched(/a-2(?!\.pom)/)).toEqual(
    ['-linux-x86_64.jar', '.jar', '.jar.sha1', '.module'].map((end) => `/files/a/2/a-2${end}`),
  );
});
