import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import {
  type OfferedReplica,
  offerIn,
  REPLICA_PROTOCOL,
  replyWith,
} from '../../../protocol/replication/messages.ts';
import { HOSTILE_METADATA } from '../../support/hostile-metadata.ts';
import { signedWith } from '../../support/signatures.ts';
import type { SeededDraws } from '../world/random.ts';
import { key16In, popOf } from './operator.ts';

/** Ways in which a Byzantine PoP changes the replicas that it offers. */
export const FORGERIES = ['metadata', 'field', 'body', 'fence'] as const;
export type Forgery = (typeof FORGERIES)[number];

/** Header that marks a replica with forged metadata. No client may ever see it. */
export const FORGED = 'x-forged';

export type Forge = (offered: OfferedReplica) => OfferedReplica;

/** Applies `forge` to all offers in a reply of the replica protocol. */
export const forgeReplies = (replies: Uint8Array, forge: Forge): Uint8Array =>
  REPLICA_PROTOCOL.reply.encode(
    REPLICA_PROTOCOL.reply.decode(replies).map((reply) => {
      const offered = typeof reply === 'string' ? undefined : offerIn(reply);
      return offered ? replyWith(forge(offered)) : reply;
    }),
  );

export const changed = (
  offered: OfferedReplica,
  change: Partial<OfferedReplica['replica']>,
): OfferedReplica => ({
  ...offered,
  replica: { ...offered.replica, ...change },
});

/** Replaces the body and its hash. The ETag stays, so the origin would still respond with 304. */
export function withBody(offered: OfferedReplica, text: string): OfferedReplica {
  const body = Buffer.from(text);
  const content = chunkHashOf(body);
  return { ...changed(offered, { content, size: body.length }), body, chunks: [content] };
}

/** Replaces the signature with a valid one of the PoP `index`. */
export function signedBy(index: number, charter: Charter, offered: OfferedReplica): OfferedReplica {
  const replica = { ...offered.replica, key16: key16In(charter, offered.replica.key) };
  return { ...offered, signature: signedWith(popOf(index).key, replica) };
}

/** Returns the forgeries of the PoP `index`, in a cluster of `size` PoPs. */
export function forger(
  index: number,
  draws: SeededDraws,
  charter: Charter,
  size: number,
): Record<Forgery, Forge> {
  const signed: Forge = (offered) => signedBy(index, charter, offered);
  // A site without `verify` believes any member, so only tampering with a signed replica must be detected there.
  const lie: Forge = (offered) => {
    const { verify = 'none' } = charter.sites.find(({ id }) => id === offered.replica.site)!;
    return verify === 'none' ? offered : signed(offered);
  };
  // Byzantine PoPs tell different lies, because two that collude defeat `verify = "two"`.
  const marked = ({ replica }: OfferedReplica) => [...replica.headers, [FORGED, `by ${index}`] as const];
  return {
    metadata: (offered) => {
      const { status = 200, headers = [] } = draws.pick(Object.values(HOSTILE_METADATA));
      return signed(changed(offered, { status, headers: [...marked(offered), ...headers] }));
    },
    field: (offered) => lie(changed(offered, { headers: marked(offered) })),
    body: (offered) => lie(withBody(offered, `forged by ${index}`)),
    fence: (offered) => {
      const issuers = Array.from({ length: size }, (_, at) => popOf(at).certificate.pop);
      return signed(
        changed(offered, { fence: new Map(issuers.map((pop) => [pop, Number.MAX_SAFE_INTEGER])) }),
      );
    },
  };
}
