import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { charterFromToml } from '../../../../node/cluster/charter-toml.ts';
import { encodeCharter, openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { tariffAt } from '../../../../protocol/cluster/charter/hours.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';

const operator = generateKeyPairSync('ed25519').privateKey;
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
const TOML = `
version = 1
regions = ["eu", "us"]
[hours.eu]
timeZone = "Europe/Berlin"
offPeak = ["23:30-06:00", "14:00-15:00"]
peakBudget = "1MiB/s"
offPeakBudget = "8MiB/s"
`;
const PEAK = { isOffPeak: false, budget: 1 << 20 };
const OFF_PEAK = { isOffPeak: true, budget: 8 << 20 };

function signedHours(toml: string) {
  const encoded = encodeCharter(charterFromToml(toml, 'test', genesis, operator), genesis, operator);
  return openCharter(encoded, operatorKey, genesis).charter.hours ?? [];
}

describe('Hours of a region', () => {
  it.each([
    ['eu', '2026-01-10T22:29Z', PEAK],
    ['eu', '2026-01-10T22:30Z', OFF_PEAK],
    ['eu', '2026-01-10T04:59Z', OFF_PEAK],
    ['eu', '2026-07-10T04:00Z', PEAK],
    ['eu', '2026-07-10T12:00Z', OFF_PEAK],
    ['us', '2026-07-10T12:00Z', { isOffPeak: false, budget: Number.POSITIVE_INFINITY }],
  ])('follow the local time of %s at %s', (region, time, tariff) => {
    expect(tariffAt(signedHours(TOML), region as RegionId, Date.parse(time))).toEqual(tariff);
  });

  it.each([
    ['Berlin', 'Atlantis', /time zone/],
    ['23:30', '25:00', /hours.eu.offPeak/],
    ['hours.eu', 'hours.asia', /region asia/],
    ['1MiB/s', '0', /peakBudget/],
  ])('are invalid if %s becomes %s', (valid, invalid, message) => {
    expect(() => signedHours(TOML.replace(valid, invalid))).toThrow(message);
  });
});
