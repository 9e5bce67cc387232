import type { Stage } from '../stage.ts';

const homes = new WeakMap<Stage, string>();

/** Returns the environment in which gpg finds the signing key of a stage. The first call creates the key. */
export async function signingEnvironment(stage: Stage): Promise<{ GNUPGHOME: string }> {
  const known = homes.get(stage);
  const env = { GNUPGHOME: known ?? stage.folder('gpg') };
  if (known) return env;
  homes.set(stage, env.GNUPGHOME);
  stage.defer(() => stage.run('gpgconf', ['--kill', 'gpg-agent'], { env }));
  const user = 'repository@example.test';
  await stage.run('gpg', ['--batch', '--passphrase', '', '--quick-gen-key', user, 'ed25519'], { env });
  return env;
}
