import { CHARTER_BYTES } from '../../cluster/charter/document.ts';
import { FEATURE_NAME_MAX, FEATURES_MAX } from '../../cluster/charter/features.ts';
import { CERTIFICATE_BYTES, popName } from '../../cluster/membership/certificate.ts';
import { genesisSchema } from '../../cluster/membership/genesis.ts';
import { MEMBERS_BYTES } from '../../cluster/membership/members.ts';
import { REVOCATION_BYTES } from '../../cluster/membership/revocation.ts';
import { type Codec, messageCodec, opaque } from '../../core/wire/codec.ts';
import { optional, orUndefined, record } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import { oneOf, type Value, type Wire } from '../../core/wire/packing.ts';
import { bytes, rows, text } from '../../core/wire/schemas.ts';

/** Maximum size of the request or the reply of any call, bytes. */
export const PAYLOAD_BYTES = 4 * CHARTER_BYTES;

/** Something that the operator can ask of a running PoP. It must be safe to repeat, because its reply may be lost. */
export interface OperatorCall<Request = unknown, Reply = unknown> {
  /** A released encoding never changes: give a new one a new name. */
  readonly name: string;
  /** Whether the call needs the operator's own key, or a charter key is enough. */
  readonly role: 'operator' | 'charter';
  /** Set if no other PoP may pass the call on, because it could read the request and the reply. */
  readonly isConfidential?: true;
  readonly request: Codec<Request>;
  readonly reply: Codec<Reply>;
}

export const operatorCall = <Request, Reply>(
  call: OperatorCall<Request, Reply>,
): OperatorCall<Request, Reply> => call;

/** An empty request or reply. */
export const NOTHING: Codec<void> = { maxBytes: 0, encode: () => new Uint8Array(), decode: () => undefined };

export const SURVEYED_POPS = 1024;
export const SURVEYED_ADDRESSES = 8;

const surveyedPop = record({
  /** Its signed certificate, which may have expired. */
  signed: bytes(CERTIFICATE_BYTES),
  /** Multiaddrs without the peer id. */
  addresses: rows(text(128), SURVEYED_ADDRESSES),
  release: text(48),
  /** The features of charters that it can read, if they are known. */
  features: orUndefined(rows(text(FEATURE_NAME_MAX), FEATURES_MAX)),
});
/** What one PoP knows of another, or of itself. */
export type SurveyedPop = Value<typeof surveyedPop>;

const FORKS_MAX = 64;
const surveyFields = {
  /** The PoP that replies comes first. */
  pops: rows(surveyedPop, SURVEYED_POPS),
  /** The list with the highest version. */
  revocations: orUndefined(bytes(REVOCATION_BYTES)),
  /** The newest list of members. */
  members: optional(bytes(MEMBERS_BYTES)),
};
const withoutForks = record(surveyFields);

export interface Survey extends Value<typeof withoutForks> {
  /** The lists of revocations that `revocations` does not cover. */
  readonly forks?: readonly Uint8Array[];
}

const survey: Wire<Survey> = oneOf(
  [withoutForks, record({ ...surveyFields, forks: rows(bytes(REVOCATION_BYTES), FORKS_MAX) })],
  ({ forks = [] }: Survey) => (forks.length > 0 ? 1 : 0),
);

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

/** Lists the PoPs of the cluster. Every connection of the operator starts with it. Exports contain its reply. */
export const SURVEY_CALL = operatorCall({
  name: 'survey/2',
  role: 'charter',
  request: NOTHING,
  reply: messageCodec('survey', within(PAYLOAD_BYTES, survey)),
});

/** Delivers a signed revocation list. */
export const REVOKE_CALL = operatorCall({
  name: 'revoke',
  role: 'operator',
  request: opaque(REVOCATION_BYTES),
  reply: NOTHING,
});

const membersReport = record({
  /** Id of the generation in which the PoP has seen its last decision. */
  decided: genesisSchema,
  /** Always empty. The schema of 0.9.0 demands the field. */
  lacking: rows(popName, SURVEYED_POPS),
});

/** Delivers a signed list of members. */
export const MEMBERS_CALL = operatorCall({
  name: 'members',
  role: 'operator',
  request: opaque(MEMBERS_BYTES),
  reply: messageCodec('report on the members', membersReport),
});
