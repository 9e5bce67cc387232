import { describe, expect, it } from 'vitest';
import { dashFilm } from '../../../node/http/formats/dash.ts';
import { hlsFilm } from '../../../node/http/formats/hls.ts';
import { filmOf, readPlaylist } from '../../../node/http/prefetch/film.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { charterOf } from '../../sim/cluster/operator.ts';

const site = { ...charterOf(30_000, 1).sites[0], hosts: ['v.test', 'w.test'] } as Site;
const read = (text: string, extent: 'start' | 'whole', key = 'v.test/a/list' as ResourceKey) =>
  readPlaylist({ site, key }, { headers: [], body: [Buffer.from(text)] }, extent, systemClock);
const namesOf = async (text: string, extent: 'start' | 'whole') =>
  (await read(text, extent)).files.map(
    ({ key, bytes }) => key.replace('v.test/a/', '') + (bytes ? ` ${bytes}` : ''),
  );
const hls = (...lines: string[]) => ['#EXTM3U', ...lines].join('\r\n');
const dash = (periods: string, type = 'static') =>
  `<MPD type="${type}" mediaPresentationDuration="PT3H">${periods}</MPD>`;

describe('the files of a film', () => {
  it('are all renditions of a master playlist, and those for seeking only in the whole', async () => {
    const master = hls(
      '#EXT-X-SESSION-KEY:METHOD=AES-128,URI="key"',
      '#EXT-X-MEDIA:TYPE=AUDIO,NAME="a,b",DEFAULT=NO,URI="fr"',
      '#EXT-X-I-FRAME-STREAM-INF:URI="seek"',
      ...['low', 'high'].flatMap((name) => ['#EXT-X-STREAM-INF:BANDWIDTH=1', name]),
    );
    expect(await namesOf(master, 'start')).toEqual(['fr', 'low', 'high']);
    expect(await namesOf(master, 'whole')).toEqual(['fr', 'seek', 'low', 'high']);
  });

  it('leave out keys, tokens, other sites, gaps and the variables of clients', async () => {
    const media = hls(
      '#EXT-X-DEFINE:NAME="dir",VALUE="x"',
      '#EXT-X-KEY:METHOD=AES-128,URI="secret"',
      '#EXT-X-MAP:URI="{$dir}/init"',
      ...[
        '1?token=t',
        'https://ads.test/2',
        'http://u:p@v.test/3',
        '{$user}/4',
        '#EXT-X-GAP',
        '5',
        '//w.test/6',
      ],
      '#EXT-X-ENDLIST',
    );
    expect(await namesOf(media, 'whole')).toEqual(['x/init', 'w.test/6']);
    expect((await read(media, 'whole')).skipped).toBe(4);
  });

  it('leave out a query that looks signed under any name, but no ordinary segment', async () => {
    const signed = [
      '1.ts?st=Zk3xQ9vB7mN2pL5rT8wY1a&e=1893456000',
      '2.ts?h=ab12&e=1893456000',
      '3.ts?k=9f86d081884c7d659a2f',
    ];
    const ordinary = [
      '9f86d081884c7d659a2feaa0c55ad015/4.ts',
      'segment_1700000000.ts',
      'chunk-stream0-00001.m4s',
      'index_1_0.ts?m=1606408937',
      '5.ts?v=9f86d081884c7d659a2f',
      '6.ts?from=10&to=20',
    ];
    expect(await namesOf(hls(...signed, ...ordinary, '#EXT-X-ENDLIST'), 'whole')).toEqual(ordinary);
    const id = '?id=9f86d081884c7d659a2f';
    const film = await read(hls(`1.ts${id}`, '#EXT-X-ENDLIST'), 'whole', `v.test/list${id}` as ResourceKey);
    expect(film.skipped).toBe(0);
  });

  it('start with the first ranges of a single file', async () => {
    const ranges = ['100@50', '100', '100', '100'].flatMap((range) => [`#EXT-X-BYTERANGE:${range}`, 'all']);
    const media = hls('#EXT-X-MAP:URI="all",BYTERANGE="50@0"', ...ranges, '#EXT-X-ENDLIST');
    expect(await namesOf(media, 'start')).toEqual(['all 350']);
    const indexed =
      '<Representation bandwidth="8000"><BaseURL>one.mp4</BaseURL><SegmentBase/></Representation>';
    expect(await namesOf(dash(`<Period>${indexed}</Period>`), 'start')).toEqual([
      `one.mp4 ${2 ** 20 + 30_000}`,
    ]);
  });

  it('start with the first period of a manifest, whose whole may be long', async () => {
    const period = (name: string, duration: string) =>
      `<Period duration="${duration}"><SegmentTemplate duration="2" initialization="$RepresentationID$" media="$RepresentationID$-$Number$"/>
       <Representation id="${name}1"/><Representation id="${name}2"/></Period>`;
    const manifest = dash(period('a', 'PT3H') + period('b', 'PT4S'));
    expect((await namesOf(manifest, 'start')).join(' ')).toBe('a1 a1-1 a1-2 a1-3 a2 a2-1 a2-2 a2-3');
    expect(await namesOf(manifest, 'whole')).toHaveLength(2 * 5_401 + 2 * 3);
    expect(await read(dash(period('a', 'PT3H'), 'dynamic'), 'whole')).toMatchObject({
      isLive: true,
      files: { length: 2 },
    });
  });

  it('end at playlists that name each other, or ever new ones, and at other formats', async () => {
    const naming = (next: (key: string) => string) => (key: ResourceKey) =>
      read(hls('#EXT-X-STREAM-INF:', next(key)), 'start', key);
    const first = 'v.test/0' as ResourceKey;
    expect(
      (
        await filmOf(
          first,
          'start',
          naming((key) => (key === first ? '1' : '0')),
        )
      ).files,
    ).toHaveLength(2);
    await expect(
      filmOf(
        first,
        'start',
        naming((key) => `${Number(key.slice(7)) + 1}`),
      ),
    ).rejects.toThrow('more than 256');
    await expect(read('<html>', 'start')).rejects.toThrow('no HLS playlist');
  });
});

