import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { CLOCK_REMEDY, SKEW_MAX_MS } from '../../../protocol/admin/monitoring/clock-check.ts';
import { type Certificate, CLOCK_TOLERANCE_MS } from '../../../protocol/cluster/membership/certificate.ts';
import { instant, span } from '../../platform/terminal.ts';
import { asSentence } from '../../platform/wording.ts';
import { type Finding, failure, ok, PROBE_MS, skipped, warning } from './finding.ts';
import type { OriginProbe } from './origins.ts';

const REMEDY = asSentence(CLOCK_REMEDY);

/** Checks the clock with the system's time service, the origins and the start of the certificate. */
export async function checkClock(
  origins: readonly OriginProbe[],
  own: Certificate | undefined,
): Promise<Finding[]> {
  const findings = await checkTimeService();
  if (own && Date.now() + CLOCK_TOLERANCE_MS < own.notBefore) {
    findings.push(failure(`the certificate was issued in the future, at ${instant(own.notBefore)}`, REMEDY));
  }
  // If one origin agrees with this clock, the others are probably wrong.
  const [skewMs] = origins.flatMap((origin) => origin.skewMs ?? []).sort((a, b) => Math.abs(a) - Math.abs(b));
  if (skewMs === undefined)
    return findings.length > 0 ? findings : [skipped('no time service or origin to compare with')];
  const difference = `${span(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'} the origin`;
  return [
    ...findings,
    Math.abs(skewMs) > SKEW_MAX_MS
      ? (Math.abs(skewMs) > CLOCK_TOLERANCE_MS ? failure : warning)(
          difference,
          `${REMEDY} Check the origin, too.`,
        )
      : ok('agrees with the origin'),
  ];
}

async function checkTimeService(): Promise<Finding[]> {
  try {
    const { stdout } = await promisify(execFile)(
      'timedatectl',
      ['show', '--property=NTPSynchronized', '--value'],
      { timeout: PROBE_MS },
    );
    return [stdout.trim() === 'yes' ? ok('synchronized by NTP') : warning('not synchronized by NTP', REMEDY)];
  } catch {
    // Containers and macOS have no systemd.
    return [];
  }
}
