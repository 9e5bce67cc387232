import { hash } from 'node:crypto';
import type { Headers } from '../history.ts';
import { dated, file, LONG_AGO, MIB, ok, status } from '../responses.ts';
import {
  COVERED_PREFIX,
  FRAGILE_HOST,
  PLAIN_HOST,
  SERVLET_HOST,
  SHELTERED_PREFIX,
  STATIC_HOST,
} from '../settings.ts';
import type { Kind } from '../traffic.ts';
import { browse, echo, session, times } from './parts.ts';

/** Servers whose habits differ from what a cache might assume. */
export const SERVERS: Readonly<Record<string, Kind>> = {
  /** A server that drops `;parameters` and empty segments before it resolves `..`, as Tomcat does. */
  servlets: {
    visits: 14,
    open({ draws, add }) {
      const host = SERVLET_HOST;
      const closed = [
        [
          '/../secret/s.txt',
          [
            '/..;/secret/s.txt',
            '/maven/..;/secret/s.txt',
            '/a/..;x/..;/secret/s.txt',
            '/maven/%2e%2e;/secret/s.txt',
          ],
        ],
        [
          '/private/s.txt',
          [
            '/private/s.txt',
            '/private;x/s.txt',
            '//private/s.txt',
            '/a/..;/private/s.txt',
            '/;/private/s.txt',
          ],
        ],
      ] as const;
      const secrets = closed.map(([target, spellings]) => ({
        spellings,
        resource: add(target, () => ok('max-age=600', 'secret'), { host, isClosed: true }),
      }));
      const open = add('/a/x', (_, { version }) => ok('max-age=600', `version ${version}`), { host });
      const spellings = ['/a/x', '//a/x', '/a//x', '/a;v=1/x'];
      const cart = add('/cart', ({ target }) => echo('private', target), { host });
      return async (visitor) => {
        const secret = draws.pick(secrets);
        await visitor.send(secret.resource, { target: draws.pick(secret.spellings) });
        await visitor.send(cart, { target: `/cart;jsessionid=${visitor.name}` });
        const target = draws.pick(spellings);
        await visitor.send(open, { target });
        if (draws.chance(0.3)) await visitor.publish(open, draws.pick(['/a/', '/a/x']), draws.chance(0.3));
        await visitor.send(open, { target });
      };
    },
  },

  /** A release that is rolled back to its older date, at a server whose 304 only says that the file is not newer. */
  rollbacks: {
    visits: 4,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const rollbackAt = visitor.now() + 1_000;
        const isPurged = draws.chance(0.4);
        const control = isPurged ? 'max-age=600' : 'max-age=2';
        const release = add(
          `/releases/${token()}.js`,
          (_, { now }) =>
            now < rollbackAt
              ? status(200, control, 'broken', dated(rollbackAt - 60_000))
              : status(200, control, 'proven', LONG_AGO),
          { host: draws.pick([PLAIN_HOST, STATIC_HOST]), comparesDates: true },
        );
        await visitor.send(release);
        await visitor.wait(1_500);
        if (isPurged) await visitor.publish(release, release.target, true);
        await visitor.wait(4_000);
        await browse(visitor, [release, release]);
      },
  },

  /** Files that are written twice in one second, and so keep their date and an ETag that is made of it. */
  rewrites: {
    visits: 4,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        await visitor.wait(1_000 - (visitor.now() % 1_000));
        const second = visitor.now();
        const validators = { ...dated(second), ...(draws.chance(0.5) && { etag: `"${second}-10"` }) };
        const draft = add(
          `/drafts/${token()}.txt`,
          (_, { now }) => status(200, 'max-age=2', now < second + 700 ? 'draft1' : 'draft2', validators),
          { host: draws.pick([PLAIN_HOST, STATIC_HOST]) },
        );
        await visitor.send(draft);
        await visitor.wait(5_000);
        await browse(visitor, [draft, draft]);
      },
  },

  /** Objects with checksums of the whole, which S3 does not send with a range. */
  checksums: {
    visits: 6,
    open({ draws, add }) {
      const objects = [2_000, 2 * MIB].map((size, at) => {
        const { body, headers } = file('max-age=600', `object ${at}`, size);
        const digest = hash('sha256', body, 'base64');
        const checksums: Headers = {
          'x-amz-checksum-sha256': digest,
          'content-digest': `sha-256=:${digest}:`,
        };
        return add(`/objects/${at}`, () => ({ status: 200, headers: { ...headers, ...checksums }, body }));
      });
      return async (visitor) => {
        const object = draws.pick(objects);
        for (const headers of draws.shuffled<Headers>([{}, { range: 'bytes=4-7' }]))
          await visitor.send(object, { headers });
      };
    },
  },

  /** Long polls that take their message from a queue. Each client leaves before the next one comes. */
  queues: {
    visits: 4,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const eventMs = 8_000;
        const control = draws.pick(['no-store', 'no-cache', '']);
        const queue = add(`/queue?client=${token()}`, () => echo(control, 'message'), { eventMs });
        await visitor.wait(eventMs - (visitor.now() % eventMs) + 100);
        await visitor.send(queue, { leavesMs: 2_000, headers: draws.chance(0.3) ? session(visitor) : {} });
      },
  },

  /** Pages that guests have read, before a member signs in, writes and reads them. */
  accounts: {
    visits: 4,
    open:
      ({ draws, add, token }) =>
      async (visitor) => {
        const account = add(
          `/account/${token()}`,
          ({ headers: { cookie } }) =>
            cookie ? ok('private', `account of ${cookie}`) : ok('max-age=600', 'sign in'),
          { isWritable: true },
        );
        await browse(
          visitor,
          times(draws.pick([3, 12]), () => account),
        );
        await visitor.send(account, { method: 'POST', headers: session(visitor), body: 'name=new' });
        await visitor.wait(draws.pick([3_500, 8_000]));
        await visitor.send(account, { headers: session(visitor) });
      },
  },

  /** Short links that have ended before their origin fails. Only `staleIfError` may open one again. */
  'short-links': {
    visits: 8,
    open:
      ({ draws, add }) =>
      async (visitor) => {
        const endsAt = visitor.now() + 1_000;
        const link = add(
          `${draws.pick([COVERED_PREFIX, SHELTERED_PREFIX])}s/${visitor.name}`,
          (_, { now }) => (now < endsAt ? ok('max-age=1', 'document') : status(410, '')),
          { host: FRAGILE_HOST },
        );
        await visitor.send(link);
        await visitor.wait(draws.pick([5_000, 10_000]));
        await visitor.send(link);
      },
  },
};
