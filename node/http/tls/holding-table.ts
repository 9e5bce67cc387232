import { hkdfSync, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { FORMER_MAX, type Holding } from '../../../actors/services/certificates/holdings.ts';
import type { OpenOrder } from '../../../protocol/certificates/certificate.ts';
import {
  certificateRow,
  faultCode,
  KEY_MAX,
  packCertificate,
} from '../../../protocol/certificates/messages.ts';
import { DETAIL_MAX } from '../../../protocol/certificates/schedule.ts';
import { directoryUrl, nameList } from '../../../protocol/cluster/charter/acme.ts';
import type { TableSpec } from '../../../protocol/core/ports/database.ts';
import { messageCodec } from '../../../protocol/core/wire/codec.ts';
import { rows, text, uint } from '../../../protocol/core/wire/schemas.ts';
import { ChunkCipher, SALT_BYTES } from '../../storage/blobs/cipher.ts';

export const ORDER_URL_MAX = 2048;
/** Maximum length of a certificate request with 100 long names, characters. */
const CSR_MAX = 40 * 1024;

/** All that format 1 had, and all that a record without an open order has. */
const SETTLED = [
  v.nullable(certificateRow),
  rows(certificateRow, FORMER_MAX),
  v.nullable(v.strictTuple([text(64), uint(), uint(), faultCode, text(DETAIL_MAX)])),
] as const;
const OPEN = v.pipe(
  v.strictTuple([directoryUrl, nameList, uint(), text(ORDER_URL_MAX), text(KEY_MAX), text(CSR_MAX)]),
  v.transform(
    ([directory, names, orderedAt, url, key, csr]): OpenOrder => ({
      directory,
      names,
      orderedAt,
      url,
      key,
      csr,
    }),
  ),
);

const HOLDING = messageCodec(
  'stored certificates',
  v.union([v.strictTuple(SETTLED), v.strictTuple([...SETTLED, OPEN])]),
  ({ current, former, failure, open }: Holding) => [
    current ? packCertificate(current) : null,
    former.map(packCertificate),
    failure ? [failure.subject, failure.count, failure.retryAt, failure.code, failure.detail] : null,
    ...(open ? [[open.directory, open.names, open.orderedAt, open.url, open.key, open.csr]] : []),
  ],
  ([current, former, failure, open]): Holding => ({
    current: current ?? undefined,
    former,
    failure: failure
      ? { subject: failure[0], count: failure[1], retryAt: failure[2], code: failure[3], detail: failure[4] }
      : undefined,
    open,
  }),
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
    encode(holding) {
      const cipher = new ChunkCipher(secret);
      return Buffer.concat([cipher.salt, cipher.encrypt(0, HOLDING.encode(holding))]);
    },
    decode(bytes) {
      const record = Buffer.from(bytes);
      const cipher = new ChunkCipher(secret, record.subarray(0, SALT_BYTES));
      return HOLDING.decode(cipher.decrypt(0, record.subarray(SALT_BYTES)));
    },
  };
}
