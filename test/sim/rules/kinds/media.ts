import { EXCHANGE_ID, type Headers, type Resource } from '../history.ts';
import { file, once, status, withHeaders } from '../responses.ts';
import type { Kind } from '../traffic.ts';
import { lifetime, session, unstorable } from './parts.ts';

/** Pictures, streams and parts of files. */
export const MEDIA: Readonly<Record<string, Kind>> = {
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
