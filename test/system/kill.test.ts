import { describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { elapse } from '../support/real-time.ts';

const ROUNDS = 2;

describe('kill -9 under load', () => {
  it('loses no acknowledged purge', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const dataDir = scratch(onTestFinished);
    const host = 'files.example';
    /** By path, the version that must be served because its purge was acknowledged. */
    const acknowledged = new Map<string, number>();
    let purges = 0;
    for (let round = 0; round < ROUNDS; round += 1) {
      const daemon = await startDaemon(dataDir, ['--origin', origin.url]);
      onTestFinished(async () => void (await daemon.stop('SIGKILL')));
      const get = (path: string) => http({ url: `${daemon.ready.http}${path}`, headers: { host } });
      for (const [path, version] of acknowledged) {
        expect(
          (await get(path)).body.equals(bodyOf(path, version, 4_000)),
          `${path} after kill ${round}`,
        ).toBe(true);
      }
      const status = await daemon.rpc<{ purges: { applied: number } }>('status');
      expect(status.purges.applied).toBeGreaterThanOrEqual(acknowledged.size);
      let killed = false;
      let purged = 0;
      const load = Promise.all(
        Array.from({ length: 8 }, async (_, client) => {
          for (let n = 0; !killed; n += 1) await get(`/load/${client}/${n % 50}`).catch(() => undefined);
        }),
      );
      const changes = (async () => {
        for (let n = 0; !killed; n += 1) {
          const path = `/changing/${n % 7}`;
          const version = (origin.versions.get(path) ?? 1) + 1;
          try {
            await get(path);
            origin.versions.set(path, version);
            // Until the purge is acknowledged, either version may be served.
            acknowledged.delete(path);
            const result = await daemon.rpc<{ seq: number }>('purge', {
              url: `http://${host}${path}`,
              wait: true,
            });
            purges = Math.max(purges, result.seq);
            acknowledged.set(path, version);
            purged += 1;
          } catch (error) {
            if (!killed) throw error;
          }
        }
      })();
      await until('it purges under load', () => purged > 2);
      await elapse(400 + 200 * round, 'chance');
      killed = true;
      await daemon.stop('SIGKILL');
      await Promise.all([load, changes]);
    }
    expect(acknowledged.size).toBeGreaterThan(0);
    expect(purges).toBeGreaterThan(ROUNDS);
  });

  it('keeps the accuracy statistics of forecasts', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const dataDir = scratch(onTestFinished);
    const flags = ['--origin', origin.url, '--epoch-length', '1s'];
    const samplesOf = async (daemon: Daemon) =>
      (await daemon.rpc<Result<'accuracy'>>('accuracy')).forecasts.reduce((sum, row) => sum + row.samples, 0);
    const daemon = await startDaemon(dataDir, flags);
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    for (let n = 0; n < 30; n += 1) await http({ url: `${daemon.ready.http}/asked/often` });
    let judged = 0;
    await until('forecasts have been evaluated', async () => {
      judged = await samplesOf(daemon);
      return judged >= 3;
    });
    // The results of an epoch are saved before the next epoch is evaluated.
    await until('another epoch has been evaluated', async () => (await samplesOf(daemon)) > judged);
    await daemon.stop('SIGKILL');
    const again = await startDaemon(dataDir, ['--origin', origin.url]);
    onTestFinished(async () => void (await again.stop('SIGKILL')));
    expect(await samplesOf(again)).toBeGreaterThanOrEqual(judged);
  });
});
