import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { createDispatcher } from '../../../node/admin/rpc/dispatch.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { flagOf, PATHS } from '../../../node/config/keys.ts';
import { editDistance, nearest } from '../../../node/config/spelling.ts';
import {
  parseDuration,
  parseEndpoint,
  parseSize,
  printDuration,
  printEndpoint,
  printSize,
} from '../../../node/config/units.ts';
import { parseCombined } from '../../../node/ingest/logs/formats/combined.ts';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { parseJsonLine } from '../../../node/ingest/logs/formats/json-lines.ts';
import { type LogFormat, readLog } from '../../../node/ingest/logs/log-reader.ts';
import { payloadOf } from '../../../node/ingest/logs/syslog.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { printable } from '../../../node/platform/terminal.ts';
import { PresageError } from '../../../protocol/core/errors.ts';

const context = { signal: new AbortController().signal };

describe('configuration', () => {
  it('parses every size, duration and endpoint that it prints', () => {
    fc.assert(fc.property(fc.maxSafeNat(), (bytes) => parseSize(printSize(bytes)) === bytes));
    fc.assert(fc.property(fc.maxSafeNat(), (ms) => parseDuration(printDuration(ms)) === ms));
    const host = fc.oneof(fc.ipV4(), fc.ipV6(), fc.domain());
    fc.assert(
      fc.property(host, fc.integer({ min: 0, max: 65_535 }), (name, port) => {
        expect(parseEndpoint(printEndpoint({ host: name, port }))).toEqual({ host: name, port });
      }),
    );
  });

  it('returns a configuration or throws a coded error for any flags', () => {
    const flags = fc.dictionary(
      fc.oneof(fc.constantFrom(...PATHS.map(flagOf)), fc.string({ maxLength: 12 })),
      fc.oneof(
        fc.string({ unit: 'binary' }),
        fc.array(fc.string(), { maxLength: 3 }),
        fc.double(),
        fc.boolean(),
      ),
      { maxKeys: 4 },
    );
    fc.assert(
      fc.property(flags, (given) => {
        try {
          expect(loadConfig({ flags: given }).name).not.toBe('');
        } catch (error) {
          if (!(error instanceof PresageError)) throw error;
          expect(error.code).toMatch(/^CONFIG_/);
        }
      }),
      { numRuns: 500 },
    );
  });

  it('suggests keys by an edit distance that is a metric', () => {
    const word = fc.string({ maxLength: 8 });
    fc.assert(
      fc.property(word, word, word, (a, b, c) => {
        expect(editDistance(a, a)).toBe(0);
        expect(editDistance(a, b)).toBe(editDistance(b, a));
        expect(editDistance(a, c)).toBeLessThanOrEqual(editDistance(a, b) + editDistance(b, c));
      }),
    );
    fc.assert(fc.property(fc.constantFrom(...PATHS), (path) => nearest(path, PATHS) === path));
  });
});

const line = fc.oneof(
  fc.string({ unit: 'binary', maxLength: 300 }),
  fc.tuple(fc.nat(200), fc.string({ unit: 'binary', maxLength: 8 }), fc.nat(200)).map(([at, noise, cut]) => {
    const good = '192.0.2.1 - - [17/May/2015:10:05:03 +0000] "GET /a?b=c HTTP/1.1" 200 5 "http://r/" "agent"';
    return good.slice(0, at) + noise + good.slice(at, good.length - (cut % 20));
  }),
);

const checked = (observation: LogEntry) => {
  expect(observation.url).toMatch(/^\/[^\s]*$/);
  expect(observation.host).toMatch(/^(\[[0-9a-f:.]+\]|[a-z0-9._-]*)$/);
  expect(observation.method).toMatch(/^[A-Z-]+$/);
  expect(Number.isSafeInteger(observation.at) && Number.isSafeInteger(observation.bytes)).toBe(true);
  expect(observation.bytes).toBeGreaterThanOrEqual(0);
};

