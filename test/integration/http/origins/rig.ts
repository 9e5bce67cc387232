import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { RequestListener } from 'node:http';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parse } from 'smol-toml';
import { onTestFinished } from 'vitest';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { OriginHealth } from '../../../../node/http/origins/health.ts';
import { Secrets } from '../../../../node/http/origins/secrets.ts';
import { http } from '../../../e2e/daemon.ts';
import { type EdgeSetting, realClock, startEdge } from '../../../support/edge-under-test.ts';
import { freePort } from '../../../support/ports.ts';
import { silentLog } from '../../../support/step-clock.ts';
import { ONE } from '../certificates.ts';
import { type Handler, type OriginUnderTest, startOrigin } from '../origin.ts';

export const FRESH = { 'cache-control': 'max-age=60' };

/** Starts a server on a loopback port for the duration of a test. */
export async function server(handler: Handler): Promise<OriginUnderTest & { readonly host: string }> {
  const origin = await startOrigin(handler);
  onTestFinished(() => origin.close());
  return Object.assign(origin, { host: new URL(origin.url).host });
}

/** Like `server`, with the certificate `ONE`. Returns its URL. */
export async function secureServer(listener: RequestListener): Promise<string> {
  const origin = createServer({ cert: ONE.certificate, key: ONE.key }, listener);
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  onTestFinished(() => void origin.close());
  return `https://127.0.0.1:${(origin.address() as AddressInfo).port}`;
}

export const replying =
  (status: number, headers: Record<string, string> = {}, text = ''): Handler =>
  (_request, response) =>
    void response.writeHead(status, { 'content-length': Buffer.byteLength(text), ...headers }).end(text);

/** Starts an edge for the site `www.test` with these keys. `files` are its secrets and authorities. */
export async function edgeFor(
  toml: string,
  files: Record<string, string> = {},
  more: Partial<EdgeSetting> = {},
) {
  const directory = mkdtempSync(join(tmpdir(), 'presage-secrets-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const write = (name: string, text: string) => writeFileSync(join(directory, name), text);
  for (const [name, text] of Object.entries(files)) write(name, text);
  const table = { id: 'test', hosts: ['*'], shield: 'off', prefetch: false, ...parse(toml) };
  const { secret: _secret, accessKeys: _keys, ...site } = readSite(table, 0, directory);
  let aheadMs = 0;
  const clock = { ...realClock, monotonic: () => realClock.monotonic() + aheadMs };
  const health = new OriginHealth({ clock, log: silentLog });
  const secrets = new Secrets(directory);
  const originDeps = { clock, health, secrets };
  const edge = await startEdge({
    origin: site.origin,
    site,
    originDeps,
    ...more,
    deps: { clock, ...more.deps },
  });
  onTestFinished(() => edge.close());
  return {
    ...edge,
    health,
    secrets,
    write,
    /** Advances the monotonic clock. */
    skip(ms: number) {
      aheadMs += ms;
    },
    get: (path: string, headers: Record<string, string> = {}, method = 'GET', body?: string) =>
      http({
        url: edge.url + path,
        method,
        headers: { host: 'www.test', ...headers },
        ...(body && { body }),
      }),
  };
}
