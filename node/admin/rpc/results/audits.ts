import * as v from 'valibot';
import { type Problem, problem } from '../../../../protocol/core/problems.ts';
import type { Store } from '../../../storage/storage.ts';
import { boolean, count, list, nullable, text } from './fields.ts';

/** The field `audits` of `status`. */
export const audits = list(
  v.object({
    pop: text('Peer id of the signer'),
    name: text('Name of the signer'),
    revoked: boolean('Whether the signer is revoked'),
    same: count('Responses that the origin confirmed'),
    different: count('Responses that differed: forged, or changed at the origin since'),
    forged: count('Responses with the strong ETag of the origin, but with another body'),
    key: nullable(text('Last forged response, or else the last different one')),
    reliesOn: list(v.string(), 'PoPs from which the signer claims to have that response'),
  }),
  'Responses from other PoPs that were compared with the origin since the start, by signer',
);
type Audits = v.InferOutput<typeof audits>;

export const auditsOf = (store: Pick<Store, 'audits' | 'trust'>): Audits =>
  store.audits.signers.map(({ example, ...signer }) => ({
    ...signer,
    revoked: store.trust.isRevoked(signer.pop),
    key: example?.key ?? null,
    reliesOn: [...(example?.reliesOn ?? [])],
  }));

/** Problems omit the URL, because they also reach PoPs that its site excludes. */
export const auditProblems = (signers: Audits): Problem[] =>
  signers
    .filter(({ forged, revoked }) => forged > 0 && !revoked)
    .map(({ name, reliesOn }) => {
      const excuse = reliesOn.length > 0 ? ` and claims to have it from ${reliesOn.join(', ')}` : '';
      return problem(
        'BODY_FORGED',
        `${name} has signed a body that the origin did not send${excuse}`,
        `unless the origin uses one ETag for different bodies, revoke the PoP and run \`presage purge --fetched-by ${name}\``,
        name,
      );
    });

export const auditRows = (signers: Audits): [name: string, value: string][] =>
  signers
    .filter(({ key }) => key !== null)
    .map(({ name, same, different, forged, key }) => [
      'audits',
      `signed by ${name}: ${same} confirmed, ${different} different, ${forged} forged; see ${key}`,
    ]);
