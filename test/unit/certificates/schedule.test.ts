import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Issued, isBetter, wantedBy } from '../../../protocol/certificates/certificate.ts';
import {
  afterFailure,
  type OrderFailure,
  renewalTime,
  turnTime,
} from '../../../protocol/certificates/schedule.ts';
import { charterOf, DAY, HOUR, MINUTE, SITE } from './cluster.ts';

const wanted = wantedBy('pop', charterOf(''), 0).get(SITE)!;
const issued = (lifetime: number, id = 'a'): Issued => ({
  id,
  subject: wanted.subject,
  notBefore: 0,
  notAfter: lifetime,
  orderedAt: 0,
});

describe('renewalTime', () => {
  it.each([
    ['after two thirds without a window', undefined, 60 * DAY],
    ['in the window', { start: 70 * DAY, end: 70 * DAY + 1 }, 70 * DAY],
    ['before the expiry, whatever the window', { start: 200 * DAY, end: 201 * DAY }, 81 * DAY],
    ['an hour after the order at the earliest', { start: -DAY, end: 0 }, HOUR],
  ])('is %s', (_, window, expected) => {
    expect(renewalTime(issued(90 * DAY), window)).toBe(expected);
  });

  it('spreads certificates over the window', () => {
    const window = { start: 50 * DAY, end: 54 * DAY };
    const times = Array.from({ length: 40 }, (_, id) => renewalTime(issued(90 * DAY, String(id)), window));
    expect(new Set(times.map((time) => Math.floor(time / DAY)))).toEqual(new Set([50, 51, 52, 53]));
  });
});

describe('turnTime', () => {
  const situation = { since: DAY, ahead: 0, isPeerOrdering: false, held: undefined, failure: undefined };

  it.each([
    ['the first PoP at once', {}, 0],
    ['the third PoP after 20 minutes', { ahead: 2 }, 20 * MINUTE],
    ['the third PoP sooner if the certificate lasts an hour', { ahead: 2, held: issued(HOUR) }, 6 * MINUTE],
    ['a PoP one turn later while a peer orders', { isPeerOrdering: true }, 10 * MINUTE],
  ])('lets %s order', (_, change, delay) => {
    expect(turnTime({ ...situation, ...change })).toBe(DAY + delay);
  });
});

describe('afterFailure', () => {
  const fault = { code: 'ACME_REFUSED', detail: 'x'.repeat(5_000) } as const;

  it('doubles the delay up to six hours', () => {
    let failure: OrderFailure | undefined;
    const delays = Array.from({ length: 2_000 }, () => {
      failure = afterFailure(failure, wanted, fault, 0);
      return failure.retryAt / MINUTE;
    });
    expect([...new Set(delays)]).toEqual([2, 4, 8, 16, 32, 64, 128, 256, 360]);
    expect(failure?.detail).toHaveLength(400);
  });

  it('waits at most a week for the authority', () => {
    expect(afterFailure(undefined, wanted, { ...fault, retryAfterMs: 1e18 }, 0).retryAt).toBe(7 * DAY);
  });
});

describe('isBetter', () => {
  const small = fc.integer({ min: 0, max: 2 });
  const certificates = fc.uniqueArray(
    fc.record({
      id: fc.string(),
      subject: fc.constantFrom(wanted.subject, 'other'),
      notBefore: small,
      notAfter: fc.constantFrom(5, 20),
      orderedAt: small,
    }),
    { selector: ({ id }) => id },
  );

  it('chooses the same certificate in any order, never an expired one, and one with the right names if it can', () => {
    const best = (offers: readonly Issued[]) =>
      offers.reduce<Issued | undefined>(
        (own, one) => (isBetter(one, own, wanted, 10) ? one : own),
        undefined,
      );
    fc.assert(
      fc.property(certificates, (offers) => {
        const valid = offers.filter(({ notAfter }) => notAfter > 10);
        const fits = ({ subject }: Issued) => subject === wanted.subject;
        const chosen = best(offers);
        expect(best(valid.toReversed())).toBe(chosen);
        expect(chosen !== undefined && fits(chosen)).toBe(valid.some(fits));
      }),
      { seed: 1 },
    );
  });
});
