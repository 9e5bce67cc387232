import { EXCHANGE_ID, type Headers, type Resource } from '../history.ts';
import { edition, file, ok, once, page, status } from '../responses.ts';
import { PLAIN_HOST, TRIED_HOST } from '../settings.ts';
import type { Kind } from '../traffic.ts';
import { allowList, analytics, browse, drawGroup, lifetime, noLifetime, session, times } from './parts.ts';

/** Origins that answer by address, Referer, language or cookie, mostly without saying so. */
export const AUDIENCES: Readonly<Record<string, Kind>> = {
  /** Public files beside those of the staff, which have the same lifetime. A public page may embed either. */
  staff: {
    visits: 12,
    open({ draws, add }) {
      const guarded = allowList(drawGroup(draws));
      const control = lifetime(draws);
      const leaflets = times(2, (at) => add(`/files/${at}.pdf`, () => ok(control, `leaflet ${at}`)));
      return async (visitor) => {
        const target = `/files/staff/${visitor.name}.pdf`;
        const secret = add(target, guarded(file(control, target, draws.pick([100, 30_000]))));
        const before = draws.chance(0.3)
          ? [add(`/team/${visitor.name}`, () => page(control, [secret]))]
          : [...leaflets, ...leaflets];
        await browse(visitor, [...before, secret, secret], draws.chance(0.9) ? analytics(visitor) : {});
      };
    },
  },

  /** Pictures that other sites must not embed. All visitors come from the site's own pages. */
  hotlinks: {
    visits: 10,
    open({ draws, add }) {
      const site = `http://${PLAIN_HOST}/`;
      const albums = times(3, (at) => {
        const control = lifetime(draws);
        const refusal = draws.pick([ok(control, 'no hotlinks'), status(403, control)]);
        const picture = add(`/art/${at}.png`, ({ headers }) =>
          headers.referer?.startsWith(site) ? ok(control, `art ${at}`) : refusal,
        );
        return { picture, album: add(`/art/${at}`, () => page(control, [picture])) };
      });
      return async (visitor) => {
        const { album, picture } = draws.pick(albums);
        const cookies = draws.chance(0.3) ? analytics(visitor) : {};
        await browse(visitor, [album], cookies);
        await browse(visitor, [picture, picture], { ...cookies, referer: site + album.target.slice(1) });
      };
    },
  },

  /** Pages in the reader's language. No reader wants the origin's default, which is English. */
  languages: {
    visits: 16,
    open({ draws, add }) {
      const isFrench = draws.chance(0.5) ? drawGroup(draws) : () => false;
      const translated = (name: string, control: string, more: Headers = {}) =>
        add(`/translated/${name}`, ({ headers }, moment) =>
          ok(control, edition(`${name} in ${headers['accept-language'] ?? 'en'}`, moment), more),
        );
      const pages = [
        translated('silent', 'max-age=3'),
        translated('varied', lifetime(draws), { vary: 'Accept-Language' }),
        translated('revised', noLifetime(draws), { etag: '"revision-1"' }),
      ];
      return (visitor) =>
        browse(visitor, draws.shuffled(pages), {
          'accept-language': isFrench(visitor.address) ? 'fr' : 'de',
        });
    },
  },

  /** Files that need the cookies of their client, among public files of the same folder and extension. */
  attachments: {
    visits: 10,
    open({ draws, add }) {
      const control = lifetime(draws);
      const known = times(2, (at) => add(`/attached/${at}.jpg`, () => ok(control, `photo ${at}`)));
      const odd: Resource['respond'][] = [
        ({ headers }) => (headers.cookie ? ok('private', 'sharp') : ok(control, 'blurred')),
        ({ headers }) => (headers.cookie ? ok(control, 'sharp') : ok(control, 'blurred')),
        ({ headers }) => (headers.cookie ? ok(control, 'contract') : status(404, control)),
        ({ headers }) =>
          ok(
            control,
            'captcha',
            headers.cookie ? {} : { 'set-cookie': `session=of-${headers[EXCHANGE_ID]}` },
          ),
        once(ok('no-store', 'snapshot')),
      ];
      return (visitor) => {
        const own = add(`/attached/${visitor.name}.jpg`, draws.pick(odd));
        return browse(visitor, [...known, own, own, own], session(visitor));
      };
    },
  },

  /** Pages to which a rule in trial would give a lifetime. It would harm some readers, unless the pages are all public. */
  tried: {
    visits: 14,
    open({ draws, add }) {
      const isInGroup = drawGroup(draws);
      const respond = draws.pick<Resource['respond']>([
        allowList(isInGroup)(ok('', 'internal')),
        ({ headers }) => ok('', `in ${headers['accept-language']}`),
        ({ headers }) => ok('', headers.cookie?.startsWith('session') ? 'for members' : 'public'),
        () => ok('', 'public'),
      ]);
      const hasCookies = draws.chance(0.5);
      const pages = times(2, (at) => add(`/handbook/${at}.html`, respond, { host: TRIED_HOST }));
      return (visitor) =>
        // A verdict needs 100 comparisons.
        browse(visitor, times(isInGroup(visitor.address) ? 12 : 3, () => pages).flat(), {
          'accept-language': isInGroup(visitor.address) ? 'de' : 'en',
          ...(hasCookies && (isInGroup(visitor.address) ? analytics : session)(visitor)),
        });
    },
  },
};
