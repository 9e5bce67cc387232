import type { Headers } from '../history.ts';
import { markOf, UNKNOWN_LINKS } from './marks.ts';
import type { Extra, Login, Page, Person, Visit } from './plot.ts';
import type { Received, Request } from './record.ts';
import { newSession, sessionNameOf } from './state.ts';

/** Parameters of signed links: a usual one, and those of nginx, Akamai and Cloudflare. */
const KNOWN_LINKS = ['?token=', '?md5=', '?hdntl=', '?verify='];
/** A range of this length has a whole stamp, bytes. */
export const RANGE_MIN = 1_000;

/** One person's program. Its requests for a page depend on the responses that it has got. */
export class Client {
  /** The last response with the page, or with a part of it. */
  copy: Received | undefined;
  readonly #page: Page;
  readonly #person: Person;
  readonly #jar = new Map<string, string>();

  constructor(page: Page, person: Person) {
    this.#page = page;
    this.#person = person;
    if (this.#has('analytics')) this.#jar.set('_ga', this.#credential('analytics'));
    if (this.#has('language')) this.#jar.set('lang', 'de');
    if (this.#has('tracker')) this.#jar.set('ajs_user_id', this.#credential('tracker'));
    if (this.#has('lapsed')) this.#jar.set(sessionNameOf(page), this.#credential('lapsed'));
    if (this.#has('cookie')) this.#jar.set(sessionNameOf(page), newSession(person.id, 0));
    if (this.#has('markup')) this.#jar.set('note', '<b>"hi"</b>');
  }

  /** Returns the request of a visit, without its condition. */
  requestOf({ method, form, headers, condition }: Visit): Request {
    // The oracle does not know which neighbors of a keyed cookie stay with it.
    const separator = this.#page.hasGateway && !this.#page.rule.key ? ', ' : '; ';
    const body = form && this.#credential(form);
    const range = headers.range ?? (condition === 'if-range' && this.#missingRange());
    return {
      method,
      target: form === 'login' || form === 'logout' ? `${this.#page.path}/${form}` : this.#link(),
      body,
      headers: {
        'user-agent': 'Firefox',
        accept: '*/*',
        'accept-language': this.#person.id % 3 === 0 ? 'de' : 'en',
        ...(this.#has('codings') && { 'accept-encoding': range ? 'identity' : 'gzip, br' }),
        ...(this.#jar.size > 0 && { cookie: [...this.#jar].map((pair) => pair.join('=')).join(separator) }),
        ...(this.#has('token') && { authorization: `Bearer ${this.#credential('token')}` }),
        ...(this.#has('key') && { 'x-key': this.#credential('key') }),
        ...(this.#has('app') && { 'x-app': '7' }),
        ...(body && { 'content-length': String(body.length) }),
        ...(range && { range }),
        ...headers,
      },
    };
  }

  /** A client that has no copy yet behaves as if it had just got the headers `current` from the origin. */
  conditionOf({ condition }: Visit, current: Headers): Headers {
    if (!condition) return {};
    const { etag, 'last-modified': date } = this.copy?.headers ?? current;
    const validator = {
      'if-none-match': etag,
      'if-match': etag,
      'if-modified-since': date,
      'if-range': etag ?? date,
    }[condition];
    return validator ? { [condition]: validator } : {};
  }

  remember({ method }: Request, received: Received): void {
    for (const [, name = '', value] of (received.headers['set-cookie'] ?? '').matchAll(
      /(?:^|, ?)(\w+)=([^;,]*)/g,
    )) {
      if (value) this.#jar.set(name, value);
      else this.#jar.delete(name);
    }
    if (method === 'GET' && received.status < 300 && received.stamps.length > 0) this.copy = received;
  }

  #missingRange(): string | undefined {
    const end = this.copy && this.copy.start + this.copy.bytes;
    return end && end + RANGE_MIN <= this.#page.bytes ? `bytes=${end}-` : undefined;
  }

  #link(): string {
    const { path, rule } = this.#page;
    // A rule is the operator's word that the path has no other links.
    const links = Object.keys(rule).length > 0 ? KNOWN_LINKS : [...KNOWN_LINKS, ...UNKNOWN_LINKS];
    if (!this.#has('link')) return path;
    return path + links[this.#person.id % links.length] + this.#credential('link');
  }

  #has(what: Login | Extra): boolean {
    return this.#person.has.includes(what);
  }

  #credential(detail: string): string {
    return markOf('credential', this.#person.id, detail);
  }
}
