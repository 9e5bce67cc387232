import * as v from 'valibot';
import { CHARTER_BYTES } from '../../cluster/charter/document.ts';
import { FEATURE_NAME_MAX, FEATURES_MAX } from '../../cluster/charter/features.ts';
import { CERTIFICATE_BYTES, popName } from '../../cluster/membership/certificate.ts';
import { type Genesis, genesisBytes, genesisSchema } from '../../cluster/membership/genesis.ts';
import { MEMBERS_BYTES } from '../../cluster/membership/members.ts';
import { REVOCATION_BYTES } from '../../cluster/membership/revocation.ts';
import { type Codec, messageCodec, opaque } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { bytes, rows, text } from '../../core/wire/schemas.ts';

/** Maximum size of the request or the reply of any call, bytes. */
export const PAYLOAD_BYTES = 4 * CHARTER_BYTES;

/** Something that the operator can ask of a running PoP. It must be safe to repeat, because its reply may be lost. */
export interface OperatorCall<Request = unknown, Reply = unknown> {
  /** A released encoding never changes: give a new one a new name. */
  readonly name: string;
  /** Whether the call needs the operator's own key, or a charter key is enough. */
  readonly role: 'operator' | 'charter';
  readonly request: Codec<Request>;
  readonly reply: Codec<Reply>;
}

export const operatorCall = <Request, Reply>(
  call: OperatorCall<Request, Reply>,
): OperatorCall<Request, Reply> => call;

/** An empty request or reply. */
export const NOTHING: Codec<void> = { maxBytes: 0, encode: () => new Uint8Array(), decode: () => undefined };

/** What one PoP knows of another, or of itself. */
export interface SurveyedPop {
  /** Its signed certificate, which may have expired. */
  readonly signed: Uint8Array;
  /** Multiaddrs without the peer id. */
  readonly addresses: readonly string[];
  readonly release: string;
  /** The features of charters that it can read, if they are known. */
  readonly features: readonly string[] | undefined;
}

export interface Survey {
  /** The PoP that replies comes first. */
  readonly pops: readonly SurveyedPop[];
  /** The list with the highest version, and those that it does not cover. */
  readonly revocations: Uint8Array | undefined;
  readonly forks?: readonly Uint8Array[];
  /** The newest list of members. */
  readonly members?: Uint8Array | undefined;
}

export const SURVEYED_POPS = 1024;
export const SURVEYED_ADDRESSES = 8;

const surveyed = v.strictTuple([
  bytes(CERTIFICATE_BYTES),
  rows(text(128), SURVEYED_ADDRESSES),
  text(48),
  v.nullable(rows(text(FEATURE_NAME_MAX), FEATURES_MAX)),
]);

const FORKS_MAX = 64;
const surveyFields = [
  rows(surveyed, SURVEYED_POPS),
  v.nullable(bytes(REVOCATION_BYTES)),
  v.nullable(bytes(MEMBERS_BYTES)),
] as const;

export const revocationsIn = ({ revocations, forks = [] }: Survey): Uint8Array[] =>
  revocations ? [revocations, ...forks] : [];

/** The inverse of `revocationsIn`. */
export const withRevocations = ([revocations, ...forks]: readonly Uint8Array[]): Pick<
  Survey,
  'revocations' | 'forks'
> => ({
  revocations,
  forks: forks.slice(0, FORKS_MAX),
});

/** Like `FULL_SURVEY_CALL`, for earlier releases. They cannot read `forks`. */
export const SURVEY_CALL = operatorCall({
  name: 'survey',
  role: 'charter',
  request: NOTHING,
  reply: messageCodec(
    'survey',
    within(
      PAYLOAD_BYTES,
      v.union([
        v.strictTuple(surveyFields),
        v.strictTuple([...surveyFields, rows(bytes(REVOCATION_BYTES), FORKS_MAX)]),
      ]),
    ),
    ({ pops, revocations, members, forks = [] }: Survey) => [
      pops.map(({ signed, addresses, release, features }) => [signed, addresses, release, features ?? null]),
      revocations ?? null,
      members ?? null,
      ...(forks.length > 0 ? [forks] : []),
    ],
    ([pops, revocations, members, forks]): Survey => ({
      pops: pops.map(([signed, addresses, release, features]) => ({
        signed,
        addresses,
        release,
        features: features ?? undefined,
      })),
      revocations: revocations ?? undefined,
      members: members ?? undefined,
      ...(forks && { forks }),
    }),
  ),
});

/** Lists the PoPs of the cluster. Every connection of the operator starts with it. */
export const FULL_SURVEY_CALL = operatorCall({ ...SURVEY_CALL, name: 'survey/2' });

/** Delivers a signed revocation list. */
export const REVOKE_CALL = operatorCall({
  name: 'revoke',
  role: 'operator',
  request: opaque(REVOCATION_BYTES),
  reply: NOTHING,
});

export interface MembersReport {
  /** Id of the generation in which the PoP has seen its last decision. */
  readonly decided: Genesis;
  /** Names of the PoPs for whose upgrade its newest list waits. */
  readonly lacking: readonly string[];
}

/** Delivers a signed list of members. */
export const MEMBERS_CALL = operatorCall({
  name: 'members',
  role: 'operator',
  request: opaque(MEMBERS_BYTES),
  reply: messageCodec(
    'report on the members',
    v.strictTuple([genesisSchema, rows(popName, SURVEYED_POPS)]),
    ({ decided, lacking }: MembersReport) => [genesisBytes(decided), lacking],
    ([decided, lacking]): MembersReport => ({ decided, lacking }),
  ),
});
