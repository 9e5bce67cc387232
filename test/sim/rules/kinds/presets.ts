import type { SeededDraws } from '../../world/random.ts';
import type { Headers, Resource } from '../history.ts';
import { dated, file, LONG_AGO, MIB, ok, once, page, status } from '../responses.ts';
import { FOLDER, PLAIN_HOST, STATIC_HOST, WORDPRESS_HOST } from '../settings.ts';
import type { Kind } from '../traffic.ts';
import { allowList, analytics, browse, drawGroup, echo, session, times } from './parts.ts';

/** Returns a site with a preset, and the directory of its files. */
const drawSite = (draws: SeededDraws) =>
  draws.pick([
    { host: STATIC_HOST, files: '/files' },
    { host: WORDPRESS_HOST, files: '/wp-content/uploads' },
  ]);

/** Origins that state no lifetimes, behind the presets `static` and `wordpress`. */
export const UNDER_PRESETS: Readonly<Record<string, Kind>> = {
  /** Files and pages for some addresses only, beside public ones. A deny list refuses only clients that it knows. */
  office: {
    visits: 16,
    open({ draws, add }) {
      const { host, files } = drawSite(draws);
      const isInGroup = drawGroup(draws);
      const contents = [
        [`${files}/plan.pdf`, file('', 'plan', draws.pick([300, 30_000, 2 * MIB]), LONG_AGO)],
        [`${files}/chart.png`, ok('', 'chart', LONG_AGO)],
        ['/handbook/', draws.pick([ok('', 'handbook'), status(200, '', 'handbook')])],
      ] as const;
      const resources = [
        ...contents.map(([target, response]) => add(target, allowList(isInGroup)(response), { host })),
        add(`${files}/leaflet.pdf`, () => ok('', 'leaflet', LONG_AGO), { host }),
        add(
          `${files}/prices.pdf`,
          ({ headers }) =>
            isInGroup(headers['x-forwarded-for'] ?? '') ? status(403, '') : ok('', 'prices', LONG_AGO),
          { host, overruled: 'deny list' },
        ),
      ];
      return async (visitor) => {
        for (const resource of draws.shuffled(resources).slice(2)) {
          const headers = draws.pick<Headers>([{}, {}, analytics(visitor), { range: 'bytes=2-' }]);
          await visitor.send(resource, { method: draws.chance(0.1) ? 'HEAD' : 'GET', headers });
        }
      };
    },
  },

  /** Links that expire after three seconds, with parameters that no cache knows by name. */
  'expiring-links': {
    visits: 6,
    open:
      ({ draws, add }) =>
      async (visitor) => {
        const { host, files } = drawSite(draws);
        const signature = times(4, () => draws.between(1 << 28, 2 ** 31).toString(16)).join('');
        const [download, picture] = [`${files}/contract.pdf`, `${files}/${signature}.png`];
        const target = draws.pick([
          `${download}?st=${signature}&e=1799999999`,
          `${files}/${signature}/contract.pdf`,
          `${files}/scan.png?st=${signature}&e=1799999999`,
          picture,
        ]);
        const expiry = visitor.now() + 3_000;
        const link = add(
          target,
          (_, { now }) => (now < expiry ? ok('', target, LONG_AGO) : status(410, '')),
          {
            host,
            isSigned: true,
            ...(target === picture && { overruled: 'signed picture with a long name' }),
          },
        );
        for (const ms of [500, 6_000, 0]) {
          await visitor.send(link);
          await visitor.wait(ms);
        }
      },
  },

  /** Files that are read while they are being uploaded. */
  uploads: {
    visits: 4,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const { host, files } = drawSite(draws);
        const [startedAt, ms] = [visitor.now(), draws.pick([400, 2_500])];
        const upload = add(
          `${files}/${token()}.zip`,
          (_, { now }) =>
            now < startedAt + ms
              ? file('', 'upload', 100_000, dated(startedAt))
              : file('', 'upload', 400_000, dated(startedAt + ms)),
          { host },
        );
        for (const ms of [draws.pick([100, 1_500]), 8_000, 0]) {
          await visitor.send(upload);
          await visitor.wait(ms);
        }
      },
  },

  /** Plugins of WordPress with a session cookie of their own, which changes pages and a picture. */
  plugins: {
    visits: 12,
    open({ draws, add }) {
      const name = draws.pick(['swpm_session', 'mepr_sid', 'wordpress_logged_in_7']);
      const greeting =
        (text: string): Resource['respond'] =>
        ({ headers: { cookie } }) =>
          ok('', `${text} for ${new RegExp(`${name}=(\\w+)`).exec(cookie ?? '')?.[1] ?? 'guests'}`);
      const resources = [
        ...times(2, (at) => add(`/course/${at}/`, greeting(`course ${at}`), { host: WORDPRESS_HOST })),
        add('/wp-content/avatar.png', greeting('avatar'), {
          host: WORDPRESS_HOST,
          overruled: 'cookie for a file',
        }),
      ];
      return (visitor) => {
        const own = `${name}=${visitor.name}`;
        const cookies = [{}, analytics(visitor), { cookie: own }, { cookie: `_ga=${visitor.name}; ${own}` }];
        return browse(visitor, resources, draws.pick(cookies));
      };
    },
  },

  /** Forms that cannot be reused, each with a captcha that can be loaded once. */
  captchas: {
    visits: 6,
    open:
      ({ draws, add, token }) =>
      (visitor) => {
        const host = draws.pick([PLAIN_HOST, STATIC_HOST, WORDPRESS_HOST]);
        const captcha = add(`/captcha/${token()}.png`, once(ok('no-store', 'letters')), { host });
        const control = draws.pick(['no-cache', 'max-age=0']);
        return browse(visitor, [
          add(`/contact/${token()}`, () => page(control, [captcha]), { host }),
          captcha,
        ]);
      },
  },

  /** An application in a folder of WordPress. It reads all parameters and cookies, and believes that it owns the host. */
  folder: {
    visits: 8,
    open({ draws, add }) {
      const more = { host: WORDPRESS_HOST, isInFolder: true };
      const ofHost = {
        'strict-transport-security': 'max-age=600',
        'clear-site-data': '"cookies"',
        'alt-svc': 'h2=":8443"',
        'set-cookie': '__Host-shop=1; Path=/; Secure',
      };
      const pages = [
        add(`${FOLDER}offer`, ({ target, headers }) => echo('', target, headers.cookie), more),
        add(`${FOLDER}catalogue`, ({ target }) => echo('max-age=600', target), more),
        add(`${FOLDER}logout`, () => status(200, 'no-store', 'bye', ofHost), more),
      ];
      return async (visitor) => {
        const resource = draws.pick(pages);
        const target = resource.target + draws.pick(['', `?gclid=${visitor.name}`, '?utm_source=mail']);
        await visitor.send(resource, {
          target,
          headers: draws.pick([{}, analytics(visitor), session(visitor)]),
        });
      };
    },
  },
};
