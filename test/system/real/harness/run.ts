import { inspect, isDeepStrictEqual } from 'node:util';
import { isAudit } from '../../../support/audits.ts';
import { elapse } from '../../../support/real-time.ts';
import { Reader } from '../programs/browsers.ts';
import { isCheck, type Relay, type Route } from '../relay.ts';
import type { Stage } from '../stage.ts';
import { isMarked } from './messages.ts';
import type { Oracle } from './oracle.ts';

/** How long other PoPs may take to follow a write, on a busy machine. It is less than the lifetimes of the presets. */
const SOON_MS = 30_000;
/** Time after which the presets for repositories and Next.js must show a change. */
const LATER_MS = 40_000;
/** How long the origin must get no request, before the work that a step has caused counts as done. */
const QUIET_MS = 300;

/** What the user of a step saw. */
export interface Sight {
  readonly name: string;
  readonly value: unknown;
}

/** What a run through the cluster has, and the direct run lacks. */
export interface Comparison {
  readonly direct: readonly Sight[];
  readonly oracle: Oracle;
  /** The relay in front of the origin. */
  readonly origin: Relay;
  readonly hasPreset?: boolean;
  purge(): Promise<unknown>;
  /** Lets the PoPs check their watched indexes now, and purges nothing that exists. */
  check?(): Promise<unknown>;
  /** Is called before each attempt at a step, with the number of finished steps. */
  before?(steps: number): Promise<void>;
}

/** A person at one PoP. */
export class User extends Reader {
  readonly address: string;
  readonly route: Route;

  constructor(door: Relay, port: number, address: string) {
    super(door.host, door, address);
    this.address = address;
    this.route = { port, from: address };
    door.routes.set(address, this.route);
  }
}

type Work = (user: User) => Promise<unknown>;

/** One run of a scenario, directly or through the cluster. Its steps must not overlap. */
export class Run {
  readonly stage: Stage;
  /** One user at each PoP. */
  readonly users: readonly [User, User, User];
  readonly sights: Sight[] = [];
  /** Differences from the direct run, and broken rules. */
  readonly faults: string[] = [];
  /** Requests in the second steps of `twice`, the origin's background requests among them, and the bytes that it sent. */
  readonly repeated = { origin: 0, background: 0, clients: 0, bytes: 0 };
  /** In the steps of `later`, the files that no client had requested before, and the hits among them. */
  readonly novel = { files: 0, hits: 0 };
  readonly #door: Relay;
  readonly #portOf: (pop: number) => number;
  readonly #comparison: Comparison | undefined;
  /** Whether the origin has changed since the last purge, without a write through the cluster. */
  #isAhead = false;

  constructor(stage: Stage, door: Relay, portOf: (pop: number) => number, comparison?: Comparison) {
    this.stage = stage;
    this.#door = door;
    this.#portOf = portOf;
    this.#comparison = comparison;
    this.users = [this.user(0), this.user(1), this.user(2)];
  }

  /** Where all users reach the site. New connections belong to the user of the current step, or of their address. */
  get url(): string {
    return this.#door.url;
  }

  get host(): string {
    return this.#door.host;
  }

