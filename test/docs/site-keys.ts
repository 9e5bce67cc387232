import * as v from 'valibot';
import { acmeTable } from '../../node/cluster/acme-toml.ts';
import { charterTable } from '../../node/cluster/charter-toml.ts';
import { folderTable } from '../../node/cluster/folder-toml.ts';
import { siteTable } from '../../node/cluster/site-toml.ts';
import {
  SETTING_NAMES,
  SETTINGS,
  type SettingName,
  type Settings,
} from '../../protocol/cluster/charter/rule-settings.ts';
import { code, page, table } from './markdown.ts';

/** The reference of sites and charters. Keys and defaults come from the schemas. A key without a meaning does not compile. */

type Meanings<Entries> = Readonly<Record<keyof Entries, string>>;

const hoursTable = charterTable.entries.hours.wrapped.value;

const SITE: Meanings<Omit<typeof siteTable.entries, SettingName>> = {
  id: 'Name of the site. It must not change.',
  hosts: 'Host names; `"*"` stands for all names that no other site has',
  originPrice:
    '[Price](../guides/events.md#limit-the-cost-of-traffic) of one MiB from the origin; by default `"0ms"`',
  zone: 'DNS zone in which Presage sends clients to PoPs; see [GeoDNS](../guides/dns.md)',
  allow: 'Names of the PoPs that may fetch, store and replicate the content',
  verify:
    '[Evidence](../guides/troubleshooting.md#require-more-than-a-signature) that a replica from another PoP needs besides its signature: `"none"` (the default), `"origin"` or `"two"`',
  httpsRedirect: '`true` [redirects](../guides/https.md#redirect-to-https) requests without TLS to HTTPS',
  warm: '`false` keeps PoPs from [fetching purged files again](replication.md#after-a-purge-or-a-deploy) before clients request them',
  ownAddress:
    'The client address that Presage states in [background requests](origin-traffic.md#background-requests), by default `"198.51.100.1"`. With `false` it states none, so the origin sees the address of the PoP.',
  shareCookies: '`true` sends the `Set-Cookie` of a stored response to all clients',
  private:
    'Whether clients need a signed URL or a token; see [Private sites](../guides/rules.md#private-sites)',
  accessKeys:
    'Names of the keys that sign URLs and tokens. The first one signs; all are accepted. By default, a private site has one.',
  prefetch:
    '`true` lets PoPs [prefetch](replication.md#prefetching) from the origin what pages, scripts and playlists name, as any preset does. Otherwise they replicate that only from each other. `false` ends that too, and the replication of co-requested files and request sequences.',
  shield:
    'Whether a miss goes through a [parent](origin-traffic.md#parents), which fetches the file for all PoPs: `"auto"` if that costs little time, `"home"` always, `"off"` never.',
  cutOff:
    'What a running PoP does while it has no peer, and so may miss purges: it serves stored content, or with `"revalidate"` asks the origin first',
  secret:
    "64 hex digits with which PoPs hash the site's URLs in their messages. After a change, they cannot find its stored responses. By default derived from `operator.key`.",
  normalise:
    'Which parts of the query are ignored: `{ dropParameters = ["utm_*"], sortParameters = true, ignoreQuery = false }`. A change [keeps the stored responses](../guides/changing.md#the-cache).',
  rules: '[Rules](../guides/rules.md) in their order. `moreRules` continues the list.',
  preset: 'Name of a [preset](../guides/presets.md), whose rules follow your own',
  folders: 'Up to 256 [folders](#folders), each with an origin and a preset of its own',
  trial:
    '`true` runs the preset in [shadow mode](../guides/changing.md#test-a-rule-in-shadow-mode), without effect on clients',
  certificate:
    '`"auto"` orders one [TLS certificate](../guides/https.md#automatic-certificates) for all `hosts` except `*`',
  certificateNames: 'Further names of that certificate, also wildcards',
  watch:
    'The [indexes](../guides/presets.md#replicate-new-files) whose new files are replicated before their first request',
  watchInterval: 'Time between two checks of an index; by default `"1m"`',
  dnsPops:
    '`2` names [a second PoP](../guides/dns.md#health-checks) in each DNS response, so that browsers fail over by themselves',
  spotChecks: '`false` switches [spot checks](../guides/changing.md#spot-checks) off',
};

const FOLDER: Meanings<Omit<typeof folderTable.entries, Exclude<SettingName, 'origin'>>> = {
  path: 'Such as `"/debian/"`. No folder may lie within another.',
  origin: 'A base URL or a list, as on a site. It gets each path without the folder.',
  preset: 'Any preset except `oci`. It applies only in the folder.',
  watch: 'As on a site, with paths that begin at the folder',
  watchInterval: 'By default that of the site, or else that of the preset',
};

