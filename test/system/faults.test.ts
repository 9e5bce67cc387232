import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { Links } from '../e2e/links.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';

/** Hosts of the sites with `cutOff = "serve-stale"` and `cutOff = "revalidate"`. */
const STALE = 'files.example';
const STRICT = 'strict.example';
/** The smallest cluster that decides without one member, and not without two. */
const SIZE = 4;
const LARGE = 6_000_000;
const LAST = SIZE - 1;

interface Status {
  readonly mode: string;
  readonly lacks: readonly string[];
  readonly peers: { readonly connected: number };
  readonly agreement: {
    readonly height: number;
    readonly header: string | null;
    readonly stateHash: string | null;
    readonly planHash: string | null;
    readonly planHeight: number;
    readonly members: number;
    readonly degraded: boolean;
    readonly voting: boolean;
  };
}

let origin: TestOrigin;
let cluster: TestCluster | undefined;
let links: Links;
const cleanups: (() => void)[] = [];
/** Header, state and plan of every height that any PoP has reported. All PoPs must report the same. */
const decided = new Map<string, string>();

const pop = (index: number): Daemon => cluster!.pops[index]!;
const get = (index: number, path: string, host = STALE) =>
  http({ url: `${pop(index).ready.http}${path}`, headers: { host }, timeoutMs: 30_000 });
const versionAt = async (index: number, path: string, host = STALE): Promise<number> => {
  const { body } = await get(index, path, host);
  return [1, 2, 3].find((version) => body.equals(bodyOf(path, version, origin.sizeOf(path)))) ?? 0;
};

async function statusOf(index: number): Promise<Status> {
  const status = await pop(index).rpc<Status>('status');
  const { height, header, stateHash, planHeight, planHash } = status.agreement;
  const reported = {
    [`header ${height}`]: header,
    [`state ${height}`]: stateHash,
    [`plan ${planHeight}`]: planHash,
  };
  for (const [what, hash] of Object.entries(reported)) {
    if (hash === null) continue;
    expect(decided.get(what) ?? hash, `${what} at PoP ${index}`).toBe(hash);
    decided.set(what, hash);
  }
  return status;
}
const all = Array.from({ length: SIZE }, (_, index) => index);
const others = (index: number) => all.filter((one) => one !== index);
const heightOf = async (index: number) => (await statusOf(index)).agreement.height;

/** Waits until these PoPs have decided `heights` more heights, in a roster of `members`. */
async function decideMore(which: readonly number[], members = SIZE, heights = 2): Promise<void> {
  const from = Math.max(...(await Promise.all(which.map(heightOf))));
  await until(`PoPs ${which} decide further heights`, async () => {
    const found = await Promise.all(which.map(statusOf));
    return found.every(
      ({ mode, agreement }) =>
        mode === 'agreed' && agreement.height >= from + heights && agreement.members === members,
    );
  });
}

/** Waits until all PoPs have reported the same height. `statusOf` checks that their hashes match. */
async function sameState(): Promise<void> {
  const seen = new Map<number, Set<number>>();
  await until('all PoPs report the same height', async () => {
    for (const index of all) {
      const height = await heightOf(index);
      seen.set(height, (seen.get(height) ?? new Set()).add(index));
    }
    return [...seen.values()].some(({ size }) => size === SIZE);
  });
}

const purge = (index: number, host: string, path: string) =>
  pop(index).rpc<{ complete: boolean; acknowledged: unknown[]; missing: { name: string }[] }>('purge', {
    url: `http://${host}${path}`,
    wait: true,
    timeoutMs: 60_000,
  });

beforeAll(async () => {
  origin = await startOrigin();
  origin.sizeOf = (path) => (path.startsWith('/large/') ? LARGE : 4_000);
  links = new Links();
  cluster = await startCluster(
    scratch((fn) => cleanups.push(fn)),
    SIZE,
    {
      origin: origin.url,
      links,
      epoch: '1s',
      site: `cutOff = "serve-stale"\nwarm = false\n[[sites]]\nid = "strict"\nhosts = ["${STRICT}"]\norigin = "${origin.url}"\ncutOff = "revalidate"\nwarm = false\n`,
    },
  );
  await cluster!.meshed();
});

