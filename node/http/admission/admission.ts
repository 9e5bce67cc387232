import { PresageError } from '../../../protocol/errors.ts';
import type { HitContext } from '../cache/context.ts';
import type { Lookup } from '../cache/lookup.ts';
import type { FastRequest } from '../messages/known-requests.ts';
import type { RequestHead } from '../messages/messages.ts';
import { harmlessHeaders } from '../semantics/request-fields.ts';
import { admitPrivate } from './access.ts';
import type { Client } from './client.ts';
import { requireHttps } from './https-redirect.ts';
import { HEALTH_PATH } from './probes.ts';
import { EdgeRequest, type ResolvedRequest } from './request.ts';

/** Methods that clients must not use, because they echo requests, open tunnels or purge. */
const REFUSED_METHODS = new Set(['TRACE', 'TRACK', 'CONNECT', 'PURGE']);

/** An admitted request, memoized for connections of the same kind. */
interface Admitted extends ResolvedRequest {
  readonly isEncrypted: boolean;
}

/** Decides which requests the edge serves. */
export class Admission {
  readonly #context: HitContext;
  readonly #lookup: Lookup;
  readonly #harmless: RegExp;
  readonly #ownVia: RegExp;

  constructor(context: HitContext, lookup: Lookup) {
    this.#context = context;
    this.#lookup = lookup;
    this.#harmless = harmlessHeaders(context.options.harmlessHeaders);
    const name = context.via.slice(4).replace(/[.*+?^${}()|[\]\\]/g, '\\$&');
    this.#ownVia = new RegExp(`(?:^|,)\\s*[\\w./]+ ${name}\\s*(?:,|$)`);
  }

  /** Parses a request, finds its site and key, and checks access. Throws `HTTP_*` if the request is rejected. */
  admit(message: RequestHead, sender: Client): ResolvedRequest {
    const request = new EdgeRequest(message, sender.isFront, this.#harmless);
    if (REFUSED_METHODS.has(request.method))
      throw new PresageError('HTTP_MALFORMED', 'method not allowed', { status: 405 });
    const resolved = this.#lookup.resolve(request.host, request.target, request.secure);
    if (request.via !== undefined && this.#ownVia.test(request.via))
      throw new PresageError('HTTP_MALFORMED', 'forwarding loop: Via already names this PoP', {
        status: 508,
      });
    request.resolved = resolved;
    const requested = { request, resolved };
    requireHttps(requested);
    if (resolved.site.private)
      admitPrivate(requested, this.#context.options.name, this.#context.deps.clock.now());
    return requested;
  }

  /** Like `admit`, but returns `undefined` for probes and rejected requests. */
  tryAdmit(message: RequestHead, sender: Client): ResolvedRequest | undefined {
    try {
      return message.url?.startsWith(HEALTH_PATH) ? undefined : this.admit(message, sender);
    } catch {
      return undefined;
    }
  }

  /** Like `tryAdmit`, but memoized. */
  admitOnce(head: FastRequest, sender: Client, isEncrypted: boolean): ResolvedRequest | undefined {
    const known = head.memo as Admitted | undefined;
    const isAlike = known?.isEncrypted === isEncrypted && known.request.isFromFront === sender.isFront;
    if (isAlike && this.#lookup.isCurrent(known.resolved)) return known;
    const { method, url, rawHeaders, httpVersionMajor } = head;
    const socket = { encrypted: isEncrypted };
    const requested = this.tryAdmit({ method, url, rawHeaders, httpVersionMajor, socket }, sender);
    if (!requested) return undefined;
    const { request, resolved } = requested;
    const admitted: Admitted = { request, resolved, isEncrypted };
    // Credentials must be checked every time.
    if (!resolved.site.private && !request.hasAuthorization && !resolved.signed) head.memo = admitted;
    return admitted;
  }
}
