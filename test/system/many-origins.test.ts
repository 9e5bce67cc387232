import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';

const SITES = 1_000;

async function originWith(status: number): Promise<string> {
  const server = createServer((_, response) => response.writeHead(status).end('page')).listen(
    await freePort(),
    '127.0.0.1',
  );
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

it(`apply finds the faults of the last among ${SITES} quiet sites that move`, async () => {
  const directory = scratch(onTestFinished);
  const [file, data] = [join(directory, 'presage.toml'), join(directory, 'data')];
  const write = (origins: readonly string[], lastRule = '') => {
    const sites = origins.map(
      (origin, at) => `[[sites]]\nid = "s${at}"\nhosts = ["s${at}.test"]\norigin = "${origin}"\n`,
    );
    writeFileSync(file, sites.join('') + lastRule);
  };
  const old = await originWith(200);
  write(Array(SITES).fill(old));
  const pop = await startDaemon(data, ['--config', file]);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  const good = await Promise.all(Array.from({ length: SITES - 3 }, () => originWith(200)));
  const dead = old.replace('127.0.0.1', '127.0.0.2');
  write([...good, await originWith(500), dead, old], '[[sites.rules]]\nrespond = 403\n');

  const { code, out, err } = await presage(['apply', file, '--data-dir', data]);
  // The rehearsal has deadlines, which a busy machine may miss. It must then say so.
  expect(out + err).toMatch(
    new RegExp(`s${SITES - 3}.test/: 200.* → 500|there is no evidence|to rehearse them all`),
  );
  expect(out + err).toContain(`${dead} of s${SITES - 2} accepts no connection`);
  expect(out + err).toMatch(new RegExp(`s${SITES - 1} has no recent requests.* an error`));
  expect(code).not.toBe(0);
});
