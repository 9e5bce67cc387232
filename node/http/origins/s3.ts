import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { effectiveRulesOf, withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { withFolder } from '../../../protocol/sites/folders.ts';
import { pathBeforeRewrite } from '../../../protocol/sites/rewrites.ts';
import { firstOf } from '../semantics/fields.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { hasValidator } from '../semantics/validators.ts';
import { type Attempt, type Send, withField } from './attempt.ts';
import { discard, ownResponse, shortText } from './bodies.ts';
import type { OriginResponse } from './origin.ts';
import { refusalIn, withoutDocument } from './s3-errors.ts';
import { sign } from './s3-signature.ts';
import type { Secrets } from './secrets.ts';

/** Headers with which a client could select something else than the object, at S3 or a compatible server. */
const OF_STORAGE = /^x-(?:amz|goog|minio)-/;
/** Pauses before the repetitions that S3 expects after `SlowDown` and `InternalError`, real ms. */
const PAUSES_MS = [100, 400];
/** Statuses whose cause is only in the document, which a response to HEAD lacks. */
const UNEXPLAINED = new Set([400, 403]);

interface Access {
  readonly region: string;
  /** Undefined for a public bucket. */
  readonly secret: string | undefined;
}

/** Reads objects of buckets, with AWS Signature Version 4 unless they are public. Never lists a bucket. */
export class Buckets {
  readonly #secrets: Secrets;
  readonly #clock: Clock;
  readonly #send: Send;
  /** The origins that have responded as AWS, whatever their name is. */
  readonly #ofAws = new Set<string>();

  constructor(secrets: Secrets, clock: Clock, send: Send) {
    this.#secrets = secrets;
    this.#clock = clock;
    this.#send = send;
  }

  async fetch(request: Attempt, access: Access): Promise<OriginResponse> {
    const attempt = { ...request, path: withoutQuery(request.path) };
    if (attempt.method === 'OPTIONS') return this.#read(attempt, access);
    const response = await this.#find(attempt, access);
    return isMissing(response) && (await this.#isFolder(attempt, access))
      ? redirectToFolder(attempt, response)
      : response;
  }

  /** Only AWS reads `+` as a blank. If it has no such key, one with a plus sign is found, as at other services. */
  async #find(attempt: Attempt, access: Access): Promise<OriginResponse> {
    const { server, path } = attempt;
    const isAws = () => this.#ofAws.has(server.url) || /\.amazonaws\.com(?:\.cn)?$/.test(server.url);
    if (!path.includes('+') || !hasRulesOfBlanks(attempt)) return this.#read(attempt, access);
    if (!isAws()) {
      const literal = await this.#read(attempt, access);
      if (!isAws()) return literal;
      discard(literal);
    }
    const response = await this.#read({ ...attempt, path: withBlanks(path) }, access);
    return isMissing(response) ? this.#read(attempt, access) : response;
  }

  /** Whether a rule would find an index page if the path ended with a slash. */
  async #isFolder(attempt: Attempt, access: Access): Promise<boolean> {
    const { site, clientHost, basePath, settings } = attempt;
    const path = attempt.path.slice(basePath.length);
    // Redirect no path that starts with two slashes, which browsers would read as a host.
    if (settings.rewrite || /^\/[/\\]|\.[a-z]\w*$/i.test(path)) return false;
    const { rewritten } = effectiveRulesOf(site, clientHost, withFolder(settings.folder, `${path}/`));
    if (!rewritten || rewritten.endsWith('/')) return false;
    const headers = attempt.headers.filter(([name]) => !NARROWING.has(name));
    const index = await this.#signed(
      { ...attempt, method: 'HEAD', path: basePath + rewritten, headers },
      access,
    );
    discard(index);
    return index.status === 200;
  }

  async #read(attempt: Attempt, access: Access): Promise<OriginResponse> {
    const { secret, region } = access;
    let response = await this.#signed(attempt, access);
    // Retry only if there is no other origin, which would respond sooner.
    for (const pauseMs of attempt.origins.length > 1 ? [] : PAUSES_MS) {
      if ((response.status !== 500 && response.status !== 503) || firstOf(response.headers, 'retry-after'))
        break;
      discard(response);
      await sleep(this.#clock, pauseMs);
      response = await this.#signed(attempt, access);
    }
    const { status, headers } = response;
    if (attempt.method !== 'OPTIONS' && isListing(response)) {
      discard(response);
      throw notAnObject();
    }
    if (status < 300 || status === 304 || firstOf(headers, 'location') !== undefined) {
      if (!secret) return response;
      this.#secrets.accepted(secret);
      return withoutDefaultOfGoogle(response);
    }
    let xml = await shortText(response);
    if (secret && attempt.method === 'HEAD' && UNEXPLAINED.has(status))
      xml = await shortText(
        await this.#signed({ ...withField(attempt, 'range', 'bytes=0-0'), method: 'GET' }, access),
      );
    const refusal = refusalIn(response, xml, region);
    const refused = refusal && secret && this.#secrets.refused(secret, refusal.reason, refusal.remedy);
    if (refusal?.cause === 'region')
      throw new PresageError('ORIGIN_REGION', refusal.reason, { proxyStatus: 'proxy_configuration_error' });
    if (refused) throw refused;
    return withoutDocument(response);
  }

  async #signed(attempt: Attempt, { region, secret }: Access): Promise<OriginResponse> {
    const path = objectPath(attempt.path);
    const signature = secret
      ? await sign(
          { ...attempt, path },
          region,
          this.#secrets.valueOf({ kind: 's3', secret }),
          this.#clock.now(),
        )
      : [];
    // SeaweedFS would check the signature against the forwarded host.
    const isSent = (name: string) => !OF_STORAGE.test(name) && !(secret && name === 'x-forwarded-host');
    const headers = [...attempt.headers.filter(([name]) => isSent(name)), ...signature];
    const response = await this.#send({ ...attempt, path, headers });
    if (firstOf(response.headers, 'server') === 'AmazonS3') this.#ofAws.add(attempt.server.url);
    return response;
  }
}

