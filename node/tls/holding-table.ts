import { hkdfSync, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { FORMER_MAX, type Holding } from '../../actors/certificates/holdings.ts';
import { certificateRow, faultCode, packCertificate } from '../../protocol/certificates/messages.ts';
import { DETAIL_MAX } from '../../protocol/certificates/schedule.ts';
import type { TableSpec } from '../../protocol/ports/database.ts';
import { messageCodec } from '../../protocol/wire/codec.ts';
import { rows, text, uint } from '../../protocol/wire/schemas.ts';
import { ChunkCipher, SALT_BYTES } from '../storage/blobs/cipher.ts';

const HOLDING = messageCodec(
  'stored certificates',
  v.strictTuple([
    v.nullable(certificateRow),
    rows(certificateRow, FORMER_MAX),
    v.nullable(v.strictTuple([text(64), uint(), uint(), faultCode, text(DETAIL_MAX)])),
  ]),
  ({ current, former, failure }: Holding) => [
    current ? packCertificate(current) : null,
    former.map(packCertificate),
    failure ? [failure.subject, failure.count, failure.retryAt, failure.code, failure.detail] : null,
  ],
  ([current, former, failure]): Holding => ({
    current: current ?? undefined,
    former,
    failure: failure
      ? { subject: failure[0], count: failure[1], retryAt: failure[2], code: failure[3], detail: failure[4] }
      : undefined,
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
