import { EXCHANGE_ID, type Headers, type Resource } from '../history.ts';
import { file, MIB, ok, once, page, status, withHeaders } from '../responses.ts';
import type { Kind } from '../traffic.ts';
import { browse, lifetime, session, unstorable } from './parts.ts';

/** Pictures, streams and parts of files. */
export const MEDIA: Readonly<Record<string, Kind>> = {
  /** Pictures whose format depends on Accept, each in a page of its own. */
  negotiated: {
    visits: 10,
    open:
      ({ add, token }) =>
      async (visitor) => {
        const name = token();
        const picture = add(`/pictures/${name}.png`, ({ headers }) =>
          ok('max-age=600', `${name} as ${headers.accept?.includes('avif') ? 'AVIF' : 'PNG'}`, {
            vary: 'Accept',
          }),
        );
        await browse(visitor, [add(`/gallery/${name}`, () => page('max-age=600', [picture]))]);
        await visitor.send(picture, { headers: { accept: 'image/avif,image/webp,*/*' } });
      },
  },

  /** A recording in one file, which grows by a segment every two seconds. Players read the newest one. */
  growing: {
    visits: 4,
    open({ draws, add }) {
      const segment = draws.pick([10_000, 10_000, 150_000]);
      const { body, headers } = file('max-age=600', 'recording', 30 * segment);
      let since = Number.POSITIVE_INFINITY;
      const sizeAt = (now: number) => segment * Math.min(30, 1 + Math.floor((now - since) / 2_000));
      const recording = add('/recording.ts', (_, { now }) =>
        ok('', body.subarray(0, sizeAt(now)), { ...headers, etag: `"${sizeAt(now)}"` }),
      );
      return async (visitor) => {
        since = Math.min(since, visitor.now());
        for (let segments = 0; segments < 4; segments++) {
          const end = sizeAt(visitor.now());
          await visitor.send(recording, { headers: { range: `bytes=${end - segment}-${end - 1}` } });
          await visitor.wait(2_000);
        }
      };
    },
  },

  /** Small reads all over an archive of map tiles. */
  tiles: {
    visits: 4,
    open({ draws, add }) {
      const archive = file('max-age=600', 'tiles', 24 * MIB);
      const map = add('/world.pmtiles', () => archive);
      return async (visitor) => {
        for (let tiles = 0; tiles < 3; tiles++) {
          const start = draws.between(0, archive.body.length - 40_000);
          await visitor.send(map, {
            headers: { range: `bytes=${start}-${start + draws.between(2_000, 40_000)}` },
          });
          await visitor.wait(400);
        }
      };
    },
  },

  /** Photos, for which a shield pays. The URLs of personal and one-time files look the same. */
  photos: {
    visits: 20,
    isNeeded: ({ hasOcean }) => hasOcean,
    open({ draws, add, token }) {
      const known: Resource[] = [];
      const addPublic = (target: string) => {
        const photo = file(lifetime(draws), target, draws.between(20_000, 90_000));
        const resource = add(target, () => photo);
        known.push(resource);
        return resource;
      };
      const addOdd = (target: string) => {
        const personal = file(unstorable(draws), target, draws.pick([30_000, 30_000, 700_000]));
        const withSession: Resource['respond'] = ({ headers }) =>
          withHeaders(personal, { 'set-cookie': `session=of-${headers[EXCHANGE_ID]}` });
        return draws.pick([
          () => add(target, once(personal), { thinkMs: draws.pick([0, 0, 0, 4_000]) }),
          () => add(target, withSession),
          () => add(target, () => personal, { resets: true }),
          () => add(target, () => status(302, 'no-store', '', { location: '/in' })),
          () => add(`${target}?token=${token()}`, once(personal)),
        ])();
      };
      return async (visitor) => {
        const headers = draws.pick<Headers>([
          {},
          {},
          {},
          {},
          session(visitor),
          { origin: 'https://a.example' },
        ]);
        for (let views = 0; views < 3; views++) {
          const target = `/photos/${token()}.jpg`;
          const make = draws.pick([addPublic, addPublic, addOdd, () => draws.pick(known)]);
          await visitor.send(known.length < 3 ? addPublic(target) : make(target), { headers });
        }
      };
    },
  },
};
