import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Lookup } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { SharedRequest } from '../fills/fill.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { COMMON_ENCODINGS, type RequestLines } from '../semantics/vary.ts';
import type { ReplicaFills } from './replica-fills.ts';

// The first viewers of an announced file, as requests. This file only says what they send. Whether they get a hit is for
// the lookup to say, as for any client, and a file that one of them would miss is fetched with that very request.
//
// A player on another host also sends Origin. Its value is known only from `cors`, or from the origin's own CORS header.
// Any other player stands for itself: nothing is fetched for it, and the lookup only tells whether it would miss.

/** Request fields in which all clients differ from a background request, and those in which browsers do. */
export const OF_CLIENTS = /^(?:user-agent|x-forwarded-for)$/;
export const OF_BROWSERS =
  /^(?:accept-language|referer|sec-(?:fetch-(?:dest|mode|site)|ch-ua(?:-mobile|-platform)?|purpose))$/;
/** The value of such a field, or of Origin, with which no stored response was fetched. */
const STRANGER = 'https://viewer.invalid';
/** Maximum number of websites that each get a variant of their own, if the origin demands that. */
const WEBSITES_MAX = 8;
const WEBSITE = /^https?:\/\/[^\s*,]+$/;

/** One kind of viewer of one file. */
export interface Viewer {
  readonly isHttps: boolean;
  readonly fields: Fields;
  /** What the lookup finds for it. */
  readonly stored: StoredResponse | undefined;
}

export interface Viewing {
  readonly viewers: readonly Viewer[];
  /** Set if players on another host would miss, to whether the site has `cors` for them. */
  readonly otherHosts?: { readonly hasCors: boolean } | undefined;
}

/** Browsers offer Brotli only over HTTPS. Players such as ffmpeg accept no coding, and nor does a browser for a range. */
const codingsOf = (isHttps: boolean, isOfFilm: boolean): string[] => [
  COMMON_ENCODINGS,
  ...(isHttps ? [] : ['gzip']),
  ...(isOfFilm ? ['identity'] : []),
];

/** Looks up a file for each of its first viewers. `replicas` are all that are stored of it. */
export function viewingOf(
  { lookup, replication }: { readonly lookup: Lookup; readonly replication: ReplicaFills },
  file: { readonly site: Site; readonly isOfFilm: boolean } & Pick<Replica, 'key' | 'key16'>,
  overHttps: readonly boolean[],
  replicas: readonly Replica[],
): Viewing {
  const viewerOf = (isHttps: boolean, fields: Fields): Viewer & { readonly request: SharedRequest } => {
    const request = replication.requestFor(file.site, file, { isHttps, fields, isAnnounced: true });
    return {
      isHttps,
      fields,
      request,
      stored: lookup.select(request.resolved, ofAnyViewer(request), replicas)?.stored,
    };
  };
  const own = overHttps.flatMap((isHttps) =>
    codingsOf(isHttps, file.isOfFilm).map((coding) => viewerOf(isHttps, [['accept-encoding', coding]])),
  );
  const from = (origin: string, { isHttps, fields }: Viewer) =>
    viewerOf(isHttps, [...fields, ['origin', origin]]);
  const unfit = file.isOfFilm && own.find((one) => one.stored?.status === 200 && !from(STRANGER, one).stored);
  if (!unfit) return { viewers: own };
  const { cors } = unfit.request.resolved.effectiveRules.settings;
  const websites = cors?.origins ?? [
    firstOf(unfit.stored?.headers ?? [], 'access-control-allow-origin') ?? '',
  ];
  if (websites.length > WEBSITES_MAX || !websites.every((one) => WEBSITE.test(one)))
    return { viewers: own, otherHosts: { hasCors: cors !== undefined } };
  return { viewers: [...own, ...websites.flatMap((website) => own.map((one) => from(website, one)))] };
}

/** Whether a request field differs from browser to browser, unless a rule fixes it. */
export const differsByViewer = (name: string, { requestHeaders = {} }: Settings): boolean =>
  (OF_CLIENTS.test(name) || OF_BROWSERS.test(name)) && !Object.hasOwn(requestHeaders, name);

/** A variant for one language or User-Agent fits the request that has fetched it, but not every viewer. */
const ofAnyViewer =
  ({ resolved, lines }: SharedRequest): RequestLines =>
  (name) =>
    differsByViewer(name, resolved.effectiveRules.settings) ? [STRANGER] : lines(name);
