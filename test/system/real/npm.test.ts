import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../programs.ts';
import { NPM_PROGRAMS, PACKAGES, startVerdaccio, type Verdaccio } from './programs/npm.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...NPM_PROGRAMS))('npm with verdaccio', () => {
  const stage = new Stage();
  let verdaccio: Verdaccio;
  let site: Site;
  beforeAll(async () => {
    verdaccio = await startVerdaccio(stage);
    site = await Site.start(stage, { port: verdaccio.port, epoch: '2s' });
  });
  afterAll(() => stage.close());

  it('installs 21 packages, and adds no load the second time', async () => {
    const { second } = await site.runs('npm', async ({ url }) =>
      expect((await verdaccio.client(url).install('app')).sort()).toEqual(PACKAGES.toSorted()),
    );
    expect(second.clients).toBe(2 * PACKAGES.length);
  });

  it('publishes a version that another PoP serves at once', async () => {
    const [author, user] = [await site.visitor(0), await site.visitor(1)];
    await verdaccio.client(author.url, { signedIn: true }).publish('app', '1.1.0');
    expect(await verdaccio.client(user.url).latest('app')).toBe('1.1.0');
  });

  it('gives a private package only to those who are signed in', async () => {
    const { url } = await site.visitor();
    const author = verdaccio.client(url, { signedIn: true });
    await author.publish('@private/tool', '1.0.0');
    expect(await author.install('@private/tool')).toEqual(['@private']);
    await expect(verdaccio.client(url).install('@private/tool')).rejects.toThrow('E401');
  });
});