const SETTING: Meanings<typeof SETTINGS> = {
  lifetime:
    'The TTL; you may write `ttl` instead. How long a response is fresh if the origin states neither a lifetime nor `no-cache`. `"10m"` covers 200, 203, 204, 301 and 308; `{ 200 = "1h", 404 = "10s" }` names statuses, also for negative caching. It counts from the fetch, whatever `Age` says. `"0s"` stores a response with a validator, also with `no-cache` or `max-age=0`, and revalidates each use.',
  maxLifetime:
    'The longest time after a fetch for which a response is served without the origin, `stale-while-revalidate` included. It makes nothing storable.',
  stripCookies:
    '`true` says that cookies do not matter for these paths, so already the first request [goes without them](origin-traffic.md#requests-with-cookies). Those in `key.cookies` stay.',
  overflow:
    '`true` lets a PoP whose link is full [redirect browsers and players](../guides/fronts.md#a-full-link) to another PoP. `"downloads"` also redirects the downloads of other programs.',
  keepRemoved:
    'How long a file is [served after the origin has lost it](../guides/presets.md#deploy-without-breaking-open-pages).',
  staleIfError:
    'How long an expired response is served [while the origin fails](caching.md#while-the-origin-fails), such as `"3d"`. It overrules `s-maxage` and `stale-if-error`, but not `must-revalidate` or a purge.',
  ignore:
    'Instructions [not to obey](../guides/rules.md#settings): `"lifetime"` (or `"ttl"`), `"no-store"`, `"set-cookie"` or `"reload"`',
  bypass:
    '`true` passes the request on as it came, without lookup, collapsing, peers or storing. `key` and `ignore` do not apply. `false` exempts a request from later rules.',
  requestHeaders:
    'Headers for the origin, such as `{ X-Tenant = "7", Referer = false }`, also with [variables](../guides/rules.md#variables). `false` removes one.',
  responseHeaders: 'The same for the client. They never affect what Presage stores or purges.',
  respond:
    'Responds with this status without the origin. It takes precedence over `bypass`. `false` exempts a request from later rules.',
  location: "Target of a `respond` with 301, 302, 303, 307 or 308. The client's query is appended.",
  rate: '[Limits the rate](../guides/rules.md#limit-clients) of requests, such as `"60/m"`. `false` exempts a request from later rules.',
  speed:
    '[Slows down](../guides/rules.md#limit-clients) all responses to a client together, such as `"2MiB/s"`',
  volume:
    '[Limits the bytes](../guides/rules.md#limit-clients) that a client gets in a period, such as `"50GiB/d"`',
  concurrency:
    '[Limits the responses](../guides/rules.md#limit-clients) that a client has in progress, such as `4`',
  rewrite: 'Path for the origin, such as `"/v2/$1"`. Keys, purges and other rules use the client\'s URL.',
  clientAddress:
    'Which requests carry [the client\'s address](origin-traffic.md#requests-of-clients): `true` (the default), `"passed"` or `false`',
  harmlessHeaders:
    '[Unknown request headers](origin-traffic.md#request-headers) that change no response, such as `["x-requested-with"]`. After a change of the list, responses are fetched again.',
  staleWhileRevalidate:
    'How long an expired response is served at once while it is revalidated, such as `"6h"`. It overrules `s-maxage` and `stale-while-revalidate`, but not `must-revalidate` or a purge. It makes nothing storable.',
  body: 'The [body](../guides/rules.md#error-pages) of a `respond`, as text or as `{ file = "…" }`',
  errorPages:
    '[Pages for browsers](../guides/rules.md#error-pages) by status, such as `{ 5xx.file = "down.html" }`',
  cors: 'Lets [a list of origins](../guides/rules.md#cors) read responses, and answers their preflights',
  compress: '`true` [compresses](caching.md#compression) text for clients',
  key: 'The cache key; see [below](#the-cache-key)',
  origin:
    'Required on a site without `folders`. A base URL, or [up to 16](../guides/origins.md#several-origins) in order of preference.',
  originHost:
    '`Host` for the origin; by default that of the client. `"$origin"` is the host of the URL in use.',
  originTls:
    "`name` is the name for SNI, which the certificate must have; by default the host of the URL. `ca` is a PEM file, relative to the TOML file, whose authorities replace the system's for all of `origin`. A file host may use either. Signing puts them into the charter.",
  originTimeout:
    'Maximum time until an origin starts its response; by default `http.originTimeout` or `http.passTimeout`. Connecting has [its own limit](origin-traffic.md#connections-to-the-origin).',
  originAuth: '[Credentials](../guides/origins.md#origins-with-credentials) for the origin',
  nextAfter404:
    'Whether a `GET` or `HEAD` goes to [the next origin after a 404](../guides/origins.md#the-next-origin-after-a-404), and never after a failure',
  follow: 'Hosts to which Presage [follows redirects](../guides/origins.md#redirects)',
  fileHosts:
    'Hosts to which a Python or cargo index links, and whose [files the site serves itself](../guides/presets.md#pypiorg-and-cratesio), such as `["files.example.net"]`. A rule with `path` cannot set it.',
  publicUrl:
    'The URL of the site, without a folder, for the whole URLs in the indexes of cargo and npm, such as `"https://crates.example.net"`',
  authorize:
    '`"origin"` lets the origin [allow or refuse each client](../guides/origins.md#forward-auth), also for hits (forward auth)',
};

