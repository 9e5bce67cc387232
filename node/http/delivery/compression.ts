import { hasFileTrait } from '../../../protocol/sites/file-types.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { bodiless } from '../messages/messages.ts';
import { CODINGS, codedFields, type Form, isCompressible } from '../semantics/codings.ts';
import { codingOf } from '../semantics/fields.ts';
import { preferredCoding, varyNames } from '../semantics/vary.ts';
import type { Encodings } from './encodings.ts';

/**
 * Returns the form in which a client gets a response, or `undefined` if the response has only one. A personal response
 * is never compressed, because its length could reveal its secrets to an observer (BREACH).
 */
export function formOf(requested: ResolvedRequest, response: StoredResponse | Reply): Form | undefined {
  const { request, resolved } = requested;
  const { settings } = resolved.effectiveRules;
  if (!settings.compress || hasFileTrait(resolved.key, 'archive')) return undefined;
  const names = 'replica' in response ? sharedNamesOf(response) : arrivingNamesOf(response);
  if (!names) return undefined;
  const { lines, coding } = request;
  // Cookies in `key.cookies` are not personal: they select a response for many clients, such as a language.
  const isSelectedBy = (name: string) => names.includes(name) && lines(name).length > 0;
  const isPersonal = isSelectedBy('authorization') || (!settings.key?.cookies && isSelectedBy('cookie'));
  const own = 'replica' in response ? response.coding : codingOf(response.fields);
  if (own !== 'identity') return !isPersonal && coding === 'br' ? coding : undefined;
  return isPersonal ? 'identity' : coding;
}

/** Returns the names in Vary, if the response can get smaller and is for all clients that match them. */
function sharedNamesOf(stored: StoredResponse): readonly string[] | undefined {
  return stored.canShrink && !stored.isParticular && !stored.setsCookie ? stored.names : undefined;
}

/** Like `sharedNamesOf`, for a reply that may not be stored yet. */
function arrivingNamesOf({ source, file, fields, body }: Reply): readonly string[] | undefined {
  if (source.stored) return sharedNamesOf(source.stored);
  if (!source.isReusable || file || !isCompressible(fields, body.size)) return undefined;
  const names = varyNames(fields);
  return names === '*' ? undefined : names;
}

/** Returns a reply in the form that its client prefers. If compressing it would take long or gain nothing, that is the original. */
export function inClientForm(reply: Reply, requested: ResolvedRequest, encodings: Encodings): Reply {
  const form = formOf(requested, reply);
  if (!form) return reply;
  const { status, fields, source } = reply;
  const own = codingOf(fields) as Form;
  if (bodiless(status)) return own === 'identity' ? reply : { ...reply, fields: codedFields(fields, form) };
  const original = { body: reply.body, coding: own, stored: source.stored };
  const body = form === own || form === 'identity' ? undefined : encodings.bodyOf(original, form);
  return { ...reply, fields: codedFields(fields, body ? form : own), body: body ?? reply.body };
}

/** Starts to make the form of a new replica for clients with this Accept-Encoding, so that the first one finds it. */
export function prepareForm(
  context: EdgeContext,
  encodings: Encodings,
  stored: StoredResponse,
  accepted: readonly string[],
): void {
  const { replica, coding, isReusable } = stored;
  const form = preferredCoding(accepted, CODINGS);
  if (hasFileTrait(replica.key, 'archive')) return;
  // Skip plain text that a miss has stored: its client got it compressed already, and many pages get no second one.
  if (replica.source === 'client' && coding === 'identity') return;
  if (!form || form === coding || !isReusable || !sharedNamesOf(stored)) return;
  encodings.prepare(
    { body: { size: replica.size, read: () => context.read(replica) }, coding, stored },
    form,
  );
}
