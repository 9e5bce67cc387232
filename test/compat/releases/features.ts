import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startPebble } from '../../acme/pebble.ts';
import { startResolver } from '../../acme/resolver.ts';
import { type Daemon, until } from '../../e2e/daemon.ts';
import type { Program } from './program.ts';

/** The records that exist since 27ecf3a2: responses under rules, certificates, releases and watched indexes. */

export interface Features {
  /** Fingerprint of the automatic certificate. */
  readonly certificate: string;
  readonly release: { readonly id: string; readonly proof: string };
}

export const ZONE = 'cdn.example.net';

/** Requests whose responses only a rule makes storable. */
export const RULED = [
  { url: 'http://ruled.example.net/plain/file?page=1&other=2', headers: { cookie: 'lang=de; other=1' } },
  { url: 'http://ruled.example.net/plain/varied', headers: { 'accept-language': 'de' } },
  { url: 'http://preset.example.net/plain/app.js' },
];

/** The signed charter names the authority, so its port is one of the release. */
const authorityPort = (port: number): number => port + 5;

export const hasFeatures = async (program: Program): Promise<boolean> =>
  /^Usage: presage watched /.test((await program.run(['watched', '--help'])).out);

/** Returns the end of a charter that uses the features. */
export const featuresToml = (port: number): string => `
[[sites]]
id = "ruled"
hosts = ["ruled.example.net"]
origin = "http://127.0.0.1:${port}"
requestHeaders.X-Tenant = "7"
responseHeaders.X-Frame-Options = "DENY"
watch = ["http://ruled.example.net/feed.xml"]
watchInterval = "2s"
rules = [
  { name = "session", cookie = ["session"], bypass = true },
  { path = ["/plain/*"], lifetime = "1d", key.cookies = ["lang"], key.query = ["page"] },
]

[[sites]]
id = "preset"
hosts = ["preset.example.net"]
origin = "http://127.0.0.1:${port}"
preset = "static"

[[sites]]
id = "tls"
hosts = ["tls.${ZONE}"]
origin = "http://127.0.0.1:${port}"
certificate = "auto"

[acme]
directory = "https://127.0.0.1:${authorityPort(port)}/dir"
acceptTerms = true
`;

/** Starts the authority of the charter. Daemons that start afterwards trust it. */
export async function openAuthority(folder: string, port: number) {
  const resolver = await startResolver();
  const pebble = await startPebble(folder, { dns: resolver.address, port: authorityPort(port) });
  process.env.NODE_EXTRA_CA_CERTS = pebble.listenerCertificate;
  return {
    /** Lets the authority look for proofs in the DNS of `pop`. */
    delegateTo: (pop: Daemon) => resolver.delegate(ZONE, String(pop.ready.dns)),
    async close() {
      resolver.close();
      await pebble.stop();
    },
  };
}

export const certificateAt = async (pop: Daemon) =>
  (await pop.rpc<Result<'certificate.list'>>('certificate.list')).certificates[0]?.id;

export const watchedAt = async (pop: Daemon) => (await pop.rpc<Result<'watched'>>('watched')).indexes[0];

/** Returns the proof of a release once all PoPs have confirmed it. */
export async function proofOf(pop: Daemon, id: string): Promise<string | null | undefined> {
  const { state, pops } = await pop.rpc<Result<'release.show'>>('release.show', { id });
  return state === 'confirmed' ? pops[0]?.proof : undefined;
}

async function awaited(what: string, probe: () => Promise<string | null | undefined>): Promise<string> {
  let value = '';
  await until(what, async () => {
    value = (await probe()) ?? '';
    return value !== '';
  });
  return value;
}

/** Starts a release, and waits until both PoPs have stored a record of each feature. */
export async function writeFeatures(first: Daemon, second: Daemon): Promise<Features> {
  const files = ['file', 'large'].map((name) => ({ url: `http://www.example.net/released/${name}` }));
  const { id } = await first.rpc<Result<'release.start'>>('release.start', { files });
  const proof = await awaited('the release is confirmed', () => proofOf(first, id));
  const certificate = await awaited('a certificate is issued', () => certificateAt(first));
  await until('both PoPs have it', async () => (await certificateAt(second)) === certificate);
  for (const pop of [first, second])
    await until('the feed is remembered', async () => Boolean((await watchedAt(pop))?.changedAt));
  return { certificate, release: { id, proof } };
}
