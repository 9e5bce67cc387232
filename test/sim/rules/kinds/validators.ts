import type { Headers, Resource } from '../history.ts';
import { edition, LONG_AGO, ok, status } from '../responses.ts';
import { COVERED_PREFIX, FRAGILE_HOST } from '../settings.ts';
import type { Kind } from '../traffic.ts';
import { allowList, browse, drawGroup, noLifetime, session, times } from './parts.ts';

/** Responses that have a validator but no lifetime. Neither a 304 nor an outage makes them right for another client. */
export const VALIDATORS: Readonly<Record<string, Kind>> = {
  /** A file for each user, all written in the same second. */
  statements: {
    visits: 8,
    open({ add }) {
      const statement = add('/my/statement', ({ headers: { cookie } }) =>
        cookie ? status(200, '', `statement of ${cookie}`, LONG_AGO) : status(401, ''),
      );
      return (visitor) => browse(visitor, [statement, statement], session(visitor));
    },
  },

  /** Articles that greet their reader and are rebuilt now and then, while their validator stays. */
  revisions: {
    visits: 10,
    open({ draws, add }) {
      const isSignedIn = drawGroup(draws);
      const articles = times(2, (at) => {
        const [control, isRebuilt] = [noLifetime(draws), draws.chance(0.3)];
        const validator = draws.pick<Headers>([{ etag: '"revision-7"' }, { etag: 'W/"7"' }, LONG_AGO]);
        return add(`/articles/${at}`, ({ headers: { cookie = 'anybody' } }, moment) =>
          status(200, control, isRebuilt ? edition('article', moment) : `article for ${cookie}`, validator),
        );
      });
      return (visitor) => browse(visitor, articles, isSignedIn(visitor.address) ? session(visitor) : {});
    },
  },

  /** The site whose origin fails for a while. Only its pages with a rule or `stale-if-error` may hide that. */
  outages: {
    visits: 14,
    open({ draws, add }) {
      const control = draws.pick(['', noLifetime(draws)]);
      const pages = Object.entries<Resource['respond']>({
        '/internal': allowList(drawGroup(draws))(ok(control, 'internal')),
        '/cart': ({ headers }) => (headers.cookie ? status(500, '') : ok(control, '[]')),
        '/healthz': () => ok(control, 'healthy'),
        '/news': () => ok('max-age=3', 'news'),
        [`${COVERED_PREFIX}news`]: () => ok('max-age=3', 'covered news'),
        [`${COVERED_PREFIX}prices`]: () => ok('max-age=3, must-revalidate', 'prices'),
        '/weather': () => ok('max-age=0, stale-if-error=600', 'weather'),
      }).map(([target, respond]) => add(target, respond, { host: FRAGILE_HOST }));
      return (visitor) =>
        browse(visitor, draws.shuffled(pages).slice(2), draws.chance(0.3) ? session(visitor) : {});
    },
  },
};
