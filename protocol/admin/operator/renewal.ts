import { CERTIFICATE_BYTES } from '../../cluster/membership/certificate.ts';
import { opaque } from '../../core/wire/codec.ts';
import { NOTHING, operatorCall } from './calls.ts';

/** Delivers a PoP's own new certificate. The PoP replies when it uses that or a newer one, and has stored it. */
export const RENEW_CALL = operatorCall({
  name: 'renew',
  role: 'operator',
  request: opaque(CERTIFICATE_BYTES),
  reply: NOTHING,
});
