import type { Relay, Relayed } from '../relay.ts';
import type { SeenRequest, SeenResponse } from '../tap.ts';
import {
  askOrigin,
  CONDITIONS,
  cookiesOf,
  gistOf,
  HOP_BY_HOP,
  isMarked,
  isPrivate,
  isRead,
  isUnshareable,
  isWrite,
  outlineOf,
  pathOf,
  statedLifetime,
} from './messages.ts';

/** For how many seconds a preset or a proposed rule may hide a change, if the origin allows less. */
const RULES_MAY_HIDE_S = 600;
/** What a cache may change in a read, before it knows the response. */
const NEGOTIATED = ['accept-encoding', 'range', ...CONDITIONS];
const NARROW = [206, 304];

type Answered = Relayed & { readonly response: SeenResponse };

const isAnswered = (request: Relayed): request is Answered => request.response?.digest !== undefined;
const areUnshareable = (requests: readonly SeenRequest[]): boolean =>
  requests.length > 0 && requests.every(isUnshareable);
const lineOf = ({ method, target }: SeenRequest): string => `${method} ${target}`;
const isSameUser = (a: SeenRequest, b: SeenRequest): boolean =>
  a.headers.cookie === b.headers.cookie && a.headers.authorization === b.headers.authorization;

/**
 * Compares the messages on both sides of the cluster, within one run, so tokens and dates need no masks. A response that
 * the origin did not give to this very request is compared with what the origin answers to it now.
 */
export class Oracle {
  readonly #clients: readonly Relayed[];
  readonly #origin: Relay;
  readonly #hasRules: boolean;
  /** For the request of a client, the one at the origin that carried it. */
  readonly #carriers = new Map<Relayed, Relayed>();
  readonly #judged = new Set<Relayed>();
  readonly #last = { publish: 0, purge: 0 };

  constructor(door: Relay, origin: Relay, hasRules: boolean) {
    this.#clients = door.requests;
    this.#origin = origin;
    this.#hasRules = hasRules;
  }

  note(event: 'publish' | 'purge'): void {
    this.#last[event] = performance.now();
  }

