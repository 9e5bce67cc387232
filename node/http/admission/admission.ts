import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { actionOf, limitersOf, queryOf } from '../../../protocol/sites/actions.ts';
import { checkReadings } from '../../../protocol/sites/ambiguous-paths.ts';
import { OwnAudience } from '../../../protocol/sites/audience.ts';
import type { RuledRequest } from '../../../protocol/sites/conditions.ts';
import { isPreflight } from '../../../protocol/sites/cors.ts';
import { NO_RULES } from '../../../protocol/sites/effective-rules.ts';
import { PURGE_METHODS } from '../http1/purge-methods.ts';
import { type ClientSocket, type HttpRequest, hasBody, type OwnResponse } from '../messages/messages.ts';
import { unixTimeOf } from '../messages/stopwatch.ts';
import { type LoopNames, ownEntryPattern } from '../semantics/loops.ts';
import { type Harmless, harmlessHeaders } from '../semantics/request-fields.ts';
import { dropsOnlySignature } from '../semantics/signatures.ts';
import { admitPrivate } from './access.ts';
import { answerChallenge, type ChallengeResponse } from './acme-challenge.ts';
import type { Client, Clients } from './client.ts';
import type { Admitted, Bypass } from './exchange.ts';
import { requireHttps } from './https-redirect.ts';
import { answerProbe, HEALTH_PATH } from './probes.ts';
import { EdgeRequest, type Resolved } from './request.ts';
import type { Resolver } from './resolver.ts';
import type { RuleLimits } from './rule-limits.ts';
import { signInOf } from './sign-ins.ts';

/** Methods that clients must not use, because they echo requests, open tunnels or purge. */
const REFUSED_METHODS = new Set(['TRACE', 'TRACK', 'CONNECT', ...PURGE_METHODS]);
const OK: OwnResponse = { status: 200, fields: [] };

/** A request from any kind of connection. */
export type Arrived = Omit<HttpRequest, 'socket' | 'complete' | 'readableEnded'>;

export interface Refusal {
  readonly kind: 'refused';
  readonly client: Client;
  readonly error: PresageError;
  /** Absent if the head is malformed. */
  readonly request?: EdgeRequest | undefined;
}

/** The result of admission. A request about the PoP itself, such as a probe, is answered at once. */
export type AdmissionVerdict =
  | Admitted
  | Refusal
  | { readonly kind: 'answered'; readonly response: OwnResponse }
  | { readonly kind: 'purge'; readonly answer: Purger };

/** Checks the sender of a purge and carries it out. Never rejects. */
export type Purger = (message: HttpRequest) => Promise<OwnResponse>;

export interface AdmissionOptions extends LoopNames {
  readonly harmlessHeaders: readonly string[];
}

export interface AdmissionDeps {
  readonly clock: Pick<Clock, 'now' | 'monotonic'>;
  readonly clients: Pick<Clients, 'ofConnection' | 'behind'>;
  readonly resolver: Pick<Resolver, 'resolve'>;
  /** Absent in a rehearsal, which counts nothing. */
  readonly limits?: Pick<RuleLimits, 'ticketFor'>;
  /** Default: the sites that allow the name of this PoP. */
  readonly audience?: Pick<OwnAudience, 'allowsSelf'>;
  /** Set by a rehearsal whose request stands for one with a valid signature or token. */
  readonly hasAccess?: boolean;
  /** Tells probes why this PoP should get no new clients. */
  whyNotReady(): string | undefined;
  readonly challengeResponse?: ChallengeResponse;
  /** Without a purger, purges are refused. */
  purger?(): Purger | undefined;
  /** Answers a front's request for a test resource. */
  answerFront?(head: Arrived, socket: ClientSocket): OwnResponse | undefined;
}

/** Decides which requests the edge serves. */
export class Admission {
  readonly #audience: Pick<OwnAudience, 'allowsSelf'>;
  readonly #deps: AdmissionDeps;
  readonly #harmless: Harmless;
  readonly #ownEntry: RegExp;

  constructor(options: AdmissionOptions, deps: AdmissionDeps) {
    this.#audience = deps.audience ?? new OwnAudience(options.name);
    this.#deps = deps;
    this.#harmless = harmlessHeaders(options.harmlessHeaders);
    this.#ownEntry = ownEntryPattern(options);
  }

