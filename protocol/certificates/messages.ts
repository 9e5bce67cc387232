import * as v from 'valibot';
import { directoryUrl, nameList } from '../cluster/charter/acme.ts';
import { SITES_MAX } from '../cluster/charter/features.ts';
import { type ErrorCode, isErrorCode } from '../core/errors.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { boxed, merged, orUndefined, record } from '../core/wire/fields.ts';
import { converted, same, type Value } from '../core/wire/packing.ts';
import { popId, rows, sha256, siteId, text, uint } from '../core/wire/schemas.ts';
import { type SiteCertificate, subjectOf } from './certificate.ts';
import { DETAIL_MAX } from './schedule.ts';

/** Maximum size of a certificate chain, PEM. */
export const CHAIN_MAX = 32 * 1024;
export const KEY_MAX = 4096;
/** Maximum number of names in an audience: several times the length of `allow`, whose versions add up. */
const AUDIENCE_MAX = 4096;

/** A newer release may send a code that this one does not know. */
export const faultCode = converted(
  text(40, 1),
  (code): ErrorCode => (isErrorCode(code) ? code : 'ACME_REFUSED'),
  same,
);

const siteReport = record({
  site: siteId,
  issued: orUndefined(
    record({ id: sha256, subject: sha256, notBefore: uint(), notAfter: uint(), orderedAt: uint() }),
  ),
  isOrdering: v.boolean(),
  /** Why its last order failed. */
  fault: orUndefined(record({ code: faultCode, detail: text(DETAIL_MAX) })),
});
/** The state of one site's certificate at a PoP. */
export type SiteReport = Value<typeof siteReport>;

const REPORTS = messageCodec('certificate reports', rows(siteReport, SITES_MAX));

/** Exchanges reports about the sites that the caller names and that allow both PoPs. */
export const CERTIFICATES_PROTOCOL = streamProtocol({
  name: 'certificates',
  id: '/presage/certificates/1',
  concurrency: 2,
  request: REPORTS,
  reply: REPORTS,
});

/** A certificate with its key, as it is sent and stored. */
export const certificateRow = converted(
  record({
    pem: merged({ certificate: text(CHAIN_MAX, 1), key: text(KEY_MAX, 1) }),
    issue: merged({ id: sha256, notBefore: uint(), notAfter: uint() }),
    order: merged({ directory: directoryUrl, names: nameList, orderedBy: popId, orderedAt: uint() }),
    audience: record({ allow: rows(text(253, 1), AUDIENCE_MAX), charter: uint(), revocations: uint() }),
  }),
  (held): SiteCertificate => ({ ...held, subject: subjectOf(held.directory, held.names) }),
  same,
);

/** Requests the certificate of a site with its key. A PoP that the site does not allow gets none. */
export const CERTIFICATE_KEY_PROTOCOL = streamProtocol({
  name: 'certificate-key',
  id: '/presage/certificate-key/1',
  concurrency: 2,
  request: messageCodec('request for a certificate', boxed(siteId)),
  reply: messageCodec('certificate with key', boxed(orUndefined(certificateRow))),
});
