import { expect, it } from 'vitest';
import { checkGeoDatabase } from '../../../node/cli/doctor/geo.ts';
import { geoipBuiltAt } from '../../../node/platform/geoip.ts';

it.each([
  [30, /"ok".* 30 days old/],
  [400, / 400 days old.*set geo.database/],
])('doctor judges a country database after %i days', async (days, expected) => {
  const now = geoipBuiltAt().getTime() + days * 86_400_000;
  expect(JSON.stringify(await checkGeoDatabase(undefined, now))).toMatch(expected);
});
