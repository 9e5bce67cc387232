import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { afterAll, describe, expect, it } from 'vitest';
import { inspectChain } from '../../../node/http/tls/chain.ts';
import { holdingTable } from '../../../node/http/tls/holding-table.ts';
import type { SiteCertificate } from '../../../protocol/certificates/certificate.ts';
import { CERTIFICATE_KEY_PROTOCOL, CERTIFICATES_PROTOCOL } from '../../../protocol/certificates/messages.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { Issuer } from '../../acme/issuer.ts';
import { Cluster, DAY, HOUR, MINUTE, SITE, type TestPop } from './cluster.ts';

type Three = [TestPop, TestPop, TestPop];
const orderers = ({ orders }: Cluster) => orders.map(({ pop }) => pop);
const minutesOf = ({ orders }: Cluster) => orders.map(({ at }) => Math.round((at - orders[0]!.at) / MINUTE));
const NO_ANSWER = new PresageError('ACME_HTTP_CHALLENGE', 'HTTP-01 failed: no answer');

/** Returns a cluster whose certificates last `lifetimeMs`, a minute after its start. */
async function shortLived(count: number, lifetimeMs = 3 * DAY): Promise<Cluster> {
  const cluster = new Cluster(count);
  cluster.lifetimeMs = lifetimeMs;
  for (const pop of cluster.pops) await cluster.start(pop);
  await cluster.run(MINUTE);
  return cluster;
}

describe('The first certificate', () => {
  it('takes one order, also if the PoPs start one after another with the first-ranked last', async () => {
    const cluster = new Cluster(5);
    for (const pop of cluster.pops.toReversed()) {
      await cluster.start(pop);
      await cluster.run(6_000);
    }
    await cluster.run(HOUR);
    expect(orderers(cluster)).toEqual(['pop0']);
    expect(cluster.ids()).toEqual([expect.any(String)]);
  });

  it('is ordered at once by a PoP without peers', async () => {
    const cluster = new Cluster(1);
    await cluster.start(cluster.pops[0]!);
    expect(cluster.problems(cluster.pops[0]!)).toEqual([expect.stringContaining('has not been issued yet')]);
    await cluster.run(6_000);
    expect(cluster.problems(cluster.pops[0]!)).toEqual([]);
  });

  it('comes from the next PoP if the first one never starts, and reaches that one later', async () => {
    const cluster = new Cluster(3);
    for (const pop of cluster.pops.slice(1)) await cluster.start(pop);
    await cluster.run(MINUTE);
    await cluster.start(cluster.pops[0]!);
    await cluster.run(1_000);
    expect(cluster.ids()).toEqual([expect.any(String)]);
    await cluster.run(HOUR);
    expect(orderers(cluster)).toEqual(['pop1']);
  });

  it('comes from the next PoP if the first one is killed while it orders', async () => {
    const cluster = new Cluster(3);
    for (const pop of cluster.pops) await cluster.start(pop);
    await cluster.run(2_000);
    cluster.kill(cluster.pops[0]!);
    await cluster.run(10_000);
    expect(orderers(cluster)).toEqual(['pop0', 'pop1']);
    expect(cluster.ids()).toEqual([expect.any(String)]);
  });

  it('comes from the next PoP after two turns if the first one never finishes', async () => {
    const cluster = new Cluster(3);
    cluster.pops[0]!.hangs = true;
    for (const pop of cluster.pops) await cluster.start(pop);
    await cluster.run(HOUR);
    expect(orderers(cluster)).toEqual(['pop0', 'pop1']);
    expect(minutesOf(cluster)).toEqual([0, 20]);
  });

  it('is the same on both sides after a partition in which both ordered', async () => {
    const cluster = new Cluster(3);
    cluster.pops[2]!.isCutOff = true;
    for (const pop of cluster.pops) await cluster.start(pop);
    await cluster.run(MINUTE);
    expect(cluster.ids()).toHaveLength(2);
    cluster.pops[2]!.isCutOff = false;
    await cluster.run(2 * HOUR);
    expect(cluster.ids()).toHaveLength(1);
    expect(cluster.orders).toHaveLength(2);
  });
});

