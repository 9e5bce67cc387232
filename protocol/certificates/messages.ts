import * as v from 'valibot';
import { directoryUrl, nameList } from '../cluster/charter/acme.ts';
import { SITES_MAX } from '../cluster/charter/features.ts';
import { type ErrorCode, isErrorCode } from '../core/errors.ts';
import type { SiteId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { popId, rows, sha256, siteId, text, uint } from '../core/wire/schemas.ts';
import { type Issued, type SiteCertificate, subjectOf } from './certificate.ts';
import { DETAIL_MAX, type Fault } from './schedule.ts';

/** Maximum size of a certificate chain, PEM. */
export const CHAIN_MAX = 32 * 1024;
export const KEY_MAX = 4096;
/** Maximum number of names in an audience: several times the length of `allow`, whose versions add up. */
const AUDIENCE_MAX = 4096;

/** The state of one site's certificate at a PoP. */
export interface SiteReport {
  readonly site: SiteId;
  readonly issued: Issued | undefined;
  readonly isOrdering: boolean;
  /** Why its last order failed. */
  readonly fault: Fault | undefined;
}

const digest = (hex: string): Buffer => Buffer.from(hex, 'hex');

/** A newer release may send a code that this one does not know. */
export const faultCode = v.pipe(
  text(40, 1),
  v.transform((code): ErrorCode => (isErrorCode(code) ? code : 'ACME_REFUSED')),
);

const REPORTS = messageCodec(
  'certificate reports',
  rows(
    v.strictTuple([
      siteId,
      v.nullable(v.strictTuple([sha256, sha256, uint(), uint(), uint()])),
      v.boolean(),
      v.nullable(v.strictTuple([faultCode, text(DETAIL_MAX)])),
    ]),
    SITES_MAX,
  ),
  (reports: readonly SiteReport[]) =>
    reports.map(({ site, issued, isOrdering, fault }) => [
      site,
      issued
        ? [digest(issued.id), digest(issued.subject), issued.notBefore, issued.notAfter, issued.orderedAt]
        : null,
      isOrdering,
      fault ? [fault.code, fault.detail] : null,
    ]),
  (reports): readonly SiteReport[] =>
    reports.map(([site, issued, isOrdering, fault]) => ({
      site,
      issued: issued
        ? {
            id: issued[0],
            subject: issued[1],
            notBefore: issued[2],
            notAfter: issued[3],
            orderedAt: issued[4],
          }
        : undefined,
      isOrdering,
      fault: fault ? { code: fault[0], detail: fault[1] } : undefined,
    })),
);

/** Exchanges reports about the sites that the caller names and that allow both PoPs. */
export const CERTIFICATES_PROTOCOL = streamProtocol({
  name: 'certificates',
  id: '/presage/certificates/1',
  concurrency: 2,
  request: REPORTS,
  reply: REPORTS,
});

/** A certificate with its key, as it is sent and stored. */
export const certificateRow = v.pipe(
  v.strictTuple([
    v.strictTuple([text(CHAIN_MAX, 1), text(KEY_MAX, 1)]),
    v.strictTuple([sha256, uint(), uint()]),
    v.strictTuple([directoryUrl, nameList, popId, uint()]),
    v.strictTuple([rows(text(253, 1), AUDIENCE_MAX), uint(), uint()]),
  ]),
  v.transform(([[certificate, key], [id, notBefore, notAfter], order, audience]): SiteCertificate => {
    const [directory, names, orderedBy, orderedAt] = order;
    const [allow, charter, revocations] = audience;
    return {
      certificate,
      key,
      id,
      notBefore,
      notAfter,
      directory,
      names,
      subject: subjectOf(directory, names),
      orderedBy,
      orderedAt,
      audience: { allow, charter, revocations },
    };
  }),
);

export const packCertificate = ({ audience, ...held }: SiteCertificate): unknown[] => [
  [held.certificate, held.key],
  [digest(held.id), held.notBefore, held.notAfter],
  [held.directory, held.names, held.orderedBy, held.orderedAt],
  [audience.allow, audience.charter, audience.revocations],
];

/** Requests the certificate of a site with its key. A PoP that the site does not allow gets none. */
export const CERTIFICATE_KEY_PROTOCOL = streamProtocol({
  name: 'certificate-key',
  id: '/presage/certificate-key/1',
  concurrency: 2,
  request: messageCodec(
    'request for a certificate',
    v.strictTuple([siteId]),
    (site: SiteId) => [site],
    ([site]) => site,
  ),
  reply: messageCodec(
    'certificate with key',
    v.strictTuple([v.nullable(certificateRow)]),
    (held: SiteCertificate | undefined) => [held ? packCertificate(held) : null],
    ([held]) => held ?? undefined,
  ),
});