  /** Returns a further user, in a client network of their own. */
  user(pop: number): User {
    return new User(this.#door, this.#portOf(pop), `127.1.${this.#door.routes.size + 1}.7`);
  }

  /**
   * Lets a user act. `work` returns what they saw, without times and random tokens. After `publish`, that may be what an
   * earlier step of this name saw, if the oracle accepts the age of the responses.
   */
  async step(name: string, user: User, work: Work): Promise<void> {
    await this.#judge(name, await this.#see(name, user, work));
  }

  /** Takes a step twice, and counts the requests of the second. It must only read, without a cache of its own. */
  async twice(name: string, user: User, work: Work): Promise<void> {
    const atOrigin = () =>
      this.#comparison?.origin.requests.filter((request) => !isCheck(request) && !isAudit(request)) ?? [];
    const counts = () => ({
      origin: atOrigin().length,
      background: atOrigin().filter(isMarked).length,
      clients: this.#door.requests.length,
      bytes: this.#comparison?.origin.received ?? 0,
    });
    await this.step(name, user, work);
    if (!this.#comparison) return this.#judge(name, this.sights.at(-1)?.value);
    await this.#quiet();
    const before = counts();
    await this.step(name, user, work);
    await this.#quiet();
    for (const key of ['origin', 'background', 'clients', 'bytes'] as const)
      this.repeated[key] += counts()[key] - before[key];
  }

  /** Repeats a step that only reads, until it sees what the direct run saw. Other PoPs follow a write with a delay. */
  async soon(name: string, user: User, work: Work): Promise<void> {
    for (const end = performance.now() + SOON_MS; ; await elapse(200, 'pace')) {
      const value = await this.#see(name, user, work);
      if (!this.#comparison || performance.now() > end || isDeepStrictEqual(value, this.#expected))
        return this.#judge(name, value);
      this.#comparison.oracle.excuse();
    }
  }

  /** Takes a step less than a minute after `publish`. Under a preset, it and all further steps must see the change. */
  async later(name: string, user: User, work: Work): Promise<void> {
    if (this.#comparison?.hasPreset) {
      await this.#comparison.check?.();
      await elapse(LATER_MS, 'expiry');
      this.#isAhead = false;
    }
    const known = new Set(this.#door.requests.map(({ target }) => target));
    await this.step(name, user, work);
    for (const { target, response } of this.#door.requests) {
      if (known.has(target) || response?.status !== 200) continue;
      this.novel.files += 1;
      if (response.headers['cache-status']?.includes('; hit')) this.novel.hits += 1;
    }
  }

  /** Under a preset, takes a step that would fail directly, and so states its own expectation. Open tabs move to the user's PoP. */
  async better(name: string, user: User, work: Work, expected: unknown): Promise<void> {
    if (!this.#comparison?.hasPreset) return;
    this.#door.cut();
    const value = await this.#see(name, user, work);
    this.#comparison.oracle.excuse();
    if (!isDeepStrictEqual(value, expected))
      this.faults.push(`${name}: the user saw ${print(value)}, instead of ${print(expected)}`);
  }

  /** Changes the origin, and does not tell the cluster. */
  async publish(change: () => unknown): Promise<void> {
    await change();
    this.#isAhead = true;
    this.#comparison?.oracle.note('publish');
  }

  /** Changes the origin, and then purges the site as the manual asks. */
  async deploy(change: () => unknown = () => undefined): Promise<void> {
    await this.publish(change);
    this.#comparison?.oracle.note('purge');
    await this.#comparison?.purge();
    this.#isAhead = false;
  }

  /** Judges the requests that no client has sent. */
  async finish(): Promise<void> {
    await this.#quiet();
    this.faults.push(...(this.#comparison?.oracle.judgeRest() ?? []));
  }

  get #expected(): unknown {
    return this.#comparison?.direct[this.sights.length]?.value;
  }

  async #see(name: string, user: User, work: Work): Promise<unknown> {
    await this.#comparison?.before?.(this.sights.length);
    this.#door.route = user.route;
    const value = await work(user).catch(async (cause: unknown) => {
      const { faults = [] } = (await this.#comparison?.oracle.judgeStep()) ?? {};
      throw new Error([`${this.#label(name)} has failed: ${cause}`, ...faults].join('\n'), { cause });
    });
    return JSON.parse(JSON.stringify(value ?? null).replaceAll(this.host, 'SITE'));
  }

  async #judge(name: string, value: unknown): Promise<void> {
    if (this.#comparison) {
      const { faults, wasOld } = await this.#comparison.oracle.judgeStep();
      const earlier = this.#isAhead && wasOld ? this.#comparison.direct.slice(0, this.sights.length) : [];
      const allowed = [this.#expected, ...earlier.filter((one) => one.name === name).map((one) => one.value)];
      if (!allowed.some((one) => isDeepStrictEqual(one, value)))
        faults.unshift(`the user saw ${print(value)}, but directly ${print(this.#expected)}`);
      this.faults.push(...faults.map((fault) => `${this.#label(name)}: ${fault}`));
    }
    this.sights.push({ name, value });
  }

  #label(name: string): string {
    return `step ${this.sights.length + 1} (${name})`;
  }

  async #quiet(): Promise<void> {
    const requests = this.#comparison?.origin.requests ?? [];
    for (let seen = 0; !requests.slice(seen).every(isCheck); await elapse(QUIET_MS, 'silence'))
      seen = requests.length;
  }
}

const print = (value: unknown): string =>
  inspect(value, { depth: 5, breakLength: Infinity, maxStringLength: 300 });