describe('A renewal', () => {
  it('starts after two thirds of the life, and only the account that ordered names its predecessor', async () => {
    const cluster = await shortLived(3);
    const first = cluster.held(cluster.pops[0]!)!;
    await cluster.run(3 * DAY);
    cluster.kill(cluster.pops[0]!);
    await cluster.run(2 * DAY);
    expect(orderers(cluster)).toEqual(['pop0', 'pop0', 'pop1']);
    expect(minutesOf(cluster)).toEqual([0, 2 * 1440, 4 * 1440]);
    expect(cluster.orders.map(({ replaces }) => replaces)).toEqual([undefined, first.certificate, undefined]);
    expect(cluster.revoked).toEqual([]);
  });

  it('follows a window that the authority moves up', async () => {
    const cluster = await Cluster.started(3);
    const [first] = cluster.ids();
    const window = { start: cluster.now + DAY, end: cluster.now + DAY + HOUR };
    cluster.windowOf = (id) => (id === first ? window : undefined);
    await cluster.run(2 * DAY);
    expect(orderers(cluster)).toEqual(['pop0', 'pop0']);
    expect(cluster.orders[1]!.at).toBeGreaterThanOrEqual(window.start);
    expect(cluster.orders[1]!.at).toBeLessThanOrEqual(window.end + 1_000);
  });

  it('takes one order if all PoPs return long after it was due', async () => {
    const cluster = await Cluster.started(4);
    for (const pop of cluster.pops) cluster.kill(pop);
    await cluster.run(100 * DAY);
    for (const pop of cluster.pops) await cluster.start(pop);
    expect(cluster.problems(cluster.pops[1]!)).toEqual([expect.stringContaining('has expired')]);
    await cluster.run(HOUR);
    expect(cluster.orders).toHaveLength(2);
    expect(cluster.pops.flatMap(cluster.problems)).toEqual([]);
  });

  it.each([
    ['names', 'hosts = ["www.example.test", "new.example.test"]', undefined],
    ['authority', '', 'https://other.test/dir'],
  ])('follows a change of the %s at once', async (_, site, directory) => {
    const cluster = await Cluster.started(3);
    const [first] = cluster.ids();
    cluster.sign(site, directory);
    await cluster.run(0);
    expect(cluster.pops[1]!.process!.holdings.served()).toMatchObject([{ names: ['www.example.test'] }]);
    await cluster.run(MINUTE);
    expect(cluster.orders).toHaveLength(2);
    expect(cluster.ids()).toEqual([expect.not.stringMatching(first!)]);
  });

  it.each([1, 2, 3])(
    'leaves no PoP with an expired certificate under random crashes, seed %i',
    async (seed) => {
      const random = seededRandom(seed);
      const cluster = await shortLived(4, 6 * HOUR);
      for (let step = 0; step < 60; step++) {
        const pop = cluster.pops[random.uint32() % 4]!;
        if (!pop.process) await cluster.start(pop);
        else if (cluster.pops.filter(({ process }) => process).length > 1) cluster.kill(pop);
        await cluster.run(MINUTE + random.float() * HOUR);
        const running = cluster.pops.filter(({ process }) => process);
        expect(running.filter((one) => cluster.held(one)!.notAfter <= cluster.now)).toEqual([]);
      }
      expect(cluster.orders.length).toBeLessThanOrEqual(
        (cluster.now - cluster.orders[0]!.at) / (4 * HOUR) + 2,
      );
    },
  );
});

