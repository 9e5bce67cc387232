import { hash, randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http } from '../../../e2e/daemon.ts';
import { installed, modelProgram } from '../../../support/programs.ts';
import { KEY, S3_PROGRAMS, SECRET, s3Client, startSeaweed } from '../programs/s3.ts';
import { Stage, writeFiles } from '../stage.ts';
import { Pipeline } from './pipeline.ts';

describe.runIf(installed(...S3_PROGRAMS, modelProgram('weed')))(
  'A pipeline that ships builds from a bucket',
  () => {
    const stage = new Stage();
    let pipeline: Pipeline;
    let bucket: ReturnType<typeof s3Client>;

    beforeAll(async () => {
      const port = await startSeaweed(stage);
      bucket = s3Client(stage, `http://127.0.0.1:${port}`);
      const secrets = stage.folder('secrets');
      writeFiles(secrets, { bucket: `${KEY}:${SECRET}\n` });
      pipeline = await Pipeline.start(stage, {
        port,
        toml: 'preset = "s3"\noriginAuth.secret = "bucket"',
        flags: ['--secrets-directory', secrets],
      });
    }, 180_000);
    afterAll(() => stage.close());

    const urlOf = (name: string) => `http://${pipeline.host}/builds/${name}`;
    const served = (name: string) =>
      pipeline.atEach(async () =>
        hash('md5', (await http({ url: urlOf(name), headers: { connection: 'close' } })).body),
      );

    it('refuses a file whose hash is not the listed one', async () => {
      await bucket.put('builds/odd.conda', randomBytes(5_000));
      const input = `@EXPLICIT\n${urlOf('odd.conda')}#${hash('md5', 'another')}\n`;
      const { code, output } = await pipeline.preload(['-', '--wait'], { input });
      expect(code).not.toBe(0);
      expect(output).toMatch(/odd\.conda.*hash/s);
    }, 120_000);

    it('confirms a list only when replaced files are new at all PoPs, which outlast the bucket', async () => {
      await bucket.put('builds/latest.zip', randomBytes(12_000_000));
      await served('latest.zip');
      const files = {
        'latest.zip': randomBytes(12_000_000),
        'a.conda': randomBytes(9_000_000),
        'b.whl': randomBytes(900),
      };
      for (const [name, body] of Object.entries(files)) await bucket.put(`builds/${name}`, body);
      const before = pipeline.site.origin.received;
      const list = [
        urlOf('latest.zip'),
        `${urlOf('a.conda')}#${hash('md5', files['a.conda'])}`,
        `${urlOf('b.whl')}#sha256=${hash('sha256', files['b.whl'])}`,
      ];
      await pipeline.confirm('-', list.join('\n'));
      const sent = pipeline.site.origin.received - before;
      process.stdout.write(`the bucket has sent ${sent} bytes for 21 MB of builds\n`);
      expect(sent).toBeLessThan(1.1 * 21_000_000);
      pipeline.stopOrigin();
      for (const [name, body] of Object.entries(files))
        expect(await served(name), name).toEqual([0, 1, 2].map(() => hash('md5', body)));
    }, 180_000);
  },
);
