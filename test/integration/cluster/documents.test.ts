import { copyFile, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { INTENSITY } from '../../../actors/supervision/intensity.ts';
import { fromPem } from '../../../node/cluster/files.ts';
import { createFounders, revoke } from '../../../node/cluster/issue.ts';
import { DOCUMENT_PROTOCOL } from '../../../protocol/cluster/charter/messages.ts';
import { type CharterTerms, openTerms } from '../../../protocol/cluster/charter/terms.ts';
import { issueRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import { decodeOperation, encodeOperation } from '../../../protocol/consensus/decision/roster.ts';
import { settled } from '../../support/step-clock.ts';
import { DocumentCluster, type DocumentPop, NOTHING } from './pops.ts';

let directory: string;
let cluster: DocumentCluster;
const NAMES = ['a', 'b', 'c'];

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-documents-'));
  cluster = await DocumentCluster.found(directory, NAMES);
  for (const name of NAMES) await cluster.charter(name, 1);
});
afterEach(async () => {
  await cluster.stop();
  await rm(directory, { recursive: true });
});

const version = (pop: DocumentPop) => pop.documents.charters.terms().version;
/** Returns the terms of the charter that a PoP proposed last. */
function proposedTerms({ proposed, identity }: DocumentPop): CharterTerms | undefined {
  const last = proposed.filter(({ purpose }) => purpose === 'charter').at(-1);
  const operation = last && decodeOperation(last.operation);
  if (operation?.kind !== 'charter') return undefined;
  const { operatorKey, genesis } = identity.cluster!;
  return openTerms(operation.terms, operatorKey, genesis);
}
const site = (id: string) => `[[sites]]\nid = "${id}"\nhosts = ["${id}.example"]\norigin = "http://o"`;

describe('A charter that adds a feature', () => {
  const FEATURE = 'sites.shareCookies';
  const WITH_FEATURE = `${site('shop')}\nshareCookies = true`;
  const reads = (pop: DocumentPop, ...features: string[]) =>
    cluster.profiles.set(pop.identity.self, { release: '1.0.0', protocols: [], features });

  /** Decides version 1, and writes version 2 to the file of the first PoP. */
  async function prepare() {
    const [a, b, c] = await Promise.all(NAMES.map((name) => cluster.start(name)));
    const roster = [a!, b!, c!].map(({ identity }) => identity.self);
    const decision = { ...NOTHING, roster, charter: a!.documents.charters.terms() };
    a!.documents.decided(decision);
    await cluster.charter('a', 2, WITH_FEATURE);
    return { a: a!, b: b!, c: c!, decision };
  }

  it('waits for a running PoP that cannot read it, and blocks no later version', async () => {
    const { a, b, c } = await prepare();
    reads(b);
    reads(c, FEATURE);
    await a.documents.reread();
    await cluster.clock.advance(20_000);
    const lacking = [b.identity.self];
    expect(a.documents.withheldCharter()).toEqual({ version: 2, features: [FEATURE], lacking });
    expect([version(a), proposedTerms(a)]).toEqual([1, undefined]);

    reads(b, FEATURE);
    await cluster.clock.advance(20_000);
    expect([proposedTerms(a)?.version, a.documents.charters.featuresInUse()]).toEqual([2, [FEATURE]]);

    reads(b);
    await cluster.charter('a', 3, WITH_FEATURE);
    await a.documents.reread();
    expect(proposedTerms(a)?.version).toBe(3);
  });

  it('does not wait for dead members', async () => {
    const { a } = await prepare();
    await a.documents.reread();
    await cluster.clock.advance(4_000);
    expect(version(a)).toBe(2);
  });

  it('does not take effect through a restart', async () => {
    const { a, b, c, decision } = await prepare();
    await a.close();
    reads(b);
    reads(c, FEATURE);
    const again = await cluster.start('a');
    again.documents.decided(decision);
    await cluster.clock.advance(20_000);
    expect([version(again), proposedTerms(again)]).toEqual([1, undefined]);
    reads(b, FEATURE);
    await cluster.clock.advance(20_000);
    expect(version(again)).toBe(2);
  });

  it('is not spread by a new PoP that has no other', async () => {
    const { a, c } = await prepare();
    await cluster.charter('b', 2, WITH_FEATURE);
    await cluster.stop();
    cluster.spreads = true;
    reads(a);
    const [b, again] = [await cluster.start('b'), await cluster.start('c')];
    await cluster.clock.advance(20_000);
    expect([version(b), version(again)]).toEqual([2, 1]);
    reads(a, FEATURE);
    await cluster.clock.advance(20_000);
    expect(b.documents.standingOf(c.identity.self)?.charter.version).toBe(2);
  });
});

