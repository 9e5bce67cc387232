import { createHmac } from 'node:crypto';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { hmacHex } from '../../../protocol/core/hmac.ts';

test('an HMAC equals that of OpenSSL, for any secret and text', () => {
  const unit = fc.integer({ min: 0, max: 0xffff }).map((code) => String.fromCharCode(code));
  const texts = fc.array(fc.string({ unit, maxLength: 700, size: 'max' }), { minLength: 1, maxLength: 3 });
  const secrets = fc.uint8Array({ maxLength: 130, size: 'max' });
  fc.assert(
    fc.property(secrets, texts, fc.integer({ min: 1, max: 32 }), (secret, some, bytes) => {
      for (const text of some)
        expect(hmacHex(secret, text, bytes)).toBe(
          createHmac('sha256', secret).update(text).digest().toString('hex', 0, bytes),
        );
    }),
  );
});