describe('A failing order', () => {
  it('is repeated at growing intervals that survive crashes, with both kinds of challenge', async () => {
    const cluster = new Cluster(1);
    const [pop] = cluster.pops as Three;
    cluster.failure = NO_ANSWER;
    for (let crashes = 0; crashes < 10; crashes++) {
      await cluster.start(pop);
      await cluster.run(7 * MINUTE);
      cluster.kill(pop);
    }
    expect(minutesOf(cluster)).toEqual([0, 2, 6, 14, 30, 62]);
    expect(cluster.orders.map(({ prefersHttp }) => prefersHttp)).toEqual([
      false,
      true,
      false,
      true,
      false,
      true,
    ]);
  });

  it('is not repeated at each start of a PoP that crashes while it orders', async () => {
    const cluster = new Cluster(1);
    for (let crashes = 0; crashes < 100; crashes++) {
      await cluster.start(cluster.pops[0]!);
      await cluster.run(1_000);
      cluster.kill(cluster.pops[0]!);
    }
    expect(cluster.orders).toHaveLength(1);
  });

  it('keeps its delay through a restart, after which the window of the authority is unknown at first', async () => {
    const cluster = await Cluster.started(1);
    cluster.windowOf = () => ({ start: 0, end: 1 });
    cluster.failure = new PresageError('ACME_RATE_LIMITED', 'too many', { retryAfterMs: DAY });
    await cluster.run(7 * HOUR);
    cluster.kill(cluster.pops[0]!);
    await cluster.start(cluster.pops[0]!);
    await cluster.run(HOUR);
    expect(cluster.orders).toHaveLength(2);
  });

  it('waits as long as the authority demands, unless the names change', async () => {
    const cluster = new Cluster(1);
    cluster.failure = new PresageError('ACME_RATE_LIMITED', 'too many', { retryAfterMs: 5 * HOUR });
    await cluster.start(cluster.pops[0]!);
    await cluster.run(6 * HOUR);
    cluster.sign('hosts = ["new.example.test"]');
    await cluster.run(MINUTE);
    expect(minutesOf(cluster)).toEqual([0, 300, 360]);
  });

  it('is a problem on all PoPs, which keep the old certificate until one of them succeeds', async () => {
    const cluster = await Cluster.started(3);
    const before = cluster.ids();
    cluster.windowOf = (id) => (id === before[0] ? { start: 0, end: 1 } : undefined);
    cluster.failure = NO_ANSWER;
    await cluster.run(6 * HOUR + 5 * MINUTE);
    const problem =
      'the certificate of site www has 89 days left and could not be renewed (at pop0, HTTP-01 failed, no answer): ' +
      NO_ANSWER.remedy;
    expect(cluster.pops.map(cluster.problems)).toEqual([[problem], [problem], [problem]]);
    await cluster.run(HOUR);
    expect(new Set(orderers(cluster)).size).toBe(3);
    expect(cluster.ids()).toEqual(before);
    cluster.failure = undefined;
    await cluster.run(3 * HOUR);
    expect(cluster.pops.flatMap(cluster.problems)).toEqual([]);
    expect(cluster.ids()).toEqual([expect.not.stringMatching(before[0]!)]);
  });
});

describe('A private key', () => {
  const call = { deadlineMs: 1_000 };

  it('is not sent to a PoP outside allow, which learns nothing about it either', async () => {
    const cluster = await Cluster.started(3, 'allow = ["pop1", "pop2"]');
    const [outside, inside] = cluster.pops as Three;
    const { streams } = outside.process!;
    const report = { site: SITE, issued: undefined, isOrdering: false, fault: undefined };
    const replies = Promise.all([
      streams.call(inside.id, CERTIFICATE_KEY_PROTOCOL, SITE, call),
      streams.call(inside.id, CERTIFICATES_PROTOCOL, [report], call),
    ]);
    await cluster.run(1_000);
    expect(await replies).toEqual([undefined, []]);
    expect(orderers(cluster)).toEqual(['pop1']);
    expect(outside.disk.size).toBe(0);
  });

  it('is stored so that only the key of its PoP opens it', async () => {
    const cluster = await Cluster.started(2);
    const [pop, other] = cluster.pops as Three;
    const record = pop.disk.get(SITE)!;
    expect(Buffer.from(record).includes(cluster.held(pop)!.key.split('\n')[1]!)).toBe(false);
    expect(holdingTable(pop.key).decode(record).current).toEqual(cluster.held(pop));
    expect(() => holdingTable(other.key).decode(record)).toThrow(PresageError);
  });

  it('is replaced when a PoP is revoked, and all unexpired certificates that it knew are revoked', async () => {
    const cluster = await shortLived(3);
    const known = cluster.ids();
    await cluster.run(2 * DAY + HOUR);
    known.push(...cluster.ids());
    cluster.revoke(cluster.pops[0]!);
    cluster.kill(cluster.pops[0]!);
    await cluster.run(MINUTE);
    expect(orderers(cluster)).toEqual(['pop0', 'pop0', 'pop1']);
    expect(cluster.revoked.toSorted()).toEqual(known.toSorted());
    expect(known).not.toContain(cluster.ids()[0]);
  });

  it('is not revoked before its successor exists, and a failed revocation is a problem until it succeeds', async () => {
    const cluster = await Cluster.started(2, 'allow = ["pop0", "pop1"]');
    const [pop] = cluster.pops as Three;
    const [first] = cluster.ids();
    cluster.failure = NO_ANSWER;
    cluster.sign('allow = ["pop0"]');
    await cluster.run(MINUTE);
    expect(cluster.problems(pop)).toEqual([expect.stringContaining('a former PoP may have its key')]);
    cluster.failure = undefined;
    pop.process!.holdings.watch(() => {
      cluster.failure = new PresageError('ACME_UNREACHABLE');
    });
    await cluster.run(5 * MINUTE);
    expect(cluster.problems(pop)).toEqual([expect.stringContaining('could not be revoked')]);
    cluster.failure = undefined;
    await cluster.run(2 * HOUR);
    expect([cluster.revoked, cluster.problems(pop)]).toEqual([[first], []]);
  });

  it('is revoked at once after the operator has ordered its successor', async () => {
    const cluster = await Cluster.started(2);
    const before = cluster.ids();
    cluster.failure = new PresageError('ACME_RATE_LIMITED', 'too many', { retryAfterMs: DAY });
    cluster.sign('allow = ["pop0"]');
    await cluster.run(MINUTE);
    cluster.failure = undefined;
    cluster.pops[0]!.writeMs = 10;
    const { renewer, holdings } = cluster.pops[0]!.process!;
    const wanted = holdings.wanted.get(SITE)!;
    await Promise.all([
      renewer.ask<void>((reply) => ({ type: 'order', wanted, reply }), MINUTE),
      cluster.run(MINUTE),
    ]);
    expect(cluster.revoked).toEqual(before);
  });

  it('reaches a PoP that joins allow without an order, and is replaced and deleted when that PoP leaves', async () => {
    const cluster = await Cluster.started(3, 'allow = ["pop0", "pop1"]');
    const guest = cluster.pops[2]!;
    cluster.sign('allow = ["pop0", "pop1", "pop2"]');
    await cluster.run(MINUTE);
    const [first] = cluster.ids();
    expect([cluster.held(guest)?.id, cluster.orders.length]).toEqual([first, 1]);
    cluster.sign('allow = ["pop0", "pop1"]');
    await cluster.run(MINUTE);
    expect([cluster.orders.length, cluster.revoked, guest.disk.size]).toEqual([2, [first], 0]);
  });

  it('does not reach an excluded PoP through one that has not got the new charter yet', async () => {
    const cluster = await Cluster.started(3);
    const [first, late, excluded] = cluster.pops as Three;
    const before = cluster.ids();
    cluster.sign('allow = ["pop0", "pop1"]', undefined, [first]);
    await cluster.run(2 * HOUR);
    expect(cluster.ids([late, excluded])).toEqual(before);
    cluster.follow([late]);
    await cluster.run(2 * HOUR);
    expect(cluster.ids([first, late])).toEqual([expect.not.stringMatching(before[0]!)]);
    expect([cluster.ids([excluded]), cluster.orders.length]).toEqual([before, 2]);
  });
});