describe('Without a decision', () => {
  beforeEach(() => {
    cluster.spreads = true;
  });

  it('a charter takes effect at once, reaches the peers, and stays after a restart', async () => {
    const [a, b] = [await cluster.start('a'), await cluster.start('b')];
    await cluster.charter('a', 2, site('films'));
    await a.documents.reread();
    expect(version(a)).toBe(2);
    await cluster.clock.advance(1_000);
    expect(a.documents.standingOf(b.identity.self)).toEqual(a.documents.standing());
    await cluster.stop();

    const [again, c] = [await cluster.start('b'), await cluster.start('c')];
    await cluster.clock.advance(1_000);
    expect(again.documents.standingOf(c.identity.self)).toEqual(a.documents.standing());
    expect(c.documents.charters.current().sites.map(({ id }) => id)).toEqual(['films']);
  });

  it('PoPs choose the same of two charters with one version, until the cluster decides for the other', async () => {
    await cluster.charter('b', 1, site('other'));
    cluster.spreads = false;
    const pops = [await cluster.start('a'), await cluster.start('b')];
    const hashes = () => pops.map(({ documents }) => documents.charters.terms().hash);
    const [lower, higher] = pops
      .map(({ documents }) => documents.charters.terms())
      .sort((one, other) => (one.hash < other.hash ? -1 : 1));
    cluster.spreads = true;
    pops[0]!.exchange.spread();
    await cluster.clock.advance(1_000);
    expect(hashes()).toEqual([higher?.hash, higher?.hash]);
    for (const { documents } of pops) documents.decided({ ...NOTHING, charter: lower! });
    await cluster.clock.advance(60_000);
    expect(hashes()).toEqual([lower?.hash, lower?.hash]);
  });

  it('a forged charter changes nothing', async () => {
    const a = await cluster.start('a');
    const forged = fromPem('CHARTER', await readFile(await cluster.charter('b', 2), 'utf8'), 'b');
    const charter = forged.map((byte, at) => (at === forged.length - 3 ? byte ^ 1 : byte));
    expect(() => a.documents.take({ charter })).toThrow('signed hash');
    expect(version(a)).toBe(1);
  });
});

describe('ActiveCharter', () => {
  it('distributes a decided charter to all PoPs, which keep it across restarts', async () => {
    const [a, b, c] = await Promise.all(NAMES.map((name) => cluster.start(name)));
    for (const pop of [a!, b!, c!]) pop.documents.decided(NOTHING);
    const first = proposedTerms(a!)!;
    expect(first.version).toBe(1);
    for (const pop of [a!, b!, c!]) pop.documents.decided({ ...NOTHING, charter: first });
    await cluster.charter('a', 2, site('films'));
    await a!.documents.reread();
    const second = proposedTerms(a!)!;
    expect(second.version).toBe(2);

    const seen: number[] = [];
    b!.documents.charters.watch((charter, terms) => seen.push(charter.version, terms.version));
    for (const pop of [a!, b!]) pop.documents.decided({ ...NOTHING, charter: second });
    expect(version(a!)).toBe(2);
    await cluster.clock.advance(20_000);
    expect(seen).toEqual([2, 2]);
    expect(b!.documents.charters.current().sites.map(({ id }) => id)).toEqual(['films']);

    // c must fetch the charter from b, which has it only from a.
    await a!.close();
    c!.documents.decided({ ...NOTHING, charter: second });
    await cluster.clock.advance(20_000);
    expect(version(c!)).toBe(2);
    await c!.close();
    const again = await cluster.start('c');
    expect(version(again)).toBe(2);
    again.documents.decided({ ...NOTHING, charter: second });
    expect(again.proposed).toEqual([]);
  });

  it('rejects wrong documents and retries until a peer sends the decided charter', async () => {
    const [a, b, c] = await Promise.all(NAMES.map((name) => cluster.start(name)));
    const foreign = await readFile(await cluster.charter('c', 9), 'utf8');
    cluster.lies.set(c!.identity.self, () =>
      DOCUMENT_PROTOCOL.reply.encode(fromPem('CHARTER', foreign, 'c')),
    );
    cluster.lies.set(a!.identity.self, () => DOCUMENT_PROTOCOL.reply.encode(undefined));
    await cluster.charter('a', 2);
    await a!.documents.reread();
    a!.documents.decided(NOTHING);
    b!.documents.decided({ ...NOTHING, charter: proposedTerms(a!)! });
    await cluster.clock.advance(20_000);
    expect(b!.documents.charters.missingVersion()).toBe(2);
    expect(version(b!)).toBe(1);
    expect(b!.metrics.counts.get('errors_total CHARTER_INVALID')).toBeGreaterThan(0);
    cluster.lies.clear();
    await cluster.clock.advance(20_000);
    expect(b!.documents.charters.missingVersion()).toBeUndefined();
    expect(version(b!)).toBe(2);
  });

  it('stops fetching a missing charter when the PoP shuts down', async () => {
    const a = await cluster.start('a');
    const charter = { ...a.documents.charters.terms(), version: 2, hash: 'ab'.repeat(32) };
    a.documents.decided({ ...NOTHING, charter });
    expect(a.documents.charters.missingVersion()).toBe(2);
    await a.close();
    await cluster.clock.advance(20_000);
    expect(a.documents.charters.missingVersion()).toBeUndefined();
  });

  it('prefers the decided charter to another with the same version', async () => {
    const [a, b] = await Promise.all(['a', 'b'].map((name) => cluster.start(name)));
    a!.documents.decided(NOTHING);
    const first = proposedTerms(a!)!;
    await cluster.charter('b', 1, site('other'));
    await b!.documents.reread();
    expect(b!.errors.join()).toContain('raise the version');
    expect(b!.documents.charters.terms().hash).toBe(first.hash);
    await b!.close();
    // After the restart, b uses its own file until it sees the decision.
    const again = await cluster.start('b');
    expect(again.documents.charters.terms().hash).not.toBe(first.hash);
    again.documents.decided({ ...NOTHING, charter: first });
    await cluster.clock.advance(20_000);
    expect(again.documents.charters.terms().hash).toBe(first.hash);
    expect(proposedTerms(again)).toBeUndefined();
  });

  it('ignores an unreadable file, and an older one', async () => {
    const a = await cluster.start('a');
    const before = await readFile(a.charterFile);
    await cluster.charter('a', 2);
    await a.documents.reread();
    await rm(a.charterFile);
    await a.documents.reread();
    expect(a.errors.join()).toContain('cannot be read');
    await writeFile(a.charterFile, before);
    await a.documents.reread();
    expect(version(a)).toBe(2);
  });

  it('applies a new epoch and horizon only after a restart', async () => {
    const a = await cluster.start('a');
    a.documents.decided(NOTHING);
    await cluster.charter('a', 2, 'epoch = "7s"\nhorizon = "1h"');
    await a.documents.reread();
    a.documents.decided({ ...NOTHING, charter: proposedTerms(a)! });
    expect(a.documents.charters.current()).toMatchObject({
      version: 2,
      epochMs: 30_000,
      horizonMs: 7_200_000,
    });
    expect(a.documents.charters.needsRestart).toBe(true);
    await settled();
    await a.close();
    const again = await cluster.start('a');
    expect(again.documents.charters.current()).toMatchObject({ epochMs: 7_000, horizonMs: 3_600_000 });
    expect(again.documents.charters.needsRestart).toBe(false);
  });

  it('activates a newer file immediately if there are no founders', async () => {
    const a = await cluster.start('a', { founders: false });
    await cluster.charter('a', 2);
    await a.documents.reread();
    expect(version(a)).toBe(2);
  });
});

