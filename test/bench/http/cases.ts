import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { byConnector, byH2load, byWrk, CONNECTIONS, HTTP1, HTTP2, type Loaded } from '../http-load.ts';
import { type Served, startBare, startBareHttp2 } from '../http-servers.ts';

export interface Case {
  readonly name: string;
  /** Size of the response to `/BYTES`, which is cached before the case starts. */
  readonly bytes: number;
  /** Selects the servers: plain HTTP with hits or misses, or TLS. */
  readonly kind: 'hit' | 'miss' | 'tls';
  /** The options of h2load with which the latency at half load is measured, if at all. */
  readonly paced?: readonly string[];
  /** Starts Node's own server, if the case compares that too. */
  readonly bare?: (bytes: number) => Promise<Served>;
  load(server: Served, directory: string, round: number): Promise<Loaded>;
}

const KB = 1024;

const hits = (name: string, bytes: number, kind: Case['kind'], headers: string[] = []): Case => ({
  name,
  bytes,
  kind,
  ...(kind === 'hit' && { bare: startBare }),
  load: (server) => byWrk(server, `/${bytes}`, headers),
});

const http2Hits = (name: string, bytes: number): Case => ({
  name,
  bytes,
  kind: 'tls',
  bare: startBareHttp2,
  load: (server) => byH2load(server, `/${bytes}`),
});

const handshakes = (kind: 'full' | 'resumed'): Case => ({
  name: `${kind} handshakes`,
  bytes: KB,
  kind: 'tls',
  load: (server) => byConnector(server, `/${KB}`, kind),
});

/** A wrk script in which all connections request the same new resource, then the next one. */
const MISS_SCRIPT = `
local count = 0
request = function()
  local name = math.floor(count / ${CONNECTIONS})
  count = count + 1
  return wrk.format("GET", wrk.path .. "/" .. name)
end
`;

async function coalescedMisses(server: Served, directory: string, round: number): Promise<Loaded> {
  const script = join(directory, 'miss.lua');
  await writeFile(script, MISS_SCRIPT);
  return byWrk(server, `/${10 * KB}/${round}`, [], script);
}

/** The cookie makes requests too long to memoize, so each is parsed as if its headers were new. */
const BROWSER = [
  'user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36',
  'accept: image/avif,image/webp,image/*,*/*;q=0.8',
  'accept-encoding: gzip, deflate, br, zstd',
  'accept-language: en-US,en;q=0.9',
  'referer: https://one.example/articles/1',
  'sec-fetch-dest: image',
  'sec-fetch-mode: no-cors',
  'sec-fetch-site: same-origin',
  `cookie: id=${'0123456789'.repeat(70)}`,
].flatMap((header) => ['-H', header]);
/** 200 URLs of 1 to 100 KB. Every 20th cannot be cached. */
const MIXED_PATHS = Array.from({ length: 200 }, (_, n) =>
  n % 20 === 19 ? `/${10 * KB + n}?private` : `/${[1, 4, 10, 30, 100][n % 5]! * KB + n}`,
);

const mixed = (name: string, options: readonly string[]): Case => ({
  name,
  bytes: KB,
  kind: 'tls',
  load: (server) => byH2load(server, MIXED_PATHS, [...options, ...BROWSER]),
});

/** The first case provides the headline result. */
export const CASES: readonly Case[] = [
  { ...hits('plain 10 KB', 10 * KB, 'hit'), paced: HTTP1 },
  hits('plain 1 KB', KB, 'hit'),
  hits('plain 1 MB', KB * KB, 'hit'),
  hits('plain revalidations', 10 * KB, 'hit', ['If-None-Match: "bench"']),
  { name: 'plain coalesced misses', bytes: 10 * KB, kind: 'miss', load: coalescedMisses },
  { ...hits('HTTPS 10 KB', 10 * KB, 'tls'), paced: HTTP1 },
  hits('HTTPS 1 KB', KB, 'tls'),
  { ...http2Hits('HTTP/2 10 KB', 10 * KB), paced: HTTP2 },
  http2Hits('HTTP/2 1 KB', KB),
  handshakes('full'),
  handshakes('resumed'),
  mixed('HTTPS mixed', HTTP1),
  mixed('HTTP/2 mixed', HTTP2),
  http2Hits('HTTP/2 1 MB', KB * KB),
];
