import { type SiteCertificate, subjectOf } from '../../../protocol/certificates/certificate.ts';
import { CERTIFICATE_KEY_PROTOCOL, CERTIFICATES_PROTOCOL } from '../../../protocol/certificates/messages.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { founder, START } from '../../property/consensus/decision/cluster.ts';
import { roundTrip, type Target } from '../target.ts';

const site = 'shop' as SiteId;
const directory = 'https://ca.test/dir';
const terms = { names: ['shop.example'], notBefore: START, notAfter: START + 86_400_000 };
const held: SiteCertificate = {
  ...terms,
  certificate: 'chain',
  key: 'key',
  id: 'ab'.repeat(32),
  directory,
  subject: subjectOf(directory, terms.names),
  orderedBy: founder(1).pop,
  orderedAt: START,
  audience: { allow: ['*'], charter: 1, revocations: 0 },
};
const { request: reports } = CERTIFICATES_PROTOCOL;
const { reply } = CERTIFICATE_KEY_PROTOCOL;

export const certificateTargets: readonly Target[] = [
  {
    name: 'certificate-reports',
    shape: 'messagepack',
    seeds: [
      reports.encode([{ site, issued: held, isOrdering: false, fault: undefined }]),
      reports.encode([
        { site, issued: undefined, isOrdering: true, fault: { code: 'ACME_REFUSED', detail: 'no' } },
      ]),
    ],
    run: roundTrip(reports.decode, reports.encode),
  },
  {
    name: 'certificate-key',
    shape: 'messagepack',
    seeds: [reply.encode(held), reply.encode(undefined)],
    run: roundTrip(reply.decode, reply.encode),
  },
];