describe('Founders', () => {
  it('fetches, verifies and stores a list that is not configured', async () => {
    const c = await cluster.start('c', { founders: false });
    const seen: number[] = [];
    c.documents.founders.watch(({ founders }) => void seen.push(founders.length));
    const b = await cluster.start('b');
    cluster.lies.set(b.identity.self, (honest) => honest.map((byte, at) => (at === 300 ? byte ^ 1 : byte)));
    await cluster.clock.advance(30_000);
    expect(c.documents.founders.cluster()).toBeUndefined();
    expect(c.metrics.counts.get('errors_total FOUNDERS_INVALID')).toBeGreaterThan(0);
    cluster.lies.clear();
    await cluster.clock.advance(30_000);
    expect(c.documents.founders.cluster()).toEqual(b.identity.cluster);
    expect(seen).toEqual([3]);
    await settled();
    await c.close();
    await b.close();
    const again = await cluster.start('c', { founders: false });
    expect(again.documents.founders.cluster()).toEqual(b.identity.cluster);
  });

  it('reports a peer with a different list only until the first decision', async () => {
    const a = await cluster.start('a');
    const file = join(directory, 'a', 'a.pem');
    await createFounders(cluster.operator, [file], { path: join(directory, 'other.pem') });
    const b = await cluster.start('b', { founders: join(directory, 'other.pem') });
    const c = await cluster.start('c');
    c.documents.decided(NOTHING);
    await cluster.clock.advance(100_000);
    expect([a, b, c].map(({ documents }) => documents.founders.disputed)).toEqual([true, true, false]);
    expect(a.errors.join()).toContain('a different list of founders');
    a.documents.decided(NOTHING);
    expect(a.documents.founders.disputed).toBe(false);
  });
});

