import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { type Endpoint, printEndpoint } from '../../config/units.ts';
import { headerOf } from '../messages/messages.ts';
import { type Front, TEST_PATH, type TestResource } from './front.ts';
import { requestHead } from './kinds/request.ts';
import { LEASE_SLACK_MS } from './leases.ts';
import { SHORT_LEASE_SECONDS } from './settings.ts';

/** Longest wait for a downstream purge or a log line, ms. */
const WAIT_MS = 8_000;
const PAUSE_MS = 50;
/** A front may need a moment to store a response. */
const ATTEMPTS_MAX = 5;
/** Lease of a test resource that must not expire during its test. */
const LASTING_SECONDS = 30;

export interface CheckResult {
  readonly name: string;
  readonly status: 'ok' | 'skipped' | 'error';
  readonly message: string;
  readonly remedy: string | null;
}

type Test = TestResource & { readonly path: string };

/** Tests a front from outside, with resources that the daemon serves itself. */
export class FrontCheck {
  readonly #front: Front;
  readonly #host: string;
  readonly #reinstall: string;

  constructor(front: Front, sites: readonly Site[]) {
    this.#front = front;
    this.#host = (sites[0]?.hosts[0] ?? '*').replace('*', 'presage-check');
    this.#reinstall = `install the output of \`presage front config ${front.settings.kind}\`, and reload the front`;
  }

  /** Runs the tests on which purges depend, and records the result in the front. */
  async essentials(): Promise<CheckResult[]> {
    const caching = await this.#caching();
    const canPurge = caching.status === 'ok' && this.#front.adapter.purger;
    const results = canPurge ? [caching, await this.#clearing()] : [caching];
    this.#front.checkFailure = results.find(({ status }) => status === 'error')?.message;
    return results;
  }

  async all(backups: readonly Endpoint[]): Promise<CheckResult[]> {
    const essentials = await this.essentials();
    if (essentials[0]?.status !== 'ok') return essentials;
    return [
      ...essentials,
      ...(await Promise.all([this.#expiry(), this.#counting()])),
      await this.#failover(backups),
    ];
  }

  #caching(): Promise<CheckResult> {
    const { settings, adapter } = this.#front;
    const remedy = `check front.address, and that http.trusted contains the front; ${this.#reinstall}`;
    return this.#run('caching', LASTING_SECONDS, remedy, async (test) => {
      await this.#cache(test);
      if (!test.request || (adapter.purger && headerOf(test.request, 'presage-front') !== settings.name))
        throw new Error(`the front does not send "Presage-Front: ${settings.name}" to this PoP`);
      return `${printEndpoint(settings.address)} reuses a leased response`;
    });
  }

  #clearing(): Promise<CheckResult> {
    const { settings, leases } = this.#front;
    const remedy =
      settings.kind === 'nginx'
        ? `let the daemon write to ${settings.cache}, which must be the proxy_cache_path, without levels; keep the generated proxy_cache_key and "open_file_cache off"`
        : this.#reinstall;
    return this.#run('clearing', LASTING_SECONDS, remedy, async (test) => {
      // Wait for earlier downstream purges, because one that clears everything would hide a failure of this one.
      await this.#awaitPurges();
      const cached = await this.#cache(test);
      leases.purgeDownstream(test.lease?.tokens ?? []);
      await this.#awaitPurges();
      if ((await this.#get(test)) === cached)
        throw new Error('the front serves a response after its downstream purge');
      return 'a purged response is gone';
    });
  }

  #expiry(): Promise<CheckResult> {
    const { settings, adapter } = this.#front;
    const seconds = adapter.purger ? SHORT_LEASE_SECONDS : settings.leaseSeconds;
    const remedy = 'remove settings that override lifetimes or serve stale responses, such as a fixed TTL';
    return this.#run('expiry', seconds, remedy, async (test) => {
      const cached = await this.#cache(test);
      await sleep(seconds * 1000 + LEASE_SLACK_MS);
      if ((await this.#get(test)) === cached) throw new Error('the front serves a response after its lease');
      return `a response is gone after its lease of ${seconds} s`;
    });
  }

  #counting(): Promise<CheckResult> {
    const { log } = this.#front.settings;
    const remedy = `log only hits to ${log} (front.log), as in the generated configuration, and let the daemon read it`;
    return this.#run('counting', LASTING_SECONDS, remedy, async (test) => {
      await this.#cache(test);
      if (!test.request || !headerOf(test.request, 'x-forwarded-for'))
        throw new Error('the front sends no X-Forwarded-For, so the regions of clients are unknown');
      for (let waited = 0; test.logged === 0 && waited < WAIT_MS; waited += PAUSE_MS) await sleep(PAUSE_MS);
      // Wait for duplicates, because another worker of the front may flush its lines a second later.
      await sleep(LEASE_SLACK_MS);
      if (test.logged !== 1)
        throw new Error(this.#front.logFailure ?? `one hit was logged ${test.logged} times`);
      return `a hit appears once in ${log}`;
    });
  }

  async #failover(backups: readonly Endpoint[]): Promise<CheckResult> {
    const remedy = `give other PoPs the same front.kind, an http.listen that this machine can reach, and its address in http.trusted; then ${this.#reinstall}`;
    if (backups.length === 0)
      return { name: 'failover', status: 'skipped', message: 'no other PoP can be a backup', remedy };
    return this.#run('failover', 0, remedy, async (test) => {
      for (const backup of backups) await this.#get(test, backup);
      const [pop] = (await this.#get(test)).split(' ');
      return `${pop} responds when this daemon fails`;
    });
  }

  /** Runs a test with a new resource. `prove` returns or throws the message. */
  async #run(
    name: string,
    seconds: number,
    remedy: string,
    prove: (test: Test) => Promise<string>,
  ): Promise<CheckResult> {
    const token = randomBytes(16).toString('hex');
    const test = {
      path: TEST_PATH + token,
      lease: seconds > 0 ? { seconds, tokens: [token] } : undefined,
      logged: 0,
    };
    this.#front.tests.set(test.path, test);
    try {
      return { name, status: 'ok', message: await prove(test), remedy: null };
    } catch (error) {
      return { name, status: 'error', message: coded(error).message, remedy };
    } finally {
      this.#front.tests.delete(test.path);
    }
  }

  async #awaitPurges(): Promise<void> {
    const { leases } = this.#front;
    if (!(await leases.purgesConfirmed(WAIT_MS)))
      throw new Error(leases.failure ?? 'a downstream purge takes too long');
  }

  /** Requests a resource until the first hit, and returns its version. */
  async #cache(test: Test): Promise<string> {
    let previous = await this.#get(test);
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      await sleep(PAUSE_MS);
      const version = await this.#get(test);
      if (version === previous) return version;
      previous = version;
    }
    throw new Error('the front does not cache a leased response');
  }

  /** Returns the version of a response: the name of the PoP that created it, and a random id. */
  async #get({ path }: Test, address = this.#front.settings.address): Promise<string> {
    const { status, headers } = await requestHead(address, { path, headers: { host: this.#host } });
    const version = headers['presage-test'];
    if (typeof version === 'string') return version;
    throw new Error(
      `${printEndpoint(address)} responds with status ${status} instead of the test resource of ${this.#host}`,
    );
  }
}
