import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';
import { http, scratch, startDaemon } from '../../e2e/daemon.ts';
import { IS_LONG } from '../../support/programs.ts';
import { FirstRelease, HOST } from './first-release.ts';
import { FINISHED, killRepeatedly } from './kills.ts';

const RESPONSES = 6_000;
const KILLS = 8;
/** Nothing listens there, so every miss fails. */
const ORIGIN = 'http://127.0.0.1:9';

it.runIf(IS_LONG)('a migration loses no response and no purge, however often it is killed', async () => {
  const dataDir = scratch(onTestFinished);
  const old = await FirstRelease.create(loadConfig({ flags: { 'data-dir': dataDir, origin: ORIGIN } }));
  const bodies = Array.from({ length: RESPONSES }, (_, number) =>
    randomBytes(number % 100 === 0 ? 1_200_000 : number % 50 === 0 ? 300_000 : 500),
  );
  for (const [number, body] of bodies.entries())
    await old.store({ path: `/${number}`, body, isEncrypted: number % 3 === 0 });
  await old.purge(old.identity.self, 1, 'prefix', '/7');
  await old.database.close();

  const flags = ['--origin', ORIGIN, '--http', '127.0.0.1:0', '--dns', '127.0.0.1:0'];
  const messages = await killRepeatedly(dataDir, flags, { kills: KILLS, largeMs: 100 });
  // On a fast disk, the last kills may come too late.
  expect(messages.filter((message) => message !== FINISHED).length).toBeGreaterThanOrEqual(KILLS / 2);

  const daemon = await startDaemon(dataDir, flags);
  onTestFinished(async () => void (await daemon.stop()));
  const wrong: number[] = [];
  for (const [number, body] of bodies.entries()) {
    const response = await http({ url: `${daemon.ready.http}/${number}`, headers: { host: HOST } });
    if (response.body.equals(body) === String(number).startsWith('7')) wrong.push(number);
  }
  expect(wrong).toEqual([]);
  expect(await daemon.rpc('store.check')).toMatchObject({ damaged: 0 });
});