describe('The actor for documents', () => {
  const fail = ({ exchange }: DocumentPop) =>
    exchange.after(0, () => {
      throw new Error('a bug');
    });

  it('continues to serve, to fetch and to wait after a failure', async () => {
    const [a, b] = [await cluster.start('a'), await cluster.start('b')];
    await cluster.charter('a', 2);
    await a.documents.reread();
    a.documents.decided(NOTHING);
    cluster.lies.set(a.identity.self, () => DOCUMENT_PROTOCOL.reply.encode(undefined));
    b.documents.decided({ ...NOTHING, charter: proposedTerms(a)! });
    const began = cluster.clock.now();
    const fired: number[] = [];
    b.exchange.after(5_000, () => fired.push(cluster.clock.now() - began));
    await cluster.clock.advance(2_000);
    for (const pop of [a, b]) fail(pop);
    await cluster.clock.advance(2_000);
    expect([a, b].map(({ metrics }) => metrics.counts.get('actor_restarts_total documents'))).toEqual([1, 1]);
    expect(version(b)).toBe(1);
    cluster.lies.clear();
    await cluster.clock.advance(20_000);
    expect([version(b), fired]).toEqual([2, [5_000]]);
  });

  it('fails the PoP at the restart limit', async () => {
    const a = await cluster.start('a');
    for (let failures = 0; failures <= INTENSITY.restarts; failures += 1) {
      expect(a.errors).not.toContain('ACTOR_FAILED');
      fail(a);
      await cluster.clock.advance(1);
    }
    expect(a.errors).toContain('ACTOR_FAILED');
  });
});

describe('Revocations', () => {
  it('finds revocations.pem beside the charter on reload and at the next start', async () => {
    const [a, b] = await Promise.all(['a', 'b'].map((name) => cluster.start(name)));
    await a!.documents.reread();
    expect(a!.revoked).toEqual([]);
    const { path } = await revoke(cluster.operator, [b!.identity.self], { now: 1 });
    for (const name of ['a', 'c']) await copyFile(path, join(directory, name, 'revocations.pem'));
    await a!.documents.reread();
    expect(a!.revoked).toHaveLength(1);
    expect((await cluster.start('c')).identity.membership?.revocations).toEqual(a!.revoked[0]);
  });

  it('proposes a loaded list, which other PoPs fetch once after the decision', async () => {
    const path = join(directory, 'revocations.pem');
    const [a, b] = await Promise.all(['a', 'b'].map((name) => cluster.start(name)));
    await revoke(cluster.operator, [a!.identity.self], { now: 1 });
    const c = await cluster.start('c', { revocations: path });
    c.documents.decided(NOTHING);
    await c.documents.reread();
    const ban = c.proposed.find(({ purpose }) => purpose === 'ban');
    expect(decodeOperation(ban!.operation).kind).toBe('ban');
    expect(c.documents.revocations.operationFor(1, 3)).toBeUndefined();
    expect(b!.revoked).toEqual([]);
    b!.documents.decided({ ...NOTHING, banned: 1 });
    await cluster.clock.advance(20_000);
    expect(b!.revoked).toHaveLength(1);
    b!.documents.decided({ ...NOTHING, banned: 1 });
    await cluster.clock.advance(20_000);
    expect(b!.revoked).toHaveLength(1);
  });

  it('does not propose a list that is too long for an operation', async () => {
    const a = await cluster.start('a');
    const revoked = Array.from({ length: 500 }, () => ({
      pop: a.identity.self,
      at: Date.now(),
      reason: 'x'.repeat(100),
    }));
    const { genesis, key } = cluster.operator;
    a.documents.revocations.learned(issueRevocations({ genesis, version: 3, revoked }, key));
    expect(a.documents.revocations.operationFor(0, 4)).toBeUndefined();
    a.documents.revocations.learned(
      issueRevocations({ genesis, version: 4, revoked: revoked.slice(0, 90) }, key),
    );
    expect(a.documents.revocations.operationFor(0, 4)).toBeDefined();
    // The size limit of an operation shrinks as the roster grows.
    expect(a.documents.revocations.operationFor(0, 300)).toBeUndefined();
  });
});

describe('ClusterDocuments', () => {
  it("proposes this PoP's certificate only if it is newer than the one in the roster", async () => {
    const a = await cluster.start('a');
    const { notBefore, expiry } = a.identity.own.certificate;
    const renewals = () => a.proposed.filter(({ purpose }) => purpose === 'renewal');
    a.documents.decided({ ...NOTHING, certificate: { notBefore, expiry } });
    a.documents.decided({ ...NOTHING, certificate: { notBefore: notBefore + 1, expiry } });
    expect(renewals()).toEqual([]);
    a.documents.decided({ ...NOTHING, certificate: { notBefore: notBefore - 1, expiry: expiry + 1 } });
    a.documents.decided({ ...NOTHING, certificate: { notBefore, expiry: expiry - 1 } });
    expect(renewals()).toHaveLength(2);
    const certificate = a.identity.own.signed;
    expect(renewals()[0]?.operation).toEqual(encodeOperation({ kind: 'join', certificate }));
  });
});