describe('A certificate from a peer', () => {
  const trusted = new Issuer();
  const system = getCACertificates();
  setDefaultCACertificates([trusted.root]);
  afterAll(() => setDefaultCACertificates(system));
  const names = ['www.example.test'];
  const offer = (issuer: Issuer, now: number, own = names) => {
    const pair = { ...issuer.issue({ names: own, notBefore: now, notAfter: now + DAY }), names: own };
    return { ...pair, ...inspectChain(pair, now) };
  };

  it.each<[string, boolean, (now: number) => Partial<SiteCertificate>]>([
    ['is later', true, (now) => offer(trusted, now)],
    ['has an untrusted root', false, (now) => offer(new Issuer(), now)],
    ['has another key', false, (now) => ({ ...offer(trusted, now), key: offer(trusted, now).key })],
    ['lacks a name', false, (now) => ({ ...offer(trusted, now, ['other.test']), names })],
    ['is not valid yet', false, (now) => offer(trusted, now + DAY)],
    ['is older than it claims', false, (now) => ({ ...offer(trusted, now - HOUR), notBefore: now })],
    ['is no certificate', false, (now) => ({ ...offer(trusted, now), certificate: 'text' })],
    [
      'has a trusted root that did not sign it',
      false,
      (now) => {
        const forged = offer(new Issuer(), now);
        return { ...forged, certificate: forged.certificate + trusted.root };
      },
    ],
    [
      'claims to be younger than a future revocation',
      false,
      (now) => ({ ...offer(trusted, now), audience: { allow: ['*'], charter: 1, revocations: 9 } }),
    ],
  ])('that %s replaces a trusted one: %s', async (_, isTaken, change) => {
    const cluster = new Cluster(2);
    cluster.issuer = trusted;
    const [honest, sender] = cluster.pops as Three;
    for (const pop of cluster.pops) await cluster.start(pop);
    await cluster.run(MINUTE);
    const before = cluster.held(honest)!;
    const offered = { ...before, ...change(cluster.now) };
    const { holdings } = sender.process!;
    holdings.install(holdings.wanted.get(SITE)!, offered);
    await cluster.run(2 * HOUR);
    expect(cluster.held(honest)!.id).toBe(isTaken ? offered.id : before.id);
  });
});