const KEY: Meanings<NonNullable<Settings['key']>> = {
  query:
    'The only parameters that reach the origin and tell responses apart. `[]` removes all. `*` and `!` work as in conditions.',
  cookies: 'The same for cookies. A response for one of them stays at its PoP.',
  headers: 'Request headers to treat as if `Vary` named them',
};

const CHARTER: Meanings<typeof charterTable.entries> = {
  version: 'Raise it with every change. `presage apply` does that by itself.',
  regions: 'Names of the regions in which your clients and PoPs are',
  defaultRegion: 'Region of clients that cannot be located; by default the first region',
  networks: 'Client networks by region: `[{ cidr = "203.0.113.0/24", region = "us" }]`',
  countries:
    'Regions by country: `{ DE = "eu", US = "us" }`. Without `nearest`, the PoPs then need `geo.database`.',
  distances:
    'Round-trip times in ms, from clients of a region to a PoP or its region: `distances.eu = { eu = 10, us = 90 }`. Omitted ones are 5 within a region. Others follow from the positions of the PoPs with `nearest`, or are 300.',
  epoch: 'Time between two plans',
  horizon: 'How far the PoPs forecast',
  nearest:
    'Whether clients outside `networks` and `countries` get [the nearest region](../guides/dns.md#where-clients-go). By default `false` with a `defaultRegion`, else `true` in a new cluster, and then as in the previous version.',
  committee: 'Number of PoPs that forecast each resource, in clusters of 60 or more; 0 for all',
  hours: '[Off-peak windows and budgets](../guides/events.md#limit-the-cost-of-traffic) by region',
  acme: 'The authority for [automatic certificates](../guides/https.md#automatic-certificates)',
  sites: 'Your [sites](#sites), each as a table `[[sites]]`',
};

const HOURS: Meanings<typeof hoursTable.entries> = {
  timeZone: 'Time zone of the windows, such as `"Europe/Berlin"`. Daylight saving time applies.',
  offPeak:
    'Daily windows: `["23:00-06:00"]`. In them, PoPs also replicate large files that are less likely to be requested.',
  peakBudget: 'Bandwidth of each PoP for replication outside the windows: `"5MiB/s"`. By default unlimited.',
  offPeakBudget: 'The same within the windows',
};

const ACME: Meanings<typeof acmeTable.entries> = {
  acceptTerms: 'Must be `true`. You accept the terms of service of the authority.',
  contact: 'E-mail address for the accounts; optional. Each PoP has its own account.',
  directory: 'URL of the ACME directory',
  externalAccount:
    'Name of a [secret](../guides/origins.md#origins-with-credentials) with `KEY_ID:HMAC_KEY`, for authorities that demand external account binding, such as ZeroSSL and Google. A PoP needs it only for its first order. Google accepts a key once, so give each PoP its own.',
};

function defaultOf(schema: v.GenericSchema): string {
  if (!schema.type.endsWith('optional')) return 'required';
  const value: unknown = v.getDefault(schema);
  return value === undefined ? '' : code(JSON.stringify(value));
}

function keysTable<Key extends string>(
  meanings: Readonly<Record<Key, string>>,
  entries: Readonly<Record<NoInfer<Key>, v.GenericSchema>>,
): string {
  const rows = (Object.keys(meanings) as Key[])
    .toSorted()
    .map((key) => [code(key), defaultOf(entries[key]), meanings[key]]);
  return table(['key', 'default', 'meaning'], rows);
}

export const siteKeysPage = (): string =>
  page(
    '# Site and charter keys',
    'Sites are tables `[[sites]]` in the charter of a cluster, or in the [configuration file](../guides/rules.md#add-a-site) of a standalone PoP. If your PoPs run different versions, [some keys wait for the oldest](../guides/upgrading.md#charters).',
    '## Sites',
    'A site needs `id`, `hosts`, and `origin` or `folders`. Besides these keys, it may have any [setting](#settings).',
    keysTable(SITE, siteTable.entries),
    '### Folders',
    'A [folder](../guides/presets.md#one-host-many-repositories) may also have any setting.',
    keysTable(FOLDER, folderTable.entries),
    '## Settings',
    'A setting stands on a site, on a folder, or in a rule with [conditions](../guides/rules.md#conditions).',
    table(
      ['setting', 'meaning'],
      SETTING_NAMES.toSorted().map((name) => [code(name), SETTING[name]]),
    ),
    `A rule that tests more of a request than host and path may set only these: ${SETTING_NAMES.filter(
      (name) => SETTINGS[name].isPerRequest,
    )
      .map(code)
      .join(', ')}.`,
    '### The cache key',
    table(
      ['setting', 'meaning'],
      Object.entries(KEY).map(([name, meaning]) => [code(`key.${name}`), meaning]),
    ),
    '## The charter',
    'You write the charter in TOML. `presage keys charter` signs the first one, and [`presage apply`](../guides/changing.md) each change.',
    keysTable(CHARTER, charterTable.entries),
    '### hours',
    'Each region has its own table, such as `[hours.eu]`.',
    keysTable(HOURS, hoursTable.entries),
    '### acme',
    keysTable(ACME, acmeTable.entries),
  );
