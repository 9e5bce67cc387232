import type { ResolvedRequest } from '../admission/request.ts';
import type { Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { bodiless } from '../messages/messages.ts';
import { type Coding, codedFields, isCompressible } from '../semantics/codings.ts';
import { varyNames } from '../semantics/vary.ts';
import type { Encodings } from './encodings.ts';

/**
 * Returns the form in which a client gets a response, or `undefined` if the response has only one. A personal response
 * is never compressed, because its length could reveal its secrets to an observer (BREACH).
 */
export function codingOf(
  requested: ResolvedRequest,
  response: StoredResponse | Reply,
): Coding | 'identity' | undefined {
  const { settings } = requested.resolved.effectiveRules;
  if (!settings.compress) return undefined;
  const names = 'replica' in response ? sharedNamesOf(response) : arrivingNamesOf(response);
  if (!names) return undefined;
  const { lines, coding } = requested.request;
  // Cookies that a rule names select a response for many clients, such as a language.
  const isSelectedBy = (name: string) => names.includes(name) && lines(name).length > 0;
  const isPersonal = isSelectedBy('authorization') || (!settings.key?.cookies && isSelectedBy('cookie'));
  return isPersonal ? 'identity' : coding;
}

/** Returns the names in Vary, if the response is compressible and for all clients that match them. */
const sharedNamesOf = (stored: StoredResponse): readonly string[] | undefined =>
  stored.isCompressible && !stored.isParticular && !stored.setsCookie ? stored.names : undefined;

/** Like `sharedNamesOf`, for a reply that may not be stored yet. */
function arrivingNamesOf({ source, file, fields, body }: Reply): readonly string[] | undefined {
  if (source.stored) return sharedNamesOf(source.stored);
  if (!source.isReusable || file || !isCompressible(fields, body.size)) return undefined;
  const names = varyNames(fields);
  return names === '*' ? undefined : names;
}

/** Returns a reply in the form that its client prefers. While the encoders are busy, that is the original. */
export function compressed(reply: Reply, requested: ResolvedRequest, encodings: Encodings): Reply {
  const coding = codingOf(requested, reply);
  if (!coding || bodiless(reply.status)) return reply;
  const content = reply.source.stored?.replica.content;
  const body = coding === 'identity' ? undefined : encodings.bodyOf(reply.body, coding, content);
  return {
    ...reply,
    fields: codedFields(reply.fields, body ? coding : 'identity'),
    body: body ?? reply.body,
  };
}
