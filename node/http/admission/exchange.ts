import type { Writable } from 'node:stream';
import { prefetchesFromOrigin } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { ChildRequest } from '../../../protocol/replication/parent-messages.ts';
import type { Action } from '../../../protocol/sites/actions.ts';
import type { SignIn } from '../messages/sign-in.ts';
import type { Fields } from '../semantics/fields.ts';
import type { Client } from './client.ts';
import type { Permit } from './quotas.ts';
import type { ResolvedRequest } from './request.ts';

/** The reason why a request bypasses the cache. */
export type Bypass =
  'method' | 'upgrade' | 'body' | 'not-allowed' | 'signed-in' | 'ambiguous-url' | 'rule' | 'authorize';

/** A request that the edge serves: who asks, and for which resource. */
export interface Admitted extends ResolvedRequest {
  readonly kind: 'admitted';
  readonly client: Client;
  readonly bypass: Bypass | undefined;
  /** What a rule does with the request. It implies `bypass`. */
  readonly action: Action | undefined;
  /** Set if the origin may know the client by its connection. It implies `bypass`. */
  readonly signIn: SignIn | undefined;
}

/** Describes a request that another PoP has left to this one, as its parent. */
export interface Child extends Pick<ChildRequest, 'isBackground' | 'stripped'> {
  /** Called before the response includes bytes of a stored slice. */
  reads(replica: Replica): void;
  /** Called when the response reaches a slice. */
  passedOn(slice: Key16): void;
}

/** An admitted request whose turn has come. It gives no access to the client's connection. */
export interface Exchange extends Admitted {
  readonly permit: Permit;
  readonly child?: Child;
  readonly hasBody: boolean;
  /** Sends the request's body to `destination`, with backpressure. */
  pipeBody(destination: Writable): void;
  /** Passes on an interim response of the origin, unless the final one has begun. */
  interim(status: number, fields: Fields): void;
}

/** Whether a request may get early hints. Browsers act on them only for a navigation over HTTP/2. */
export const takesHints = ({ request, resolved, bypass }: Admitted): boolean =>
  request.head.httpVersionMajor === 2 &&
  prefetchesFromOrigin(resolved.site, resolved.effectiveRules.settings.folder) &&
  request.lines('sec-fetch-dest')[0] === 'document' &&
  request.method === 'GET' &&
  !request.isFromFront &&
  (!bypass || bypass === 'rule');