afterAll(async () => {
  await Promise.all(cluster?.pops.map((one) => one.stop('SIGKILL')) ?? []);
  links.close();
  await origin.close();
  for (const cleanup of cleanups) cleanup();
});

const holds = async (index: number, path: string): Promise<boolean> => {
  const { replicas } = await pop(index).rpc<{ replicas: unknown[] }>('replicas', {
    prefix: `${STALE}${path}`,
  });
  return replicas.length > 0;
};

/** Requests resources from PoP 0 and returns the first that PoP 1 has not copied. */
async function missingAtSecond(prefix: string): Promise<string> {
  for (let n = 0; ; n += 1) {
    const path = `${prefix}/${n}`;
    expect(await versionAt(0, path)).toBe(1);
    if (!(await holds(1, path))) return path;
  }
}

/** Requests a large resource until its body is complete. A body may break off, but a complete one must be correct. */
async function servedWhole(index: number, path: string): Promise<void> {
  const response = await get(index, path).catch(() => undefined);
  if (response?.body.length === LARGE) expect(response.body.equals(bodyOf(path, 1, LARGE))).toBe(true);
  await until('it is served whole', async () => (await versionAt(index, path)) === 1);
}

/**
 * Requests a large resource from PoP 1, and calls `fault` with the sending PoP after the first megabyte. Retries with
 * another resource if PoP 1 had already mirrored it.
 */
async function faultInTransfer(
  prefix: string,
  fault: (sender: number) => void,
): Promise<{ readonly sender: number; readonly served: Promise<void> }> {
  for (;;) {
    const path = await missingAtSecond(prefix);
    const sending = Promise.withResolvers<number>();
    let received = 0;
    links.passing = (from, receiver, bytes) => {
      if (receiver !== 1) return;
      received += bytes;
      if (received <= 1_000_000) return;
      links.passing = () => undefined;
      fault(from);
      sending.resolve(from);
    };
    const served = servedWhole(1, path);
    const sender = await Promise.race([sending.promise, served.then(() => undefined)]);
    if (sender !== undefined) return { sender, served };
    // Otherwise the fault could strike while the next attempt is being prepared.
    links.passing = () => undefined;
  }
}

