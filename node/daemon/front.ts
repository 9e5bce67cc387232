import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { coded } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Config } from '../config/config.ts';
import type { LogDemand } from '../http/demand.ts';
import { FrontCheck } from '../http/front/check.ts';
import { type Front, TEST_PATH } from '../http/front/front.ts';
import { parseHitLine } from '../http/front/hit-line.ts';
import { LogFollower } from '../ingest/logs/follower.ts';
import type { OnClose, Pop } from './pop.ts';

const POLL_MS = 100;
/** Intervals between checks of the front, after a success and after a failure. */
const CHECK_MS = 30_000;
const RECHECK_MS = 2_000;

interface Parts extends Pick<Pop, 'fronts' | 'sites' | 'observations'>, World {
  readonly config: Pick<Config, 'dataDir' | 'ingest'>;
  readonly logDemand: LogDemand;
}

/** Counts the hits in the log of this PoP's front, if it has one, and checks regularly that downstream purges work. */
export function watchFront(parts: Parts, onClose: OnClose): void {
  const front = parts.fronts.own;
  if (!front) return;
  const stop = new AbortController();
  void keepChecking(front, parts, stop.signal);
  const following = followLog(front, parts, stop.signal);
  onClose('front log', () => {
    stop.abort();
    return following;
  });
}

async function keepChecking(front: Front, { sites, log }: Parts, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const before = front.checkFailure;
    await new FrontCheck(front, sites.all).essentials();
    const reason = front.checkFailure;
    if (reason !== before && !signal.aborted) {
      if (reason === undefined) log.info('the front has passed its check');
      else log.warn('the front has failed its check: run `presage front check`', { reason });
    }
    await sleep(reason === undefined ? CHECK_MS : RECHECK_MS, undefined, { ref: false });
  }
}

async function followLog(front: Front, parts: Parts, signal: AbortSignal): Promise<void> {
  const { config, clock, metrics } = parts;
  const follower = new LogFollower(front.settings.log, join(config.dataDir, 'front-log.json'), {
    clock,
    line: (text) => metrics.count('front_log_lines_total', { outcome: countHit(text, front, parts) }),
    gap: () => metrics.count('front_log_gaps_total'),
  });
  while (!signal.aborted) {
    front.logFailure = await follower.poll().then(
      () => undefined,
      (error: unknown) => coded(error).message,
    );
    await sleep(POLL_MS);
  }
  await follower.close();
}

/** Returns the outcome for the metric. */
function countHit(line: string, front: Front, { config, logDemand, observations, demand }: Parts): string {
  const entry = parseHitLine(line);
  if (typeof entry === 'string') return 'malformed';
  if (entry.url.startsWith(TEST_PATH)) {
    const test = front.tests.get(entry.url);
    if (test) test.logged += 1;
    return 'ignored';
  }
  const observation = logDemand.of({ ...entry, at: demand.at(entry.at) }, config.ingest.host);
  if (typeof observation === 'string') return 'ignored';
  return observations.push(observation) ? 'counted' : 'dropped';
}
