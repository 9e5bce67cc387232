import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { actsInOwnName } from '../../../protocol/sites/origins.ts';
import type { Resolved } from '../admission/request.ts';
import { retryDelayMs } from '../semantics/date.ts';
import { firstOf } from '../semantics/fields.ts';
import { CREDENTIALS } from '../semantics/request-fields.ts';
import { FACTS, type ResponseHead } from '../semantics/variants.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { UrlRecords } from './url-records.ts';

/** Longest pause, real ms: the period of Docker Hub's limit. */
const PAUSE_MAX_MS = 6 * 3_600_000;

/**
 * The stored resources that are not revalidated until the Retry-After of a 429, such as the tags of a registry whose limit of
 * pulls is reached. An origin that can tell clients apart causes no pause, because its limit may be that of one client.
 */
export class Pauses {
  readonly #clock: Clock;
  readonly #records: UrlRecords;

  constructor(clock: Clock, records: UrlRecords) {
    this.#records = records;
    this.#clock = clock;
  }

  /** Starts a pause if the response asks for one, and ends it after a success. */
  observe({ key16, effectiveRules }: Resolved, lines: RequestLines, { status, headers }: ResponseHead): void {
    if (status < 400 && this.has(key16)) this.#records.edit(key16).pausedUntil = 0;
    const delayMs =
      status === 429 &&
      knowsOnlyPresage(effectiveRules.settings, lines) &&
      retryDelayMs(firstOf(headers, 'retry-after'), this.#clock.now());
    if (delayMs)
      this.#records.edit(key16).pausedUntil = this.#clock.monotonic() + Math.min(delayMs, PAUSE_MAX_MS);
  }

  has(key16: Key16): boolean {
    return this.#clock.monotonic() < (this.#records.get(key16).pausedUntil ?? 0);
  }
}

/** Whether the origin gets the login of this PoP, or else nothing that identifies the client. */
function knowsOnlyPresage(settings: Settings, lines: RequestLines): boolean {
  if (actsInOwnName(settings)) return true;
  const { clientAddress = true } = settings;
  return clientAddress !== true && [...CREDENTIALS, FACTS.unknown].every((name) => lines(name).length === 0);
}