  /** Leaves the responses so far unjudged. */
  excuse(): void {
    for (const request of this.#clients) this.#judged.add(request);
  }

  /** Judges the new responses to clients. `wasOld` tells whether one was outdated, but within its lifetime. */
  async judgeStep(): Promise<{ faults: string[]; wasOld: boolean }> {
    this.#match();
    const faults = new Set<string>();
    let wasOld = false;
    for (const request of this.#clients.filter(isAnswered)) {
      if (this.#judged.has(request)) continue;
      this.#judged.add(request);
      const carrier = this.#carriers.get(request);
      const found = [...this.#foreignParts(request, carrier)];
      if (carrier && isUnshareable(carrier)) found.push(...this.#changes(request, carrier));
      else if (!isRead(request)) found.push('Reached: the origin did not get it');
      else if (!carrier || !isPassedOn(request, carrier)) {
        const verdict = await this.#compareWithOrigin(request);
        if (verdict === 'old') wasOld = true;
        else if (verdict !== 'current') found.push(verdict.fault);
      }
      for (const fault of found) faults.add(`${lineOf(request)}: ${fault}`);
    }
    return { faults: [...faults], wasOld };
  }

  /** Judges the requests at the origin that carried none of a client. */
  judgeRest(): string[] {
    this.#match();
    const carriers = new Set(this.#carriers.values());
    return this.#origin.requests.flatMap((request) => {
      const fault = carriers.has(request) ? undefined : this.#faultOfExtra(request);
      return fault ? `${lineOf(request)}: Once: ${fault}` : [];
    });
  }

  #faultOfExtra(request: Relayed): string | undefined {
    if (!isRead(request)) return 'it was repeated or made up';
    if (isMarked(request)) {
      if (request.headers.cookie || request.headers.authorization) return 'made up with credentials';
      const earlier = [...this.#carriers.values()].filter(
        ({ at, target }) => at < request.at && target === request.target,
      );
      // A lazy script is prefetched, and its first client may come only after a deploy has removed it.
      const wasPrefetched = this.#origin.requests.some(
        (got) =>
          got.at < (earlier[0]?.at ?? 0) &&
          got.target === request.target &&
          got.response?.status === 200 &&
          !isUnshareable(got),
      );
      return areUnshareable(earlier) && !wasPrefetched
        ? 'made up, although no response was shareable'
        : undefined;
    }
    // The slices of a file have the headers of their client.
    if (!this.#clients.some((sent) => sent.at < request.at && pathOf(sent) === pathOf(request)))
      return 'made up without a mark';
    return isUnshareable(request) ? 'repeated, although its response cannot be shared' : undefined;
  }

  /** Pairs requests by their time, and then by likeness. A header with an id would change what the cluster shares. */
  #match(): void {
    const taken = new Set(this.#carriers.values());
    const free = this.#origin.requests.filter((request) => !taken.has(request) && !isMarked(request));
    const pairs = this.#clients
      .filter((sent) => !this.#carriers.has(sent))
      .flatMap((sent) =>
        free
          .filter(({ at, method }) => method === sent.method && at > sent.at)
          .filter((got) => got.at < (sent.response?.at ?? Infinity) && pathOf(got) === pathOf(sent))
          .map((got) => ({ sent, got, likeness: likenessOf(sent, got) })),
      );
    for (const { sent, got } of pairs.sort((a, b) => b.likeness - a.likeness)) {
      if (this.#carriers.has(sent) || taken.has(got)) continue;
      this.#carriers.set(sent, got);
      taken.add(got);
    }
  }

  *#foreignParts(request: Answered, carrier: Relayed | undefined): Iterable<string> {
    const own = cookiesOf(carrier?.response);
    if (cookiesOf(request.response).some((cookie) => !own.includes(cookie)))
      yield 'Own: it got the cookie of another request';
    if (!carrier && !this.#hasRules && isPrivate(this.#sourceOf(request, request.response)?.response))
      yield 'Own: it got the private response of another request';
  }

  /** Lists how a request with an unshareable response, or that response, was changed on the way. */
  *#changes(sent: Answered, got: Relayed): Iterable<string> {
    // A cache may answer conditions and ranges, and may add its own before it knows the response.
    const isNarrowed =
      isRead(sent) && [sent, got].some(({ response }) => NARROW.includes(response?.status ?? 0));
    if (got.response && !isNarrowed && gistOf(got.response) !== gistOf(sent.response))
      yield `Unchanged: the origin sent ${gistOf(got.response)}, but the client got ${gistOf(sent.response)}`;
    if (got.headers['x-forwarded-for'] !== sent.route.from) yield "Unchanged: it lacks the client's address";
    // Rules may remove cookies and parameters, until the PoP has seen that this is of no use.
    if (this.#hasRules && isRead(sent) && !this.#isKnownUnshareable(sent)) return;
    if (got.target !== sent.target) yield `Unchanged: the origin got ${got.target}`;
    if (got.digest && sent.digest && got.digest !== sent.digest)
      yield 'Unchanged: the origin got another body';
    const isFree = (name: string) => HOP_BY_HOP.includes(name) || (isRead(sent) && NEGOTIATED.includes(name));
    for (const [name, value] of Object.entries(sent.headers))
      if (!isFree(name) && got.headers[name] !== value)
        yield `Unchanged: the origin got ${name}: ${got.headers[name]}, instead of ${value}`;
  }

  #isKnownUnshareable({ at, target, route }: Relayed): boolean {
    const earlier = [...this.#carriers].filter(
      ([sent]) =>
        isRead(sent) &&
        sent.target === target &&
        sent.route.port === route.port &&
        (sent.response?.at ?? at) < at,
    );
    return areUnshareable(earlier.map(([, got]) => got));
  }

  async #compareWithOrigin(request: Answered): Promise<'current' | 'old' | { fault: string }> {
    const shown = request.response.status === 304 ? this.#copyOfClient(request) : request.response;
    // After a change, the origin can no longer tell what was right.
    if (!shown || this.#changedAt() > request.at) return 'current';
    const due = await askOrigin(this.#origin.route.port, request);
    if (due && gistOf(due) === gistOf(shown)) return 'current';
    const fault = (why: string) => ({
      fault: `Own: it got ${gistOf(shown)}, but the origin answers ${due && gistOf(due)}; ${why}`,
    });
    const source = this.#sourceOf(request, shown);
    if (!due || !source) return fault('the origin never sent that');
    const stated = statedLifetime(source.response);
    if (this.#changedAt() < source.at)
      return stated > 0 && outlineOf(due) === outlineOf(shown) ? 'current' : fault('nothing has changed');
    if (this.#last.purge > source.at) return fault('the site was purged');
    const writes = this.#writes().filter(
      ({ at, route }) => at > source.at && route.port === request.route.port,
    );
    if (writes.some(({ target }) => target === request.target))
      return fault('this PoP has passed on a write');
    const left = Number(/ttl=(\d+)/.exec(request.response.headers['cache-status'] ?? '')?.[1] ?? 0);
    const hiddenS = Math.max(left, (request.at - source.response.at) / 1000);
    const allowedS = Math.max(stated, this.#hasRules ? RULES_MAY_HIDE_S : 0);
    return hiddenS <= allowedS ? 'old' : fault(`the change is hidden for ${Math.ceil(hiddenS)} s`);
  }

  /** Returns the response that a 304 confirms. */
  #copyOfClient({ at, target, route }: Relayed): SeenResponse | undefined {
    return this.#clients.findLast(
      (sent) =>
        sent.at < at && sent.target === target && sent.route === route && sent.response?.status === 200,
    )?.response;
  }

  /** Returns the fetch that brought a response. For parts of a file, it is the first fetch of the path. */
  #sourceOf(request: Relayed, shown: SeenResponse): Answered | undefined {
    const fetches = this.#origin.requests
      .filter(isAnswered)
      .filter((got) => isRead(got) && pathOf(got) === pathOf(request));
    const isPart = (got: Answered) =>
      request.method === 'HEAD' || [shown.status, got.response.status].includes(206);
    return fetches.findLast(({ response }) => response.digest === shown.digest) ?? fetches.find(isPart);
  }

  #writes(): Relayed[] {
    return this.#clients.filter((request) => isWrite(request) && (request.response?.status ?? 200) < 400);
  }

  #changedAt(): number {
    const ends = this.#writes().map(({ at, response }) => response?.at ?? at);
    return Math.max(this.#last.publish, ...ends);
  }
}

function likenessOf(sent: Relayed, got: Relayed): number {
  const signs = [
    got.headers['x-forwarded-for'] === sent.route.from,
    got.target === sent.target,
    isSameUser(sent, got),
    got.digest === sent.digest,
    got.response?.digest === sent.response?.digest,
    got.response?.headers['set-cookie'] === sent.response?.headers['set-cookie'],
  ];
  return signs.filter(Boolean).length;
}

const isPassedOn = (sent: Answered, got: Relayed): boolean =>
  got.target === sent.target &&
  isSameUser(sent, got) &&
  !!got.response &&
  gistOf(got.response) === gistOf(sent.response);
