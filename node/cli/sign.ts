import { join, resolve } from 'node:path';
import type { AccessKey, Site } from '../../protocol/cluster/charter/charter.ts';
import { openCharter } from '../../protocol/cluster/charter/document.ts';
import { rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import type { SigningKey } from '../../protocol/sites/access-key.ts';
import { canonicalHost, canonicalTarget } from '../../protocol/sites/key.ts';
import { keyingOf } from '../../protocol/sites/keying.ts';
import { type Scope, signatureQuery } from '../../protocol/sites/signed-url.ts';
import { Sites } from '../../protocol/sites/sites.ts';
import { mintToken } from '../../protocol/sites/token.ts';
import { derivedSigningKey } from '../cluster/charter-toml.ts';
import { fromPem, readPrivateKey, readText } from '../cluster/files.ts';
import { loadIdentity, STANDALONE_KEY } from '../cluster/identity.ts';
import { CHARTER_FILE, openOperator, readCluster } from '../cluster/issue.ts';
import { standaloneCharter } from '../cluster/standalone.ts';
import { loadConfig } from '../config/config.ts';
import { parseDuration } from '../config/units.ts';
import type { CommandIo } from '../platform/terminal.ts';
import { jsonText } from '../platform/terminal.ts';

export interface SignOptions {
  readonly dir: string;
  readonly charter?: string;
  /** Configuration file of a standalone PoP, whose sites replace the charter. */
  readonly config?: string;
  readonly site?: string;
  readonly key?: string;
  readonly privateKey?: string;
  readonly expires: string;
  readonly prefix?: string;
  readonly token?: boolean;
  readonly showKey?: boolean;
  readonly json?: boolean;
}

/** Output of `presage sign --json`. */
export interface Signed {
  readonly site: string;
  readonly key: string;
  /** ISO 8601. */
  readonly expires: string;
  readonly url?: string;
  readonly token?: string;
  /** Hex for HMAC, PEM for Ed25519. */
  readonly secret?: string;
}

/**
 * Signs a URL of a private site, or creates a bearer token, with a key from the charter. Needs no daemon. Throws
 * `RPC_PARAMS`, or the error of a file that cannot be read.
 *
 * @param now Unix ms
 */
export async function sign(url: string, options: SignOptions, io: CommandIo, now: number): Promise<void> {
  const signed = await signedBy(await sitesOf(options, io), url, options, io.cwd, now);
  const plain = options.showKey ? signed.secret : (signed.token ?? signed.url);
  io.stdout.write(`${options.json ? jsonText(signed) : plain}\n`);
}

async function sitesOf({ dir, charter, config: file }: SignOptions, { env, cwd }: CommandIo): Promise<Sites> {
  if (file !== undefined) {
    const config = loadConfig({ file, env, cwd });
    if (config.cluster.charter) return new Sites((await loadIdentity(config, Date.now())).charter);
    const key = await readPrivateKey(join(config.dataDir, STANDALONE_KEY), 'the key of the standalone PoP');
    return new Sites(standaloneCharter(config, key));
  }
  return signedSites(resolve(cwd, dir), charter === undefined ? undefined : resolve(cwd, charter));
}

/** Returns the sites of a signed charter, which it verifies with the cluster file in `directory`. */
export async function signedSites(
  directory: string,
  charterPath = join(directory, CHARTER_FILE),
): Promise<Sites> {
  const { operatorKey, genesis } = await readCluster(directory);
  const signed = fromPem('CHARTER', await readText(charterPath, 'the charter (--charter)'), charterPath);
  return new Sites(openCharter(signed, operatorKey, genesis).charter);
}

/** Returns the signed URL, token or key, depending on the options. */
async function signedBy(
  sites: Sites,
  text: string,
  options: SignOptions,
  cwd: string,
  now: number,
): Promise<Signed> {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol)) return wrong('URL', 'expected an http or https URL');
  const host = canonicalHost(url.host, url.protocol === 'https:' ? 443 : 80);
  const site = options.site === undefined ? sites.ofHost(url.hostname) : sites.ofId(options.site as SiteId);
  if (!site) return wrong('--site', `the charter has no site ${options.site ?? url.hostname}`);
  const key = await signingKey(site, options, cwd);
  const expires = Math.floor(timeOf(options.expires, now) / 1000);
  const { path } = canonicalTarget(host, url.pathname + url.search, keyingOf(site));
  const scope: Scope = options.prefix === undefined ? { path } : { prefix: prefixOf(options.prefix, path) };
  const base = { site: site.id, key: key.id, expires: new Date(expires * 1000).toISOString() };
  if (options.showKey) return { ...base, secret: secretOf(key) };
  if (options.token) {
    const open = 'prefix' in scope ? scope.prefix : path.replace(/\?.*/, '');
    return { ...base, token: mintToken(key, { site: site.id, expires, paths: [open] }) };
  }
  const mark = path.includes('?') ? '&' : '?';
  return {
    ...base,
    url: `${url.protocol}//${host}${path}${mark}${signatureQuery(key, host, scope, expires)}`,
  };
}

/** The charter has only the public half of an Ed25519 key. The other comes from a file, or from the operator's key. */
async function signingKey(site: Site, options: SignOptions, cwd: string): Promise<SigningKey> {
  const key = keyOf(site, options.key);
  if ('secret' in key) return key;
  const derive = async () => {
    const operator = await openOperator(resolve(cwd, options.dir));
    return derivedSigningKey(operator.key, operator.genesis, site.id, key.id);
  };
  const privateKey = await (options.privateKey === undefined
    ? derive()
    : readPrivateKey(resolve(cwd, options.privateKey), '--private-key'));
  if (Buffer.compare(rawPublicKey(privateKey), key.publicKey) !== 0)
    return wrong(
      '--private-key',
      `expected the PEM file that belongs to the publicKey of the access key ${key.id}`,
    );
  return { id: key.id, privateKey };
}

const secretOf = (key: SigningKey): string =>
  'secret' in key
    ? key.secret.toHex()
    : key.privateKey.export({ format: 'pem', type: 'pkcs8' }).toString().trim();

function keyOf({ id, private: isPrivate, accessKeys = [] }: Site, wanted: string | undefined): AccessKey {
  if (!isPrivate) return wrong('--site', `the site ${id} is not private: its URLs need no signature`);
  const key = wanted === undefined ? accessKeys[0] : accessKeys.find((each) => each.id === wanted);
  return key ?? wrong('--key', `the site ${id} has the keys ${accessKeys.map((each) => each.id).join(', ')}`);
}

function prefixOf(text: string, path: string): string {
  const prefix = canonicalTarget('', text, {
    dropParameters: [],
    sortParameters: false,
    ignoreQuery: true,
  }).path;
  if (!prefix.endsWith('/')) return wrong('--prefix', 'expected a path that ends in /');
  return path.startsWith(prefix) ? prefix : wrong('--prefix', `${path} is not below ${prefix}`);
}

/** Parses a future time, or a duration from now, into Unix ms. */
function timeOf(text: string, now: number): number {
  const at = /^\d{4}-/.test(text) ? Date.parse(text) : now + duration(text);
  if (!(at > now)) return wrong('--expires', 'expected a time in the future');
  return at;
}

function duration(text: string): number {
  try {
    return parseDuration(text);
  } catch {
    return wrong(
      '--expires',
      'expected a duration such as "2h" or "7d", or a time such as 2026-12-01T20:00:00Z',
    );
  }
}

function wrong(what: string, why: string): never {
  throw new PresageError('RPC_PARAMS', `${what}: ${why}`);
}