  /**
   * Parses a request, finds its client, site and key, and checks access. Never throws.
   *
   * Credentials must have been valid at the request's arrival, which is now unless `arrivedAt` has its monotonic ms. Keys
   * and rules are always the present ones.
   */
  admit(head: Arrived, socket: ClientSocket, arrivedAt = head.arrival?.at): AdmissionVerdict {
    const { clients } = this.#deps;
    const sender = clients.ofConnection(socket);
    const client = clients.behind(sender, head.rawHeaders);
    const response = this.#answer(head, socket, sender);
    if (response) return { kind: 'answered', response };
    const answer = PURGE_METHODS.has(head.method ?? '') && this.#deps.purger?.();
    if (answer) return { kind: 'purge', answer };
    let request: EdgeRequest | undefined;
    try {
      const { method, url, rawHeaders, httpVersion, httpVersionMajor } = head;
      const message = { method, url, rawHeaders, httpVersion, httpVersionMajor, socket };
      request = new EdgeRequest(message, sender.isFront, this.#harmless, client.address);
      return this.#check(head, socket, request, client, arrivedAt);
    } catch (error) {
      return { kind: 'refused', client, error: coded(error), request };
    }
  }

  #answer(head: Arrived, socket: ClientSocket, sender: Client): OwnResponse | undefined {
    if (head.url?.startsWith(HEALTH_PATH)) return answerProbe(head, this.#deps.whyNotReady);
    // Answer `OPTIONS *` here: it names no resource (RFC 9110 §9.3.7), and load balancers use it as a check.
    if (head.url === '*' && head.method === 'OPTIONS') return OK;
    const { challengeResponse } = this.#deps;
    const proof = challengeResponse && answerChallenge(head, challengeResponse);
    if (proof) return proof;
    return sender.isFront ? this.#deps.answerFront?.(head, socket) : undefined;
  }

  /** Throws `HTTP_*` if the request is refused. */
  #check(
    head: Arrived,
    socket: ClientSocket,
    request: EdgeRequest,
    client: Client,
    arrivedAt?: number,
  ): Admitted {
    const { clock } = this.#deps;
    if (REFUSED_METHODS.has(request.method))
      throw new PresageError('HTTP_MALFORMED', 'method not allowed', { status: 405 });
    const resolved = this.#deps.resolver.resolve(request.host, request.target, request.secure);
    request.resolved = resolved;
    if (this.#hasLooped(request))
      throw new PresageError('HTTP_MALFORMED', 'forwarding loop: CDN-Loop or Via already names this PoP', {
        status: 508,
      });
    const signIn = signInOf({ request, resolved }, socket, client);
    if (signIn) request.hasAuthorization = true;
    const bypass = this.#whyBypassed(head, resolved) ?? (signIn && 'signed-in');
    const admitted: Admitted = {
      kind: 'admitted',
      client,
      request,
      resolved,
      bypass,
      action: undefined,
      signIn,
    };
    requireHttps(admitted);
    // Skip the access check for a preflight: it has no credentials, and `cors` answers it without the origin.
    if (
      resolved.site.private &&
      !this.#deps.hasAccess &&
      !(resolved.effectiveRules.settings.cors && isPreflight(request))
    )
      admitPrivate(
        admitted,
        this.#audience,
        arrivedAt === undefined ? clock.now() : unixTimeOf(clock, arrivedAt),
      );
    if (resolved.isAmbiguous)
      checkReadings(resolved.site, resolved.name, resolved.path, ruledRequest(admitted));
    return resolved.effectiveRules === NO_RULES ? admitted : withRules(admitted, this.#deps.limits);
  }

  #hasLooped({ via, cdnLoop }: EdgeRequest): boolean {
    return (via ?? cdnLoop) !== undefined && this.#ownEntry.test([via, cdnLoop].join());
  }

  #whyBypassed(head: Arrived, { site, isAmbiguous }: Resolved): Bypass | undefined {
    if (head.upgrade) return 'upgrade';
    if (head.method !== 'GET' && head.method !== 'HEAD') return 'method';
    // DNS sends no clients to a PoP that may not store the site, but those that arrive are still served.
    if (!this.#audience.allowsSelf(site)) return 'not-allowed';
    if (isAmbiguous) return 'ambiguous-url';
    // A body is not part of the key, but could change the response.
    return hasBody(head) ? 'body' : undefined;
  }
}

export const ruledRequest = ({
  request,
  resolved,
  client,
}: Pick<Admitted, 'request' | 'resolved' | 'client'>): RuledRequest => ({
  method: request.method,
  query: queryOf(resolved.verbatim),
  address: client.address,
  countryOf: client.countryOf,
  raw: request.raw,
});

/** The parameters with which S3 sends other bytes than the object has now. A bucket gets no query from a PoP. */
const OF_OTHER_OBJECT = /[?&](versionId|partNumber)=/;

/** Evaluates the request conditions, and then removes from the request what the origin must not get. */
function withRules(admitted: Admitted, limits: AdmissionDeps['limits']): Admitted {
  const { kind, client, request, resolved, bypass: usual, signIn } = admitted;
  const { effectiveRules } = resolved;
  const ruled = ruledRequest(admitted);
  const action = actionOf(effectiveRules, ruled);
  const limiters = limitersOf(effectiveRules, ruled);
  if (limiters) request.limits = limits?.ticketFor(resolved.site, limiters, client);
  const selector =
    effectiveRules.settings.originAuth?.kind === 's3' && OF_OTHER_OBJECT.exec(resolved.verbatim)?.[1];
  if (selector && !effectiveRules.settings.authorize)
    throw new PresageError(
      'HTTP_MALFORMED',
      `this site serves only whole objects in their present version; remove ${selector}`,
    );
  let bypass = usual ?? (action && 'rule');
  // Bypass if the key drops a parameter such as `?acl`. The origin would authorize and send another resource.
  if (effectiveRules.settings.authorize && !dropsOnlySignature(resolved)) bypass ??= 'authorize';
  request.shape(effectiveRules.settings, bypass === undefined);
  return { kind, client, request, resolved, bypass, action, signIn };
}
