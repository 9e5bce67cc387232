import { expect, it } from 'vitest';
import { holdingTable } from '../../../node/http/tls/holding-table.ts';
import { founder } from '../../property/consensus/decision/cluster.ts';

/** A record of format 1. If a release could not open it, all PoPs would lose their certificates in an upgrade. */
const RECORD =
  'mUR65uLXB0qmPANPuSAXQ7xyAjhu8rqI4rg4VOQ1IVi6UbEGVZr094Oi+re8KI4ukWd1AKD/GKUZgxU4dgbhG52Ulyq0+4denNy+' +
  'GqJ3Ju0w9V1Yw7uqTr3HvmaSviQDWoeePZcx3kZjahFlPTHwQUrd4v9YmnxtqRysQZPurSpl5uOoPlfvsg9FFZJtgubrWLKhB/8g' +
  'i6BXJ7bWl4QZaG0+MxsWXQtAVH+RJh7xgze0IJ/0sAhJ0pmZg0hRmbTQOPk=';

it('opens a record of the first format', () => {
  const { key, pop } = founder(1);
  expect(holdingTable(key).decode(Buffer.from(RECORD, 'base64'))).toMatchObject({
    current: {
      certificate: 'chain',
      key: 'key',
      notBefore: 1,
      notAfter: 2,
      names: ['a.test'],
      orderedBy: pop,
      orderedAt: 3,
      audience: { allow: ['*'], charter: 4, revocations: 5 },
    },
    former: [],
    failure: { count: 6, retryAt: 7, code: 'ACME_REFUSED' },
  });
});
