import type { SeededDraws } from '../../world/random.ts';
import type { Resource } from '../history.ts';
import { feed, ok, once, page, sitemap, sitemapIndex, status } from '../responses.ts';
import type { Kind, SiteBuilder } from '../traffic.ts';
import { browse, echo, lifetime, session, unstorable } from './parts.ts';

/** Files that appear during a run. `at` returns those that existed at a time, so that responses stay pure. */
class Timeline {
  readonly #entries: { readonly since: number; readonly resource: Resource }[] = [];

  add(resource: Resource, since: number): Resource {
    this.#entries.push({ since, resource });
    return resource;
  }

  at(now: number): Resource[] {
    return this.#entries.filter(({ since }) => since < now).map(({ resource }) => resource);
  }
}

const ofIndex = (draws: SeededDraws): string => draws.pick(['max-age=3', 'no-cache', 'no-store', '']);

/** Adds a public post, one with a picture, one for members, or a personal page. */
function addPost({ draws, add, token }: SiteBuilder): Resource {
  const target = `/posts/${token()}`;
  const [open, closed] = [lifetime(draws), unstorable(draws)];
  const picture = add(`${target}.png`, () => ok(open, target));
  return add(
    target,
    draws.pick<Resource['respond']>([
      () => ok(open, target),
      () => page(open, [picture]),
      ({ headers: { cookie } }) => (cookie ? echo(closed, cookie) : status(302, '', '', { location: '/in' })),
      ({ headers: { cookie } }) => echo(closed, cookie),
    ]),
  );
}

/** Indexes that `watch` names, and the files that appear in them. */
export const PUBLISHING: Readonly<Record<string, Kind>> = {
  /** A feed and sitemaps. The feed also has links with a token, and shows each user links of their own. */
  feeds: {
    visits: 10,
    isNeeded: ({ watch }) => watch.length > 0,
    open(site) {
      const { draws, add, token } = site;
      const [posts, pages, signed] = [new Timeline(), new Timeline(), new Timeline()];
      const invitations = new Map<string | undefined, Resource>();
      const [ofFeed, ofSitemap] = [ofIndex(draws), ofIndex(draws)];
      const news = add('/feed.xml', ({ headers: { cookie } }, { now }) => {
        const own = invitations.get(cookie);
        return own ? feed('private', posts.at(now), [own]) : feed(ofFeed, posts.at(now), signed.at(now));
      });
      const inner = add('/sitemap-pages.xml', (_, { now }) => sitemap(ofSitemap, pages.at(now)));
      add('/sitemap.xml', () => sitemapIndex(ofSitemap, [inner]));
      const oneTime = (prefix: string) => add(prefix + token(), once(status(200, unstorable(draws), 'used')));
      return async (visitor) => {
        const post = draws.pick([posts, pages]).add(addPost(site), visitor.now());
        const links = [post, signed.add(oneTime('/episode?token='), visitor.now())];
        const headers = draws.chance(0.5) ? session(visitor) : {};
        if (headers.cookie) {
          const invitation = oneTime('/invitation/');
          invitations.set(headers.cookie, invitation);
          links.push(invitation);
        }
        await visitor.send(news, { headers });
        await visitor.wait(draws.pick([1_000, 6_000, 10_000]));
        await browse(visitor, links, headers);
      };
    },
  },

  /** Feeds that match a pattern of `watch`. Only the public ones may be watched. */
  lists: {
    visits: 5,
    open(site) {
      const { draws, add, token } = site;
      return async (visitor) => {
        const files = new Timeline();
        const [access, control] = [draws.pick(['public', 'secret', 'password']), unstorable(draws)];
        const list = add(`/lists/${token()}.xml`, ({ headers }, { now }) => {
          if (access === 'public') return feed('max-age=3', files.at(now));
          if (access === 'password' && !headers.authorization) return status(401, '');
          return feed(access === 'secret' ? control : '', [], files.at(now));
        });
        const headers = access === 'password' ? { authorization: `Basic ${visitor.name}` } : {};
        await visitor.send(list, { headers });
        await visitor.wait(5_000);
        const file =
          access === 'public' ? addPost(site) : add(`/gifts/${token()}`, once(status(200, control, 'gift')));
        files.add(file, visitor.now());
        await visitor.send(list, { headers });
        await visitor.wait(8_000);
        await visitor.send(file);
      };
    },
  },
};
