import { hkdfSync, type KeyObject } from 'node:crypto';
import { FORMER_MAX, type Holding } from '../../../actors/services/certificates/holdings.ts';
import { certificateRow, faultCode, KEY_MAX } from '../../../protocol/certificates/messages.ts';
import { DETAIL_MAX } from '../../../protocol/certificates/schedule.ts';
import { directoryUrl, nameList } from '../../../protocol/cluster/charter/acme.ts';
import type { TableSpec } from '../../../protocol/core/ports/database.ts';
import { messageCodec } from '../../../protocol/core/wire/codec.ts';
import { orUndefined, record } from '../../../protocol/core/wire/fields.ts';
import { converted, oneOf, same } from '../../../protocol/core/wire/packing.ts';
import { rows, text, uint } from '../../../protocol/core/wire/schemas.ts';
import { decryptWhole, encryptWhole } from '../../storage/blobs/cipher.ts';

export const ORDER_URL_MAX = 2048;
/** Maximum length of a certificate request with 100 long names, characters. */
const CSR_MAX = 40 * 1024;

/** All that format 1 had, and all that a record without an open order has. */
const SETTLED = {
  current: orUndefined(certificateRow),
  former: rows(certificateRow, FORMER_MAX),
  failure: orUndefined(
    record({ subject: text(64), count: uint(), retryAt: uint(), code: faultCode, detail: text(DETAIL_MAX) }),
  ),
};
const open = record({
  directory: directoryUrl,
  names: nameList,
  orderedAt: uint(),
  url: text(ORDER_URL_MAX),
  key: text(KEY_MAX),
  csr: text(CSR_MAX),
});

const HOLDING = messageCodec(
  'stored certificates',
  converted(
    oneOf([record(SETTLED), record({ ...SETTLED, open })], (holding) =>
      'open' in holding && holding.open ? 1 : 0,
    ),
    (holding): Holding => ({ open: undefined, ...holding }),
    same,
  ),
);

/** Derives 32 secret bytes for one purpose from the key of this PoP. */
export function derivedSecret(popKey: KeyObject, purpose: string): Buffer {
  const seed = Buffer.from(popKey.export({ format: 'jwk' }).d ?? '', 'base64url');
  return Buffer.from(hkdfSync('sha256', seed, '', purpose, 32));
}

/** Returns the table of holdings by site. Its records are encrypted, each time with a new salt. */
export function holdingTable(popKey: KeyObject): TableSpec<Holding> {
  const secret = derivedSecret(popKey, 'presage/certificates/1');
  return {
    name: 'certificates',
    encode: (holding) => encryptWhole(secret, HOLDING.encode(holding)),
    decode: (bytes) => HOLDING.decode(decryptWhole(secret, Buffer.from(bytes))),
  };
}