/** S3 responds with 403 for a missing object, unless the secret may list the bucket. */
const isMissing = ({ status }: OriginResponse): boolean => status === 403 || status === 404;

const withBlanks = (path: string): string => path.replaceAll('+', '%20');

/** Whether the request has passed the rules that guard its path with blanks. A plus sign must be no way around them. */
function hasRulesOfBlanks({ site, clientHost, basePath, path, settings }: Attempt): boolean {
  const inner = path.slice(basePath.length);
  const own = pathBeforeRewrite(site, clientHost, settings, inner) ?? withFolder(settings.folder, inner);
  const passed = effectiveRulesOf(site, clientHost, own).responders;
  const other = effectiveRulesOf(site, clientHost, withBlanks(own));
  return (
    other.settings.authorize === settings.authorize && other.responders.every((rule) => passed.includes(rule))
  );
}

/** Responds as the website endpoint of S3 does. */
function redirectToFolder({ path, clientHost, settings }: Attempt, missing: OriginResponse): OriginResponse {
  // Under `follow`, name the client's host, so that this PoP does not follow the redirect itself.
  const location = `${settings.follow ? `//${clientHost}` : ''}${path}/`;
  const kept = missing.headers.filter(([name]) => !name.startsWith('content-'));
  return ownResponse(
    302,
    [...kept, ['location', location], ['cache-control', 'max-age=60']],
    '',
    missing.receivedAt,
  );
}

/** Google marks each object that needs a signature and has no Cache-Control. The signature is that of this PoP. */
function withoutDefaultOfGoogle(response: OriginResponse): OriginResponse {
  const { headers } = response;
  const isDefault =
    firstOf(headers, 'cache-control') === 'private, max-age=0' &&
    headers.some(([name]) => /^x-(?:goog|guploader)-/.test(name));
  return isDefault
    ? { ...response, headers: headers.filter(([name]) => name !== 'cache-control' && name !== 'expires') }
    : response;
}

/** Returns a path encoded as S3 does when it checks a signature. */
function objectPath(path: string): string {
  // Refuse an encoded slash, which S3 reads as a slash although the rules for paths do not.
  if (path.endsWith('/') || /%2f/i.test(path)) throw notAnObject();
  return path.replace(/%[0-9a-f]{2}|[^\w.~/-]/gi, (found) => {
    const code = found.length === 1 ? found.charCodeAt(0) : Number.parseInt(found.slice(1), 16);
    const char = String.fromCharCode(code);
    return /[\w.~-]/.test(char) ? char : `%${code.toString(16).toUpperCase().padStart(2, '0')}`;
  });
}

/** If the URL of the origin names no bucket, `/BUCKET` lists one. Unlike an object, a list has no validator. */
const isListing = ({ status, headers }: OriginResponse): boolean =>
  status === 200 &&
  /^(?:application|text)\/xml/.test(firstOf(headers, 'content-type') ?? '') &&
  !hasValidator(headers);

const notAnObject = () => new PresageError('HTTP_FORBIDDEN', 'the URL names no object of the bucket');
