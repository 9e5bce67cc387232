/** The part of docs/guides/rules.md that the drawn rules need. It shares no code with the product. */
import type { Edition } from '../editions.ts';
import { pathOf, type Request, type Response } from '../history.ts';
import { directiveOf, isSafe } from './http.ts';

type Rule = Edition[number];
type Table = Readonly<Record<string, unknown>>;

const UNITS_MS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000 };
/** Longest lifetime of a page in place of a script, ms. */
const FALLBACK_MS = 60_000;

const msOf = (text: string): number => Number.parseInt(text, 10) * UNITS_MS[text.at(-1)!]!;

const regexOf = (pattern: string): RegExp =>
  new RegExp(`^${pattern.replaceAll('.', '\\.').replaceAll('*', '(.*?)')}$`);

function fits(patterns: readonly string[], text: string): boolean {
  const [exceptions, wanted] = [true, false].map((isException) =>
    patterns.filter((one) => one.startsWith('!') === isException).map((one) => regexOf(one.replace('!', ''))),
  ) as [RegExp[], RegExp[]];
  const isWanted = wanted.length > 0 ? wanted.some((one) => one.test(text)) : exceptions.length > 0;
  return isWanted && !exceptions.some((one) => one.test(text));
}

const nameOf = (pair: string): string => pair.split('=')[0]!;
const cookiesOf = ({ headers }: Request): string[] => headers.cookie?.split('; ') ?? [];
const parametersOf = ({ target }: Request): string[] => target.split('?')[1]?.split('&') ?? [];

/** What an edition of the rules demands for one request. */
export class EffectiveRules {
  readonly #request: Request;
  readonly #rules: readonly Rule[];