describe('A cluster with broken links and processes', () => {
  it('agrees and explains a decision while nothing is broken', async () => {
    await get(0, '/explained');
    await decideMore(all);
    await sameState();
    let steps: readonly { readonly step: string; readonly facts: Record<string, unknown> }[] = [];
    await until('the resource is decided on', async () => {
      ({ steps } = await pop(0).rpc<{ steps: typeof steps }>('explain', {
        resource: `http://${STALE}/explained`,
      }));
      return new Set(steps.filter(({ step }) => step === 'proposals').map(({ facts }) => facts.pop)).size > 2;
    });
    expect(steps.find(({ step }) => step === 'decision')?.facts).toMatchObject({
      height: expect.any(Number),
      hash: expect.stringMatching(/^[0-9a-f]{64}$/),
    });
  });

  it('keeps deciding while a partitioned PoP is degraded and serves under each site’s `cutOff` rule', async () => {
    for (const host of [STALE, STRICT])
      for (const index of all)
        await until('stored', async () => (await versionAt(index, '/page', host)) === 1);
    links.between([LAST], 'cut');
    await until('the cut is noticed', async () => {
      const found = await Promise.all(all.map(statusOf));
      return found.every(({ peers }, index) => peers.connected === (index === LAST ? 0 : SIZE - 2));
    });

    origin.versions.set('/page', 2);
    for (const host of [STALE, STRICT]) {
      const { acknowledged, missing } = await purge(0, host, '/page');
      expect(acknowledged).toHaveLength(SIZE - 1);
      expect(missing.map(({ name }) => name)).toEqual([`pop${LAST}`]);
      for (const index of others(LAST)) expect(await versionAt(index, '/page', host)).toBe(2);
    }
    // The partitioned PoP has missed the purge, so only the site that revalidates gets the new version.
    expect(await versionAt(LAST, '/page', STALE)).toBe(1);
    expect(await versionAt(LAST, '/page', STRICT)).toBe(2);

    await decideMore(others(LAST));
    const height = await heightOf(LAST);
    await until('it is degraded', async () => (await statusOf(LAST)).agreement.degraded);
    expect((await statusOf(LAST)).mode).toBe('degraded');
    expect(await heightOf(LAST)).toBe(height);
  });

  it('serves no purged content and converges after the partition heals', async () => {
    let reconciled = false;
    let asked = 0;
    links.between([LAST], 'open');
    await until('it is back', async () => {
      // `serve-stale` allows the purged version only until the PoP has reconciled its purges with a peer.
      const version = await versionAt(LAST, '/page', STALE);
      if (reconciled) {
        asked += 1;
        expect(version, 'served after the heal').toBe(2);
      }
      const { peers, mode, lacks } = await statusOf(LAST);
      reconciled ||= peers.connected > 0 && !lacks.some((problem) => problem.includes('purges'));
      return asked > 2 && mode === 'agreed';
    });
    await decideMore(all);
    await sameState();
  });

  it('degrades in a split without a quorum, then spreads purges and resumes after it heals', async () => {
    const [some, rest] = [all.slice(2), all.slice(0, 2)];
    for (const index of all) await until('stored', async () => (await versionAt(index, '/side')) === 1);
    links.between(some, 'cut');
    await until('the cut is noticed', async () => {
      const found = await Promise.all(all.map(statusOf));
      return found.every(({ peers }) => peers.connected === 1);
    });

    origin.versions.set('/side', 2);
    const { acknowledged, missing } = await purge(some[0]!, STALE, '/side');
    expect(acknowledged).toHaveLength(2);
    expect(missing.map(({ name }) => name).sort()).toEqual(rest.map((index) => `pop${index}`));
    for (const index of some) expect(await versionAt(index, '/side')).toBe(2);
    for (const index of rest) expect(await versionAt(index, '/side')).toBe(1);
    await until('both parts are degraded', async () =>
      (await Promise.all(all.map(statusOf))).every(
        ({ mode, lacks }) => mode === 'degraded' && lacks.some((lack) => lack.includes('three epochs')),
      ),
    );
    const heights = await Promise.all(all.map(heightOf));

    links.between(some, 'open');
    const renewed = new Set<number>();
    await until('all PoPs serve the new version', async () => {
      for (const index of all) {
        const version = await versionAt(index, '/side');
        if (version === 2) renewed.add(index);
        // A PoP must never return to the old version.
        else expect(renewed.has(index), `PoP ${index} served the purged version`).toBe(false);
      }
      return renewed.size === SIZE;
    });
    await cluster!.meshed();
    await decideMore(all);
    await sameState();
    expect(Math.min(...(await Promise.all(all.map(heightOf))))).toBeGreaterThan(Math.max(...heights));
  });

  it('converges after a PoP is killed and restarted', async () => {
    await pop(2).stop('SIGKILL');
    await decideMore(others(2));
    await cluster!.restart(2);
    await cluster!.meshed();
    await decideMore(all);
    await sameState();
  });

  it('removes a PoP from the roster on shutdown and readmits it after a restart', async () => {
    expect(await pop(3).stop('SIGTERM')).toBe(0);
    await decideMore(others(3), SIZE - 1);
    await cluster!.restart(3);
    await cluster!.meshed();
    await decideMore(all);
    await sameState();
  });

  it('serves a whole body although links break during its transfer', async () => {
    try {
      await (await faultInTransfer('/large/cut', () => links.between([1], 'cut'))).served;
    } finally {
      links.between([1], 'open');
    }
    await cluster!.meshed();
  });

  it('completes a transfer and keeps deciding while the sending PoP is frozen', async () => {
    const { sender, served } = await faultInTransfer('/large/frozen', (from) => {
      pop(from).process.kill('SIGSTOP');
    });
    try {
      await Promise.all([served, decideMore(others(sender))]);
    } finally {
      pop(sender).process.kill('SIGCONT');
    }
    await decideMore(all);
    await sameState();
  });
});
