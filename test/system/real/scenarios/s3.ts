import { randomBytes } from 'node:crypto';
import { program } from '../harness/program.ts';
import { S3_PROGRAMS, s3Client, startS3 } from '../programs/s3.ts';

/** Its name has several spellings in a URL, of which only the signed one works. */
const ODD = 'files/a b~[1]+ü.txt';
const VERSIONS = [randomBytes(2_000_000), randomBytes(1_000)];

export const s3 = program({
  name: 'S3',
  needs: S3_PROGRAMS,
  start: async ({ stage }) => ({
    port: await startS3(stage, { 'files/report.txt': Buffer.from('A report') }),
  }),
  async scenario(run) {
    const [ann, bob, eve] = run.users;
    const rclone = s3Client(run.stage, run.url);

    await run.twice('list and get', ann, async () => [
      await rclone.list('files'),
      String(await rclone.get('files/report.txt')),
    ]);
    await run.step(
      'get without a signature',
      run.user(0),
      async (user) => (await user.get('/files/report.txt')).status,
    );
    for (const content of VERSIONS) {
      await run.step('put', bob, () => rclone.put(ODD, content));
      await run.step('get', eve, async () => (await rclone.get(ODD)).equals(content));
    }
  },
});
