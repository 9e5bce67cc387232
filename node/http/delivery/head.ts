import { CLEARED_FIELD, UNKEYED_FIELD } from '../../../protocol/core/replica.ts';
import { type EdgeRequest, isPrivate, type Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { PendingLease } from '../cache/lease-issuer.ts';
import type { Reply } from '../cache/reply.ts';
import { cacheStatusOf } from '../cache/source.ts';
import { bodiless } from '../messages/messages.ts';
import { markPrivate } from '../semantics/cache-control.ts';
import { CACHED_FOR_FIELD } from '../semantics/cached-for.ts';
import { withChanges } from '../semantics/fields.ts';
import { PROVEN_FIELD } from '../semantics/preset-limits.ts';
import { changesFor, withCors } from './ruled-fields.ts';

/** The names under which this PoP appears in Via and Cache-Status. */
export type PopNames = Pick<EdgeContext, 'via' | 'pop'>;

/** The client of a reply, as far as it is known. A refused request has no resource. */
export interface Recipient {
  readonly request?: EdgeRequest | undefined;
  readonly resolved?: Resolved;
  /** Set if a cache in front has sent the request. */
  readonly pendingLease?: PendingLease | undefined;
}

/** Fields that describe the origin's message, and hold only if that is passed on as it came. */
const FRAMING = new Set(['content-length', 'connection', 'transfer-encoding']);

/** Fields that Presage stores with a response for its own use. */
const NOTES = new Set([CLEARED_FIELD, CACHED_FOR_FIELD, PROVEN_FIELD]);

/** Returns the fields that a client gets, as `[name, value, …]`. Every head of the edge comes from here. */
export function headOf(
  names: PopNames,
  reply: Reply,
  { request, resolved, pendingLease }: Recipient,
): string[] {
  const { status, body, source, age, personal = [] } = reply;
  const isOwn = source.kind === 'none' || source.error !== undefined;
  const ruled = resolved ?? request?.resolved;
  const changes = ruled && changesFor(reply, ruled, request, names.pop);
  const isChanged = (name: string) => changes !== undefined && Object.hasOwn(changes, name);
  const fields = withCors(changes ? withChanges(reply.fields, changes) : reply.fields, ruled, request);
  const head: string[] = [];
  let via = '';
  let cacheStatus = '';
  let unkeyed = '';
  for (const [name, value] of reply.isPrivate || (resolved && isPrivate(resolved) && !source.error)
    ? markPrivate(fields)
    : fields) {
    if (name === 'via') via += `${value}, `;
    else if (name === 'cache-status') cacheStatus += `${value}, `;
    else if (name === UNKEYED_FIELD) unkeyed = `; unkeyed=${JSON.stringify(value)}`;
    else if (NOTES.has(name)) continue;
    else if (name === 'age' ? age === undefined : body.isPassed || !FRAMING.has(name)) head.push(name, value);
  }
  if (age !== undefined && !isChanged('age')) head.push('age', String(age));
  if (!isOwn && !isChanged('via')) head.push('via', via + names.via);
  if ((source.kind !== 'none' || source.action) && !isChanged('cache-status'))
    head.push('cache-status', cacheStatus + cacheStatusOf(names.pop, source, age) + unkeyed);
  for (const [name, value] of personal) if (!isChanged(name)) head.push(name, value);
  if (body.size !== undefined && !bodiless(status)) head.push('content-length', String(body.size));
  return (
    pendingLease?.mark(status, head, reply.file || personal.length > 0 ? undefined : source.stored) ?? head
  );
}
