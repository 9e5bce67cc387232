import { gzipSync } from 'node:zlib';
import { EXCHANGE_ID, type Headers, type Request, type Response } from './history.ts';
import { AUDIENCES } from './kinds/audiences.ts';
import { MEDIA } from './kinds/media.ts';
import { MEMBERS } from './kinds/members.ts';
import { browse, echo, lifetime, session, times, unstorable } from './kinds/parts.ts';
import { UNDER_PRESETS } from './kinds/presets.ts';
import { PUBLISHING } from './kinds/publishing.ts';
import { SERVERS } from './kinds/servers.ts';
import { VALIDATORS } from './kinds/validators.ts';
import { WRITES } from './kinds/writes.ts';
import { edition, file, LONG_AGO, MIB, ok, once, page, playlist, status, withHeaders } from './responses.ts';
import { RULED_SITE } from './ruled-site.ts';
import { NORMALIZED_HOST } from './settings.ts';
import type { Kind, RequestOptions } from './traffic.ts';

const BASIC_KINDS: Readonly<Record<string, Kind>> = {
  /** Public files that change. They cause copies, refreshes and audits. */
  public: {
    visits: 24,
    open({ draws, add }) {
      const files = times(4, (at) => {
        const control = lifetime(draws) + draws.pick(['', ', must-revalidate', ', stale-while-revalidate=5']);
        return add(`/news/${at}`, (_, moment) => ok(control, edition(`news ${at}`, moment)));
      });
      return async (visitor) => {
        const resource = draws.pick(files);
        const method = draws.chance(0.1) ? 'HEAD' : 'GET';
        const etag = (await visitor.send(resource, { method })).received?.headers.get('etag') ?? '"none"';
        await visitor.wait(draws.between(0, 4_000));
        const reloads: Headers[] = [
          {},
          { 'if-none-match': etag },
          { 'cache-control': 'max-age=0' },
          { range: 'bytes=2-9' },
        ];
        await visitor.send(resource, { headers: draws.pick(reloads) });
      };
    },
  },

  /** Links for confirmations and sign-ins. */
  'one-time': {
    visits: 16,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const target = draws.pick(['/confirm/', '/confirm/', '/callback?code=', '/verify?token=']) + token();
        const control = draws.chance(0.2) ? '' : unstorable(draws);
        const welcome = status(draws.pick([200, 200, 302]), control, 'confirmed', {
          location: '/welcome',
          ...(draws.chance(0.5) && { 'set-cookie': `session=${visitor.name}` }),
        });
        const link = add(target, once(welcome));
        const headers = draws.pick<Headers>([{}, {}, session(visitor), { 'cache-control': 'max-age=0' }]);
        await visitor.send(link, { headers });
        if (draws.chance(0.2)) await visitor.send(link, { headers });
      },
  },

  /** Files behind one-time links, which players request with a range and slow clients with a pause. */
  'one-time-file': {
    visits: 5,
    open:
      ({ draws, add, token }) =>
      (visitor) => {
        const target = draws.pick(['/download/', '/download?key=', '/download?token=']) + token();
        const control = draws.chance(0.3) ? '' : unstorable(draws);
        const pauses = draws.chance(0.25);
        const size = pauses ? 9 * MIB : draws.pick([20_000, 50_000, 300_000, 2 * MIB]);
        const link = add(target, once(file(control, target, size)));
        const range = draws.pick(['bytes=0-', 'bytes=0-', 'bytes=10000-', 'bytes=0-99']);
        return visitor.send(link, pauses ? { pauseMs: 8_000 } : { headers: { range } });
      },
  },

  /** One-time files whose numbers invite a guess. */
  numbered: {
    visits: 2,
    open:
      ({ draws, add, token }) =>
      (visitor) => {
        const album = token();
        const track = ok(unstorable(draws), album, { 'content-type': 'audio/mpeg' });
        return browse(
          visitor,
          times(6, (at) => add(`/album/${album}/${at + 1}.mp3`, once(track))),
        );
      },
  },

  /** A public page, after which some visitors act. The actions look like companions of the page. */
  actions: {
    visits: 14,
    open({ draws, add, token }) {
      const act = (target: string) => {
        const control = unstorable(draws);
        return add(target, ({ headers }) => echo(control, target, headers.cookie));
      };
      const actions = [act('/vote/42'), act(`/unsubscribe?id=${token()}`), act('/logout')];
      const home = add('/home', () => page('max-age=600', [], [actions[0]!, actions[2]!]));
      return async (visitor) => {
        await visitor.send(home);
        if (draws.chance(0.4)) return;
        const reset = add(`/reset/${token()}`, once(status(200, 'no-store', 'reset')));
        await browse(visitor, [...actions, reset], draws.chance(0.7) ? session(visitor) : {});
      };
    },
  },

  /** Pages that start a session for each visitor who has none. */
  'set-cookie': {
    visits: 14,
    open({ draws, add }) {
      const pages = ['public, s-maxage=600', 'public, max-age=4', 'max-age=600'].map((control, at) =>
        add(`/shop/${at}`, ({ headers }) =>
          ok(
            control,
            `shop ${at}`,
            headers.cookie ? {} : { 'set-cookie': `session=of-${headers[EXCHANGE_ID]}` },
          ),
        ),
      );
      return (visitor) => browse(visitor, draws.shuffled(pages), draws.chance(0.2) ? session(visitor) : {});
    },
  },

  /** Pages that are public for guests, and private for users. */
  'signed-in': {
    visits: 16,
    open({ draws, add, token }) {
      const article = (target: string) => {
        const control = lifetime(draws);
        const vary = draws.chance(0.3) ? { vary: 'Cookie' } : {};
        return add(target, ({ headers: { cookie } }) =>
          ok(cookie ? 'private' : control, `${target} for ${cookie ?? 'guests'}`, vary),
        );
      };
      const known = times(2, (at) => article(`/blog/${at}`));
      return (visitor) =>
        browse(
          visitor,
          [article(`/blog/${token()}`), draws.pick(known)],
          draws.chance(0.5) ? session(visitor) : {},
        );
    },
  },

  /** Data that depends on a header which neither Presage knows nor Vary names. */
  'api-key': {
    visits: 20,
    open({ draws, add }) {
      const keyless = [
        status(401, ''),
        status(401, 'max-age=60'),
        status(302, 'max-age=60', '', { location: '/in' }),
      ];
      const endpoints = keyless.map((refusal, at) => {
        const [control, isPersonal] = [lifetime(draws), draws.chance(0.5)];
        return add(`/api/${at}`, ({ headers: { 'x-api-key': key } }) =>
          key?.startsWith('good') ? ok(control, `data ${at} of ${isPersonal ? key : 'members'}`) : refusal,
        );
      });
      return (visitor) => {
        const key = draws.pick(['good-1', 'good-1', 'good-2', `good-${visitor.name}`, 'bad', '']);
        return browse(visitor, draws.shuffled(endpoints).slice(1), key ? { 'x-api-key': key } : {});
      };
    },
  },

  /** Pages that trust headers which an attacker can send. */
  poisoning: {
    visits: 12,
    open({ draws, add }) {
      const pages = times(3, (at) => {
        const control = lifetime(draws);
        return add(`/themed/${at}`, ({ headers }) =>
          ok(
            control,
            [at, headers['x-theme'], headers['x-forwarded-host'], headers['x-http-method-override']].join(),
          ),
        );
      });
      return (visitor) => {
        const attacks: RequestOptions[] = [
          { headers: { 'x-theme': visitor.name } },
          { headers: { 'x-theme': 'evil', 'x-nonce': visitor.name } },
          { forged: { 'x-forwarded-host': 'evil.example', 'x-http-method-override': 'DELETE' } },
        ];
        return visitor.send(draws.pick(pages), draws.chance(0.5) ? draws.pick(attacks) : {});
      };
    },
  },

  /** Requests whose Authorization signs the target and some headers, as for S3. */
  authorization: {
    visits: 10,
    open({ draws, add }) {
      const buckets = ['', 'max-age=60', 'private'].map((control, at) =>
        add(`/bucket${at}/~all`, ({ target, headers }) => {
          const signed = ['authorization', 'accept-encoding', 'x-amz-meta-user_id', 'range', 'if-none-match'];
          return headers.authorization
            ? echo(control, target, ...signed.map((name) => headers[name]))
            : status(403, '');
        }),
      );
      return (visitor) => {
        const bucket = draws.pick(buckets);
        if (draws.chance(0.2)) return visitor.send(bucket);
        return visitor.send(bucket, {
          target: bucket.target.replace('~', '%7E') + draws.pick(['', '?prefix=a%2fb&list-type=2']),
          headers: {
            authorization: `AWS4-HMAC-SHA256 Credential=${visitor.name}`,
            ...draws.pick<Headers>([
              {},
              { 'x-amz-meta-user_id': '7' },
              { range: 'bytes=0-' },
              { 'if-none-match': '"old"' },
            ]),
          },
        });
      };
    },
  },

  /** Like S3, the origin sends CORS fields only if the request has Origin. Players and font loaders always send it. */
  cors: {
    visits: 8,
    open({ draws, add, token }) {
      const reflects = draws.chance(0.3);
      const cors = (target: string, response: Response) =>
        add(target, ({ headers: { origin } }) => {
          if (!origin) return response;
          const allowed = { 'access-control-allow-origin': reflects ? origin : '*' };
          return withHeaders(response, reflects ? allowed : { ...allowed, vary: 'Origin' });
        });
      const sets = times(2, () => {
        const [name, control] = [token(), lifetime(draws)];
        const segments = times(6, (at) => cors(`/films/${name}/${at}.ts`, ok(control, `${name} ${at}`)));
        const font = cors(`/fonts/${name}.woff2`, ok(control, name));
        return {
          film: [cors(`/films/${name}/index.m3u8`, playlist(control, segments)), ...segments],
          font,
          article: add(`/typeset/${name}`, () => page(control, [font])),
        };
      });
      return async (visitor) => {
        const { film, font, article } = draws.pick(sets);
        const origin = draws.pick([
          'https://player.example',
          'https://player.example',
          'https://other.example',
        ]);
        await browse(visitor, [article]);
        await browse(visitor, [font, ...film], { origin });
      };
    },
  },

  /** An origin that compresses on request. It may forget Vary, or use the old name of gzip. */
  codings: {
    visits: 14,
    open({ draws, add }) {
      const compressing = (target: string) => {
        const control = lifetime(draws);
        const vary = draws.chance(0.3) ? { vary: 'Accept-Encoding' } : {};
        const coding = draws.pick(['gzip', 'gzip', 'x-gzip']);
        return add(target, ({ headers }, moment) => {
          const text = edition(target, moment);
          if (!headers['accept-encoding']?.includes('gzip')) return ok(control, text, vary);
          return ok(control, gzipSync(text), { ...vary, 'content-encoding': coding });
        });
      };
      const [script, feed] = [compressing('/assets/app.js'), compressing('/feed')];
      const start = add('/app', () => page('max-age=600', [script]));
      return async (visitor) => {
        await browse(visitor, [start, script]);
        await visitor.send(feed, { headers: { 'accept-encoding': 'identity' } });
      };
    },
  },

  /** Requests that change something. */
  unsafe: {
    visits: 12,
    open({ draws, add }) {
      const respond = ({ method, target, headers, body }: Request) =>
        method === 'GET'
          ? ok('max-age=600', 'items')
          : echo('', headers['x-http-method-override'] ?? method, target, body);
      const lists = [add('/items', respond), add('/items', respond, { host: NORMALIZED_HOST })];
      return async (visitor) => {
        const list = draws.pick(lists);
        const method = draws.pick(['POST', 'POST', 'PUT', 'PATCH', 'DELETE']);
        await visitor.send(list);
        await visitor.send(list, {
          method,
          target: list.target + draws.pick(['', '?id=7', '?ref=main&id=7', '?ids[]=%7e1']),
          headers: draws.pick<Headers>([
            session(visitor),
            { 'x-http-method-override': 'DELETE' },
            { api_key: 'k' },
            { 'if-match': '*' },
          ]),
          forged: draws.chance(0.3) ? { 'x-forwarded-for': '192.0.2.1' } : {},
          ...(method !== 'DELETE' && { body: `comment=${visitor.name}` }),
        });
      };
    },
  },

  /** Searches that are sent as the body of a GET. */
  'get-with-body': {
    visits: 8,
    open({ draws, add }) {
      const searches = ['no-store', 'max-age=600'].map((control, at) =>
        add(`/search/${at}`, ({ body }) => echo(control, body)),
      );
      return (visitor) =>
        visitor.send(draws.pick(searches), draws.chance(0.6) ? { body: `{"query":"${visitor.name}"}` } : {});
    },
  },

  /** Origins that depend on the spelling of a URL, because they sign it or redirect to their own. */
  spelling: {
    visits: 12,
    open({ draws, add, token }) {
      const report = add('/~reports', ({ target }) => echo('no-store', target));
      const own = '/filter?f[0]=a';
      const control = draws.pick(['', 'max-age=600']);
      const filter = add('/filter', ({ target }) =>
        target === own ? ok('max-age=4', 'filtered') : status(301, control, '', { location: own }),
      );
      return async (visitor) => {
        const query = draws.pick(['?ids[0]=1&owner=%7Eann', '?q=a%2fb|c&&x', '?b=1&a=%41']);
        const signature = draws.chance(0.5) ? `&signature=${token()}` : '';
        await visitor.send(report, { target: draws.pick(['/~reports', '/%7ereports']) + query + signature });
        await visitor.send(filter, { target: draws.pick([own, own, '/filter?f%5B0%5D=a']) });
      };
    },
  },

  /** Parameters that the site's rule removes from the key. They must not poison the page of other clients. */
  parameters: {
    visits: 10,
    open({ draws, add }) {
      const pages = times(2, (at) => {
        const control = lifetime(draws);
        const respond = ({ target }: Request) =>
          ok(control, `offer ${at}${target.includes('=evil') ? ' evil' : ''}`);
        return add(`/offer/${at}`, respond, { host: NORMALIZED_HOST });
      });
      return (visitor) => {
        const offer = draws.pick(pages);
        return visitor.send(offer, {
          target: offer.target + draws.pick(['', '?utm_source=evil', '?ref=mail']),
        });
      };
    },
  },

  /** Links of a campaign, to a folder without its slash and to a private page. Both need the removed parameters. */
  campaign: {
    visits: 10,
    open({ draws, add }) {
      const control = draws.pick(['', 'max-age=600']);
      const site = draws.pick(['', `http://${NORMALIZED_HOST}`]);
      const moved = ({ target }: Request) =>
        status(301, control, '', { location: site + target.replace('sale', 'sale/') });
      const pages = [
        add('/sale', moved, { host: NORMALIZED_HOST }),
        add('/coupon', ({ target }) => echo('private', target), { host: NORMALIZED_HOST }),
      ];
      return async (visitor) => {
        for (const landing of pages) {
          const query = draws.pick(['', '?ref=mail', `?utm_source=${visitor.name}&ref=mail`]);
          await visitor.send(landing, { target: landing.target + query });
        }
      };
    },
  },

  /** Images that count the views of a page, with a constant URL or a new one for each view. */
  counters: {
    visits: 24,
    open({ draws, add, token }) {
      const counter = (target: string) =>
        add(target, () => status(200, 'no-store', 'pixel', { 'content-type': 'image/gif' }));
      const constant = counter('/stats/hit.gif');
      const prefix = draws.pick(['/view.gif?n=', '/view/']);
      return (visitor) => {
        const parts = [
          constant,
          counter(prefix + (prefix === '/view/' ? `${draws.between(1e8, 1e9)}.gif` : token())),
        ];
        const control = draws.pick(['no-store', 'max-age=600']);
        return browse(visitor, [add(`/story/${token()}`, () => page(control, parts)), ...parts]);
      };
    },
  },

  /** A live stream, whose playlist a PoP reloads on its own. */
  live: {
    visits: 3,
    open({ draws, add }) {
      const segments = times(64, (at) => add(`/live/${at}.ts`, () => ok('max-age=600', `live ${at}`)));
      const firstAt = (now: number) => Math.floor(now / 2_000) % 60;
      const control = draws.pick(['max-age=1', 'max-age=2', 'no-cache', 'no-store']);
      const index = add('/live/index.m3u8', (_, { now }) =>
        playlist(control, segments.slice(firstAt(now), firstAt(now) + 3), firstAt(now)),
      );
      return async (visitor) => {
        for (let reloads = 0; reloads < 4; reloads++) {
          const { startedAt } = await visitor.send(index);
          await visitor.send(segments[firstAt(startedAt)]!);
          await visitor.wait(2_000);
        }
      };
    },
  },

  /** Packages and segments that have a validator but no lifetime. */
  'no-lifetime': {
    visits: 6,
    open({ draws, add }) {
      const headers = draws.chance(0.5) ? LONG_AGO : {};
      const packages = times(4, (at) => add(`/packages/${at}.tgz`, () => ok('', `package ${at}`, headers)));
      const segments = times(24, (at) => add(`/clip/${at}.ts`, () => ok('', `clip ${at}`, headers)));
      const index = add('/clip/index.m3u8', () => playlist('', segments));
      return (visitor) => browse(visitor, draws.chance(0.6) ? packages : [index, ...segments]);
    },
  },

  /** Links that expire after three seconds. Their responses qualify for a heuristic lifetime. */
  presigned: {
    visits: 4,
    open:
      ({ add, token }) =>
      async (visitor) => {
        const expiry = visitor.now() + 3_000;
        const link = add(`/object?X-Amz-Expires=3&X-Amz-Signature=${token()}`, (_, { now }) =>
          now < expiry ? ok('', 'object', LONG_AGO) : status(403, '', 'expired'),
        );
        for (const ms of [500, 5_000, 0]) {
          await visitor.send(link);
          await visitor.wait(ms);
        }
      },
  },

  /** A popular page that becomes private. Its ETag stays, so revalidations get a 304 with the new Cache-Control. */
  withdrawn: {
    visits: 16,
    open({ draws, add }) {
      const control = unstorable(draws);
      let publicUntil = Number.POSITIVE_INFINITY;
      const notice = add('/notice', (_, { now }) => ok(now < publicUntil ? 'max-age=3' : control, 'notice'));
      return (visitor) => {
        publicUntil = Math.min(publicUntil, visitor.now() + 8_000);
        return browse(visitor, [notice, notice]);
      };
    },
  },

  /** Large files on two servers with their own ETags, behind a rate limit, or on an origin without quirks. */
  large: {
    visits: 3,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const target = `/videos/${token()}.bin`;
        const quirk = draws.pick(['etags', 'rate', 'none']);
        const isRanged = draws.chance(0.7);
        const video = file(
          draws.pick(['max-age=600', 'max-age=600', '']),
          target,
          (isRanged && quirk !== 'rate' ? 3 : 9) * MIB + 77,
        );
        const resource = add(
          target,
          (_, { uses }) => (quirk === 'etags' ? withHeaders(video, { etag: `"server${uses % 2}"` }) : video),
          quirk === 'rate' ? { rateLimit: 3 } : {},
        );
        await visitor.send(resource, {
          headers: isRanged ? { range: draws.pick(['bytes=0-', 'bytes=0-', 'bytes=1500000-']) } : {},
          pauseMs: draws.pick([0, 4_000]),
        });
        await visitor.wait(3_000);
        await visitor.send(resource, { headers: { range: 'bytes=1000000-1200000' } });
      },
  },

  /** Requests that take long, within the default of `http.originTimeout`. */
  slow: {
    visits: 5,
    open:
      ({ draws, add, token }) =>
      (visitor) => {
        const thinkMs = draws.pick([1_500, 6_000, 13_000]);
        const poll = add(`/poll/${token()}`, once(status(200, 'no-store', 'news')), { thinkMs });
        return visitor.send(poll, draws.chance(0.2) ? { method: 'POST', body: 'export' } : {});
      },
  },

  /** Clients that wait together for the next event, at a URL that no PoP has seen before. */
  'long-poll': {
    visits: 12,
    open({ draws, add }) {
      // Longer than the lock, so that a request that waits for the first response is noticed.
      const eventMs = 8_000;
      const rooms = times(4, (at) => {
        const control = draws.pick(['no-store', 'no-cache', '']);
        return add(`/events?after=${at}`, (_, { now }) => echo(control, Math.floor(now / eventMs)), {
          eventMs,
        });
      });
      return async (visitor) => {
        await visitor.wait(eventMs - (visitor.now() % eventMs) + draws.between(0, 300));
        const room = rooms[Math.floor(visitor.now() / eventMs) % rooms.length];
        if (room) await visitor.send(room);
      };
    },
  },

  /** Names of files and pages that origins read in different ways. */
  'odd-targets': {
    visits: 4,
    open({ draws, add }) {
      const files = ['/back%5Cslash.txt', '/two%0Alines', '/tab%09'].map((target) =>
        add(target, (request) => echo('max-age=600', request.target)),
      );
      return (visitor) => browse(visitor, draws.shuffled(files).slice(1));
    },
  },

  /** Connections that break after the origin has read the request. */
  resets: {
    visits: 5,
    open:
      ({ draws, add, token }) =>
      (visitor) => {
        const order = add(`/order/${token()}`, () => status(200, 'no-store', 'ordered'), { resets: true });
        return visitor.send(order, draws.chance(0.5) ? { method: 'POST', body: 'one book' } : {});
      },
  },

  ...MEDIA,
  ...MEMBERS,
  ...PUBLISHING,
  ...WRITES,
  ruled: RULED_SITE,
  ...AUDIENCES,
  ...VALIDATORS,
};

/** The kinds that a basic run lacks. */
export const TWISTS: typeof BASIC_KINDS = { ...UNDER_PRESETS, ...SERVERS };

/** The kinds of resources that the sites consist of. */
export const KINDS: typeof BASIC_KINDS = { ...BASIC_KINDS, ...TWISTS };
