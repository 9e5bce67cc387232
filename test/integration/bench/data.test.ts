import { execFile } from 'node:child_process';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import { describe, expect, it, onTestFinished } from 'vitest';
import { DATA_SETS, type DataSet } from '../../bench/data/catalogue.ts';
import { convertCran } from '../../bench/data/cran.ts';
import { install, type Target } from '../../bench/data/install.ts';
import { scratch } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';

const COMMAND = join(import.meta.dirname, '../../bench/data/data.ts');
const SET: DataSet = { file: 'set.txt.gz', sources: ['a', 'b'], sha256: hash('sha256', '/a/b') };

async function serve(listener: RequestListener): Promise<Target & { server: Server }> {
  const server = createServer(listener).listen(await freePort(), '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => void server.close());
  const mirror = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  return { server, mirror, folder: scratch(onTestFinished), progress: () => undefined };
}

function run({ folder, mirror }: Target, ...words: string[]): Promise<{ code: unknown; text: string }> {
  return new Promise((resolve) =>
    execFile(
      process.execPath,
      [COMMAND, `--mirror=${mirror}`, ...words],
      { env: { PRESAGE_DATA: folder } },
      (error, out, err) => resolve({ code: error?.code ?? 0, text: out + err }),
    ),
  );
}

const contentOf = ({ folder }: Target, { file }: DataSet): string =>
  gunzipSync(readFileSync(join(folder, file))).toString();

describe('A data set', () => {
  it('is fetched once, and checked each time', async () => {
    const target = await serve(({ url }, response) => response.end(url));
    expect(await install(SET, target)).toMatch(/^fetched; its checksum/);
    expect(contentOf(target, SET)).toBe('/a/b');
    target.server.close();
    expect(await install(SET, target)).toMatch(/^present; its checksum/);
    writeFileSync(join(target.folder, SET.file), gzipSync('changed'));
    await expect(install(SET, target)).rejects.toThrow('delete the file');
  });

  it.each<[string, RequestListener]>([
    ['SHA-256', (_, response) => response.end('other bytes')],
    ['status 404', (_, response) => response.writeHead(404).end()],
    ['broke off', (_, response) => response.write('half', () => response.socket?.end())],
  ])('leaves no file after the error "%s"', async (message, listener) => {
    const target = await serve(listener);
    await expect(install(SET, target)).rejects.toThrow(message);
    expect(readdirSync(target.folder)).toEqual([]);
  });

  it('of CRAN has the sampled packages in the order of time, with URLs and countries', () => {
    const day = `"date","time","size","r_version","r_arch","r_os","package","version","country","ip_id"
"2014-05-05","00:00:03",5000,"3.1.0","i386","mingw32","plyr","9.9","DE",1
"2014-05-05","00:00:02",6000,"2.15.3","x86_64","darwin9.8.0","plyr","9.9","JP",2
"2014-05-05","00:00:01",7000,NA,NA,NA,"plyr","9.9",NA,3
"2014-05-05","00:00:04",512,NA,NA,NA,"plyr","9.9","US",4
"2014-05-05","00:00:05",8000,NA,NA,NA,"ggplot2","9.9","US",4`;
    expect(
      String(convertCran([gzipSync(day)]))
        .trim()
        .split('\n')
        .slice(1),
    ).toEqual([
      expect.stringMatching(/^\d+\t1399248001\t\/src\/contrib\/plyr_9.9.tar.gz\t200\t7000$/),
      expect.stringContaining('.jp\t1399248002\t/bin/macosx/contrib/2.15/plyr_9.9.tgz\t200\t6000'),
      expect.stringContaining('.de\t1399248003\t/bin/windows/contrib/3.1/plyr_9.9.zip\t200\t5000'),
    ]);
    expect(() => convertCran([gzipSync('other,columns')])).toThrow('expected the columns');
  });
});

describe('npm run data', () => {
  it('continues after a failed set, and names those that differ or cannot be fetched', async () => {
    const pages = ['Solar System', 'Main Page', 'Special:Search', '404 error'].map((page) => ({
      page,
      count: '2400',
    }));
    const target = await serve((_, response) => response.end(JSON.stringify(pages)));
    const { code, text } = await run(target);
    expect(code).toBe(1);
    expect(text).toMatch(/nasa.*FAILED.*168 of 168.*NOT the published data.*maven.*cannot be fetched/s);
    expect(contentOf(target, DATA_SETS.wikipedia!).match(/\/wiki\/\S+/g)).toEqual(
      Array(2 * 168).fill('/wiki/Solar_System'),
    );
    expect((await run(target, 'wikipedia')).code).toBe(0);
  });

  it('stops with one error when offline', async () => {
    const target = await serve(() => undefined);
    target.server.close();
    const { code, text } = await run(target);
    expect(code).toBe(1);
    expect(text.match(/FAILED.*/g)).toEqual([expect.stringMatching(/cannot reach 127.*ECONNREFUSED/)]);
  });

  it.each([
    ['--help', 0],
    ['unknown', 2],
    ['--mirror=nonsense', 2],
  ])('prints its usage for %s', async (word, code) => {
    const target = await serve((_, response) => response.end());
    expect(await run(target, word)).toEqual({ code, text: expect.stringContaining('usage: npm run data') });
  });
});