describe('the work for a film', () => {
  const sharing = (template: string, element: string, elements: number, representations: number) =>
    dash(`<Period><SegmentTemplate ${template}><SegmentTimeline>${element.repeat(elements)}</SegmentTimeline>
      </SegmentTemplate>${'<Representation/>'.repeat(representations)}</Period>`);

  it('has a pause for each representation and each empty run of a shared timeline', () => {
    const steps = (element: string) =>
      [...dashFilm(sharing('', element, 100, 30), 'http://v.test/', false)].length;
    expect(steps('<S/>')).toBeGreaterThan(100 + 30);
    expect(steps('<S/>')).toBeLessThan(100 * 30);
    expect(steps('<S r="-1"/>')).toBeGreaterThan(100 * 30);
  });

  it('ends at a limit, for one manifest and for all playlists together', async () => {
    const clock = {
      ...systemClock,
      after(_: number, run: () => void) {
        queueMicrotask(run);
        return () => undefined;
      },
    };
    const first = 'v.test/0' as ResourceKey;
    const body = [Buffer.from(sharing('media="a"', '<S r="-1"/>', 3_000, 3_000))];
    await expect(readPlaylist({ site, key: first }, { headers: [], body }, 'start', clock)).rejects.toThrow(
      'steps',
    );
    const master = await read(
      hls(...['1', '2', '3'].flatMap((name) => ['#EXT-X-STREAM-INF:', name])),
      'start',
    );
    await expect(filmOf(first, 'start', async () => ({ ...master, steps: 900_000 }))).rejects.toThrow(
      'steps',
    );
  });

  it('does not grow with the variables of a playlist', () => {
    const text = hls(
      `#EXT-X-DEFINE:NAME="a",VALUE="${'x'.repeat(4_000)}"`,
      '{$a}'.repeat(1_000),
      '#EXT-X-ENDLIST',
    );
    const [part] = [...hlsFilm(text, 'http://v.test/', true)].filter(Boolean);
    expect(part?.reference.length).toBeLessThan(10_000);
  });
});