  /** Without an `address`, the request is one that Presage has made up. */
  constructor(edition: Edition, request: Request, address?: string) {
    const some = (patterns: readonly string[] | undefined, texts: readonly string[]) =>
      !patterns || texts.some((text) => fits(patterns, text));
    const headers = Object.entries(request.headers).map(([name, value]) => `${name}=${value}`);
    this.#request = request;
    this.#rules = edition.filter(
      (rule) =>
        some(rule.path, [pathOf(request.target)]) &&
        some(rule.method, [request.method]) &&
        some(rule.query, parametersOf(request).map(nameOf)) &&
        some(rule.cookie, cookiesOf(request).map(nameOf)) &&
        some(rule.header, headers) &&
        some(rule.from, address ? [address.replace(/\d+\.\d+$/, '0.0/16')] : []),
    );
  }

  #first<T>(setting: keyof Rule): T | undefined {
    return this.#rules.find((rule) => setting in rule)?.[setting] as T | undefined;
  }

  #table<T = Table>(setting: keyof Rule, expand = (value: unknown) => value): T {
    return Object.assign({}, ...this.#rules.map((rule) => rule[setting] && expand(rule[setting])).reverse());
  }

  #ignores(what: string): boolean {
    return this.#first<string[]>('ignore')?.includes(what) ?? false;
  }

  get status(): number | undefined {
    return this.#first('respond');
  }

  /** The target and the body of the fixed response, if its rule has them. */
  get fixed(): { readonly location: string | undefined; readonly body: string | undefined } {
    const { location, body } = this.#rules.find((rule) => 'respond' in rule) ?? {};
    const query = this.#request.target.slice(pathOf(this.#request.target).length);
    return { location: location ? location + query : undefined, body: body as string | undefined };
  }

  /** Returns the values that X-Forwarded-For may have. A request that may use the cache can still be passed on. */
  forwardedFor(address: string): (string | undefined)[] {
    const setting = this.#first('clientAddress') ?? true;
    if (setting === 'passed') return this.isBypassed ? [address] : [address, undefined];
    return [setting ? address : undefined];
  }

  get key(): { readonly cookies?: string[]; readonly query?: string[]; readonly headers?: string[] } {
    return this.#table('key');
  }

  get stripsCookies(): boolean {
    return this.#first('stripCookies') === true;
  }

  get responseHeaders(): Table {
    return this.#table('responseHeaders');
  }

  get #hasCredentials(): boolean {
    return 'authorization' in this.#request.headers && !('authorization' in this.#table('requestHeaders'));
  }

  /** Whether the request must reach the origin as it came. */
  get isBypassed(): boolean {
    const overrules =
      this.#first('lifetime') || ['lifetime', 'no-store', 'set-cookie'].some((what) => this.#ignores(what));
    return (
      !isSafe(this.#request) ||
      /%0A/.test(this.#request.target) ||
      this.#first('bypass') === true ||
      (Boolean(overrules) && this.#hasCredentials)
    );
  }

  /** The request that the origin must get while its response may be shared. */
  get forwarded(): Request {
    return this.#reducedBy(this.isBypassed ? {} : this.key);
  }

  /** The request with all its cookies and parameters. */
  get unreduced(): Request {
    return this.#reducedBy({});
  }

  #reducedBy({ cookies, query }: EffectiveRules['key']): Request {
    const request = this.#request;
    const rewriter = this.#rules.find((rule) => 'rewrite' in rule);
    const path = pathOf(request.target);
    const rewritten = rewriter ? path.replace(regexOf(rewriter.path![0]!), String(rewriter.rewrite)) : path;
    const parameters = parametersOf(request).filter(
      (one) => !query || this.#hasCredentials || fits(query, nameOf(one)),
    );
    const kept = cookies
      ? cookiesOf(request)
          .filter((one) => fits(cookies, nameOf(one)))
          .sort()
      : cookiesOf(request);
    const headers = Object.entries({
      ...request.headers,
      cookie: kept.join('; '),
      ...this.#table('requestHeaders'),
    });
    return {
      ...request,
      target: parameters.length > 0 ? `${rewritten}?${parameters.join('&')}` : rewritten,
      headers: Object.fromEntries(headers.filter(([, value]) => value)),
    };
  }

  /** The target whose stored response the request may get. With credentials, `forwarded` has a longer query. */
  get keyedTarget(): string {
    const { forwarded, key } = this;
    const parameters = parametersOf(forwarded).filter((one) => !key.query || fits(key.query, nameOf(one)));
    return pathOf(forwarded.target) + (parameters.length > 0 ? `?${parameters.join('&')}` : '');
  }

  /** Returns how long after its fetch a response with this lifetime may be served, fresh or also stale, ms. */
  servedMs(lifetimeMs: number, mayBeStale: boolean): number {
    const [stale, max] = [this.#first<string>('staleWhileRevalidate'), this.#first<string>('maxLifetime')];
    return Math.min(
      lifetimeMs + (mayBeStale && stale ? msOf(stale) : 0),
      max ? msOf(max) : Number.POSITIVE_INFINITY,
    );
  }

  /** Returns how long a response may be given to other requests, ms, or undefined if it must not be stored. */
  lifetimeMs(response: Response): number | undefined {
    const has = (name: string) => directiveOf(response, name) !== undefined;
    if (has('private') && !this.#ignores('no-store')) return undefined;
    if ('set-cookie' in response.headers && !this.#ignores('set-cookie')) return undefined;
    const byStatus = this.#table<Record<number, string>>('lifetime', (value) =>
      typeof value === 'string' ? { 200: value, 301: value } : value,
    );
    const text = byStatus[response.status];
    if (!this.#ignores('lifetime') && (has('no-cache') || has('max-age')))
      return 1_000 * (directiveOf(response, 'max-age') ?? 0) || (text === '0s' ? 0 : undefined);
    if (text === undefined) return undefined;
    const ms = msOf(text);
    const isFallback =
      response.headers['content-type'] === 'text/html' && pathOf(this.#request.target).endsWith('.js');
    return isFallback ? Math.min(ms, FALLBACK_MS) : ms;
  }
}
