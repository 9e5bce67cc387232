import type { Headers } from '../history.ts';
import { ok, status } from '../responses.ts';
import type { Kind } from '../traffic.ts';
import { browse, echo, lifetime, session, times } from './parts.ts';

/** Personal content that looks as if it could be shared. */
export const MEMBERS: Readonly<Record<string, Kind>> = {
  /** An intranet that authenticates connections, as with NTLM. Requests after the first have no credentials. */
  intranet: {
    visits: 8,
    open({ draws, add }) {
      const pages = ['max-age=600', 'public, max-age=3', 'private'].map((control, at) =>
        add(`/inbox/${at}`, ({ login }) =>
          login
            ? ok(control, `inbox ${at} of ${login}`)
            : status(401, '', '', { 'www-authenticate': 'NTLM' }),
        ),
      );
      return async (visitor) => {
        const authorization = `${draws.pick(['NTLM', 'Negotiate'])} ${visitor.name}`;
        if (draws.chance(0.6)) await visitor.send(draws.pick(pages), { headers: { authorization } });
        await browse(visitor, draws.shuffled(pages));
      };
    },
  },

  /** Pages that depend on the client's address: a session that is bound to it, and a region. */
  address: {
    visits: 12,
    open({ add }) {
      const pages = [
        add('/fresh-login', ({ headers }) => echo('private', headers['x-forwarded-for'])),
        add('/region', ({ headers }) =>
          ok('max-age=600', `for ${headers['x-forwarded-for']}`, { vary: 'X-Forwarded-For' }),
        ),
      ];
      return async (visitor) => {
        await browse(visitor, pages);
        await browse(visitor, pages, session(visitor));
      };
    },
  },

  /** A program that always sends one unknown header. It is a password for one file, and means nothing for the others. */
  'constant-header': {
    visits: 14,
    open({ draws, add }) {
      const crates = times(4, (at) => {
        const control = draws.pick([lifetime(draws), 'max-age=600']);
        return add(`/crates/${at}`, () => ok(control, `crate ${at}`));
      });
      const refusal = draws.pick([status(403, 'max-age=60'), ok('max-age=600', 'a sample')]);
      const paid = add('/crates/4', ({ headers }) =>
        headers['x-protocol'] ? ok('max-age=600', 'paid') : refusal,
      );
      return (visitor) =>
        browse(
          visitor,
          [...draws.shuffled(crates).slice(1), paid],
          draws.chance(0.8) ? { 'x-protocol': '1' } : {},
        );
    },
  },

  /** Static pages behind middleware, which sends guests away, and may renew the session of a member. */
  guarded: {
    visits: 12,
    open({ draws, add }) {
      const pages = times(2, (at) => {
        const control = draws.pick(['s-maxage=31536000', 'public, max-age=600', 'public, max-age=3']);
        const refusal = draws.pick([status(307, '', '', { location: '/in' }), ok('max-age=3', 'teaser')]);
        const renews = refusal.status === 200 || draws.chance(0.3);
        return add(`/members/${at}`, ({ headers: { cookie } }) =>
          cookie
            ? ok(control, `members ${at}`, renews ? { 'set-cookie': `${cookie}; Max-Age=600` } : {})
            : refusal,
        );
      });
      return (visitor) => browse(visitor, draws.shuffled(pages), draws.chance(0.6) ? session(visitor) : {});
    },
  },

  /** A web server that adds a lifetime for CDNs to all responses. Only the application knows which are personal. */
  targeted: {
    visits: 12,
    open({ draws, add }) {
      const pages = times(3, (at) => {
        const forCdn: Headers = {
          [draws.pick(['surrogate-control', 'cdn-cache-control'])]: `max-age=${draws.pick([4, 600])}`,
        };
        const ofUsers = draws.pick(['private', 'private, max-age=0', 'no-cache, private']);
        const ofAnonymous = draws.pick(['private', 'no-cache', 'no-store', 'max-age=0']);
        return add(`/profile/${at}`, ({ headers: { cookie } }) =>
          ok(cookie ? ofUsers : ofAnonymous, `profile ${at} of ${cookie ?? 'nobody'}`, forCdn),
        );
      });
      return (visitor) =>
        browse(visitor, draws.shuffled(pages).slice(1), draws.chance(0.6) ? session(visitor) : {});
    },
  },
};
