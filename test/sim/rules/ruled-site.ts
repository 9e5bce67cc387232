import { EXCHANGE_ID, type Headers, type Request, type Resource } from './history.ts';
import { file, MIB, ok, page, status } from './responses.ts';
import { RULED_HOST } from './settings.ts';
import type { Kind, RequestOptions } from './traffic.ts';

/** Returns all of a request that the application shows in its pages. */
const shown = ({ target, headers }: Request): string =>
  JSON.stringify([target, headers.cookie, headers.authorization, headers['x-tenant']]);

/** An application that was not written for a shared cache: it shows cookies in its pages, and states hardly any lifetime. */
export const RULED_SITE: Kind = {
  visits: 36,
  open({ draws, add: addTo }) {
    const add = (path: string, respond: Resource['respond']) =>
      addTo(`/app/${path}`, respond, { host: RULED_HOST });
    const scripts = [0, 1, 2].map((at) => add(`static/${at}.js`, () => ok('', `script ${at}`)));
    const pages = [
      add('page/0', (request) => status(200, '', shown(request))),
      add('page/1', (request) => ok('', shown(request))),
      add('page/2', (request) => {
        const { headers, body, names = [] } = page('', scripts);
        return { ...ok('', body + shown(request), { 'content-type': headers['content-type']! }), names };
      }),
    ];
    const others = [
      add('account', (request) => ok('private', shown(request))),
      add('cart', (request) => ok('no-cache', shown(request))),
      // A single-page application answers a missing script with its page.
      add('static/next.js', () => page('', [])),
      add('docs', ({ target }) => status(301, '', '', { location: target.replace('docs', 'docs/') })),
      add('archive/https://example.org/a', (request) => ok('', shown(request))),
      add('private/two%0Alines', (request) => ok('', shown(request))),
      add('missing', (request) => status(404, '', shown(request))),
      add('news', (request) => {
        const { cookie, authorization } = request.headers;
        return ok((cookie ?? authorization) ? 'private, max-age=600' : 'max-age=5', shown(request));
      }),
      add('start', (request) =>
        ok('', shown(request), { 'set-cookie': `visit=${request.headers[EXCHANGE_ID]}` }),
      ),
    ];
    const form = add('page/form', (request) =>
      request.method === 'POST'
        ? ok('private, max-age=600', `sent by ${shown(request)}`, { 'content-location': '/app/page/form' })
        : ok('', shown(request)),
    );
    // A PoP learns from bodies of this size how far away the origin is.
    const photos = [0, 1, 2, 3, 4, 5].map((at) =>
      add(`photo/${at}`, (request) => file('', shown(request), 40_000)),
    );
    const streams = ['audio/mpeg', 'multipart/x-mixed-replace; boundary=a', 'application/x-ndjson'].map(
      (type, at) =>
        addTo(`/app/live/${at}`, () => status(200, '', 'frame', { 'content-type': type }), {
          host: RULED_HOST,
          isEndless: true,
        }),
    );
    const film = add('film.bin', (request) => file('', shown(request), 2 * MIB + 5));

    return async (visitor) => {
      const lang = draws.pick(['lang=de', 'lang=en']);
      const headers = draws.pick<Headers>([
        {},
        {},
        { cookie: `_ga=${visitor.name}` },
        { cookie: lang },
        { cookie: `visit=${visitor.name}` },
        { cookie: `session=${visitor.name}` },
        { cookie: `session=${visitor.name}; ${lang}; _ga=${visitor.name}` },
        { authorization: `Bearer ${visitor.name}` },
        { 'x-tenant': 'forged' },
      ]);
      if (draws.chance(0.1)) await visitor.send(film, { headers: { ...headers, range: 'bytes=1000000-' } });
      if (draws.chance(0.15)) await visitor.send(form, { method: 'POST', headers, body: 'comment' });
      if (draws.chance(0.4)) await visitor.send(draws.pick(photos));
      if (draws.chance(0.3)) await visitor.send(draws.pick(streams), { headers });
      let resource = form;
      for (let click = 0; click < 4; click++) {
        if (click === 0 || draws.chance(0.7))
          resource = draws.pick([...pages, ...pages, ...others, ...scripts, form]);
        const { target } = resource;
        const ways: RequestOptions[] = [
          { target: target + draws.pick(['?v=1', '?preview=1', `?ref=${draws.between(0, 2)}`]) },
          { headers: { ...headers, 'cache-control': 'no-cache' } },
          { method: 'HEAD' },
        ];
        await visitor.send(resource, { headers, ...(draws.chance(0.25) && draws.pick(ways)) });
        // Clicks on full seconds meet those of other visitors, so that requests collapse.
        await visitor.wait(1_000 - (visitor.now() % 1_000));
      }
    };
  },
};
