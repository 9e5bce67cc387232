import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, scratch, until } from '../e2e/daemon.ts';
import { ask, textsAt } from '../e2e/dns/resolver.ts';
import { startOrigin } from '../e2e/origin.ts';

interface Set {
  readonly acknowledged: { name: string }[];
  readonly missing: { name: string; code: string }[];
  readonly complete: boolean;
}
const NAME = '_acme-challenge.www.cdn.test';
const names = (rows: readonly { name: string }[]) => rows.map(({ name }) => name).sort();

describe('Short-lived TXT records', () => {
  it('serves a record at every PoP, including one that was down when it was set', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    // One PoP runs DNS in worker threads, which must receive the record too.
    const flags = (index: number) => (index === 1 ? ['--dns-threads', '2'] : []);
    const cluster = await startCluster(scratch(onTestFinished), 3, { origin: origin.url, flags });
    onTestFinished(async () => {
      await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    });
    await cluster.meshed();
    const [first, second, third] = cluster.pops as [Daemon, Daemon, Daemon];
    const set = (pop: Daemon, value: string, over: object = {}) =>
      pop.rpc<Set>('dns.set', { name: NAME, value, wait: true, ...over });
    const expectServed = async (values: string[]) => {
      for (const pop of [second, first, third]) expect(await textsAt(pop, NAME)).toEqual(values);
    };

    const result = await set(first, 'one');
    expect(result).toMatchObject({ complete: true, missing: [] });
    expect(names(result.acknowledged)).toEqual(['pop0', 'pop1', 'pop2']);
    await expectServed(['one']);

    // Validating a wildcard needs a second value under the same name.
    expect(await set(second, 'two')).toMatchObject({ complete: true });
    await expectServed(['one', 'two']);
    await expect(first.rpc('dns.set', { name: 'other.example', value: 'x' })).rejects.toThrow(
      /not in a DNS zone/,
    );
    await expect(first.rpc('dns.set', { name: 'a b.cdn.test', value: 'x' })).rejects.toThrow(/domain name/);

    // A PoP that is down is reported as missing, and catches up after its restart.
    await third.stop('SIGKILL');
    await until('the loss is seen', async () => {
      const { peers } = await first.rpc<{ peers: { connected: number } }>('status');
      return peers.connected === 1;
    });
    const without = await set(first, 'three', { ttlSeconds: 600 });
    expect(without).toMatchObject({ complete: true, missing: [{ name: 'pop2', code: 'PEER_UNKNOWN' }] });
    // A PoP refuses a record that expires before it arrives.
    expect(await set(second, 'brief', { ttlSeconds: 10 })).toMatchObject({ complete: true });
    const back = await cluster.restart(2);
    // Records on disk are served immediately. Missed ones arrive later.
    expect(await textsAt(back, NAME)).toEqual(expect.arrayContaining(['one', 'two']));
    await until('the restarted PoP catches up', async () => {
      const texts = await textsAt(back, NAME);
      return texts.includes('three') && !texts.includes('brief');
    });
  });
});

describe('Zone files', () => {
  it('starts in spite of an invalid file, and reloads valid files on SIGHUP', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const directory = scratch(onTestFinished);
    const files = join(directory, 'zones');
    mkdirSync(files);
    const write = (lines: string) =>
      writeFileSync(
        join(files, 'cdn.test.zone'),
        `$TTL 300\n@ IN MX 10 mail\nmail IN A 192.0.2.25\n${lines}`,
      );
    write('_sip._tcp SRV 1 2 5060 mail\n');
    writeFileSync(join(files, 'bad.test.zone'), '@ A 192.0.2.1\n@ NOPE x\n');
    const cluster = await startCluster(directory, 1, {
      origin: origin.url,
      flags: () => ['--dns-zone-files', files],
    });
    const [pop] = cluster.pops as [Daemon];
    onTestFinished(async () => void (await pop.stop('SIGKILL')));
    const data = async (name: string, type: 'A' | 'MX' | 'SRV') =>
      ((await ask(pop, name, type)).answers ?? []).map((one) => ('data' in one ? one.data : undefined));
    expect(await data('cdn.test', 'MX')).toEqual([{ preference: 10, exchange: 'mail.cdn.test' }]);
    expect(await data('mail.cdn.test', 'A')).toEqual(['192.0.2.25']);
    expect(await data('_sip._tcp.cdn.test', 'SRV')).toEqual([
      { priority: 1, weight: 2, port: 5060, target: 'mail.cdn.test' },
    ]);
    expect(await data('cdn.test', 'A')).toEqual(['127.0.0.1']);
    const { lacks } = await pop.rpc<{ lacks: string[] }>('status');
    expect(lacks).toContainEqual(expect.stringContaining('bad.test.zone: line 2: NOPE'));

    write('late A 192.0.2.26\n');
    pop.process.kill('SIGHUP');
    await until('the new zone is served', async () => (await data('late.cdn.test', 'A'))[0] === '192.0.2.26');
    write('late A 192.0.2.27\nbroken A nonsense\n');
    pop.process.kill('SIGHUP');
    await until('the error is logged', () => pop.log().includes('nonsense'));
    expect(await data('late.cdn.test', 'A')).toEqual(['192.0.2.26']);
  });
});
