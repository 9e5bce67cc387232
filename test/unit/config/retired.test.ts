import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { explainConfig, loadConfig } from '../../../node/config/config.ts';
import { flagOf, variableOf } from '../../../node/config/keys.ts';
import { RETIRED_KEYS } from '../../../node/config/retired.ts';
import { scratch } from '../../e2e/daemon.ts';
import { presage } from '../../support/command.ts';

describe.each(Object.keys(RETIRED_KEYS))('The retired key %s', (key) => {
  const file = join(scratch(afterAll), 'presage.toml');

  it('has no effect and causes one warning, wherever it is set', () => {
    writeFileSync(file, `${key} = "off"\n`);
    const [env, flags] = [{ [variableOf(key)]: '2' }, { [flagOf(key)]: 'auto' }];
    for (const sources of [{ file }, { env }, { flags }, { file, env, flags }]) {
      const { config, warnings } = explainConfig(sources);
      expect(config).toEqual(loadConfig());
      expect(warnings).toEqual([expect.stringMatching(`^${key} .* has no effect`)]);
    }
  });

  it('leaves the JSON of `presage config` intact', async () => {
    const { code, out, err } = await presage(['config', '--json', `--${flagOf(key)}`, 'off']);
    expect(code).toBe(0);
    expect(JSON.parse(out).values).not.toEqual([]);
    expect(err).toMatch(/^warning: .* is retired .*\n$/);
  });
});

describe('The default of p2p.transfer', () => {
  it.each([
    [{}, '::', 7401],
    [{ listen: ['/ip4/192.0.2.1/tcp/9000'] }, '192.0.2.1', 7401],
    [{ listen: ['/ip4/192.0.2.1/tcp/7401'] }, '192.0.2.1', 0],
    [{ listen: ['/ip4/127.0.0.1/tcp/7400'] }, '127.0.0.1', 0],
    [{ listen: ['/ip4/127.0.0.1/tcp/7400'], announce: ['/ip4/192.0.2.1/tcp/7400'] }, '127.0.0.1', 7401],
    [{ listen: ['/ip4/127.0.0.1/tcp/7400'], transfer: ':7401' }, '::', 7401],
  ])('with %j is %s, port %i', (flags, host, port) => {
    expect(loadConfig({ flags }).p2p.transfer).toEqual({ host, port });
  });
});