describe('Log reader', () => {
  it('returns a valid entry or a reason for any line', () => {
    fc.assert(
      fc.property(line, fc.constantFrom(parseCombined, parseJsonLine), (text, parse) => {
        const result = parse(payloadOf(text), 'h');
        if (typeof result === 'string') expect(result).not.toBe('');
        else checked(result);
      }),
      { numRuns: 2000 },
    );
    fc.assert(
      fc.property(
        fc.object({
          key: fc.constantFrom('at', 'client', 'url', 'host', 'request', 'method', 'status', 'bytes'),
        }),
        (row) => {
          const result = parseJsonLine(JSON.stringify(row), '');
          if (typeof result !== 'string') checked(result);
        },
      ),
    );
  });

  it('returns the same result however the input is split', async () => {
    await fc.assert(
      fc.asyncProperty(
        fc.array(line, { maxLength: 20 }),
        fc.integer({ min: 1, max: 50 }),
        fc.constantFrom<LogFormat | 'auto'>('auto', 'combined', 'json', 'tsv'),
        async (lines, size, format) => {
          const bytes = Buffer.from(lines.map((text) => text.replaceAll('\n', ' ')).join('\n'));
          // Input that starts like gzip would be decompressed.
          fc.pre(bytes[0] !== 0x1f);
          const run = async (step: number) => {
            async function* pieces() {
              for (let at = 0; at < bytes.length; at += step) yield bytes.subarray(at, at + step);
            }
            const malformed: number[] = [];
            const found: LogEntry[] = [];
            const options = { format, malformed: (number: number) => malformed.push(number) };
            for await (const batch of readLog(pieces(), options)) found.push(...batch);
            return { found, malformed };
          };
          const once = await run(Math.max(1, bytes.length));
          expect(await run(size)).toEqual(once);
          expect(once.found.length + once.malformed.length).toBeLessThanOrEqual(
            String(bytes).split(/[\r\n]/).length,
          );
          for (const observation of once.found) checked(observation);
        },
      ),
      { numRuns: 200 },
    );
  });
});

describe('JSON-RPC', () => {
  const dispatcher = createDispatcher([], () => undefined);
  it('replies to arbitrary input with a coded JSON error', async () => {
    const body = fc.oneof(
      fc.string({ unit: 'binary' }),
      fc.json(),
      fc.array(fc.json(), { maxLength: 5 }).map((all) => `[${all.join(',')}]`),
    );
    await fc.assert(
      fc.asyncProperty(body, async (text) => {
        const answer = await dispatcher.answer(text, context);
        if (answer === undefined) return;
        const replies = [JSON.parse(answer)].flat();
        for (const reply of replies) expect(reply.error.data.code).toMatch(/^RPC_/);
      }),
      { numRuns: 500 },
    );
  });
});

describe('Output of untrusted text', () => {
  it('escapes all control characters', () => {
    fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (text) => {
        for (const character of printable(text)) {
          const code = character.codePointAt(0) ?? 0;
          expect(code >= 0x20 && !(code >= 0x7f && code <= 0x9f)).toBe(true);
        }
      }),
    );
  });

  it('keeps a counter finite if its sum overflows', async () => {
    const metrics = new MetricsRegistry({ process: false });
    for (const by of [Number.MAX_VALUE, Number.MAX_VALUE]) metrics.count('errors_total', { code: 'a' }, by);
    expect(await metrics.text()).toContain(`presage_errors_total{code="a"} ${Number.MAX_VALUE}`);
  });

  it('keeps metrics bounded and well-formed whatever the labels', async () => {
    const metrics = new MetricsRegistry({ process: false });
    for (let id = 0; id < 2000; id += 1) metrics.count('errors_total', { code: `"${id}\n\\` });
    fc.assert(
      fc.property(fc.string(), fc.double(), (value, by) => {
        metrics.count('pull_failures_total', { code: value }, by);
        metrics.gauge('replicas', by);
        metrics.observe('peer_call_seconds', by, { protocol: value });
      }),
    );
    const text = await metrics.text();
    expect(text.split('\n').filter((row) => row.startsWith('presage_errors_total{'))).toHaveLength(257);
    expect(text).toContain('presage_errors_total{code="other"} 1744');
    for (const row of text.trimEnd().split('\n'))
      expect(row).toMatch(/^(# |[a-z][a-z0-9_]*(\{.*\})? \S+$|$)/);
  });
});
