import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

const SOURCE = '/usr/share/mediawiki';
export const MEDIAWIKI_PROGRAMS = [`${SOURCE}/index.php`, 'php'];

export const HOST = 'wiki.test';

/** Starts Debian's MediaWiki as http://wiki.test, with SQLite and PHP's own server. */
export async function startMediaWiki(stage: Stage) {
  const directory = stage.folder('mediawiki');
  const settings = join(directory, 'LocalSettings.php');
  const options = { env: { MW_CONFIG_FILE: settings } };
  await stage.run('php', [
    `${SOURCE}/maintenance/install.php`,
    '--dbtype=sqlite',
    `--dbpath=${directory}`,
    `--confpath=${directory}`,
    `--server=http://${HOST}`,
    '--scriptpath=',
    '--pass=admin-secret-1234',
    'Wiki',
    'admin',
  ]);
  const configure = (php: string) => appendFileSync(settings, `${php}\n`);
  configure(`$wgArticlePath = '/index.php/$1'; $wgCacheDirectory = '${directory}'; $wgPingback = false;`);
  const port = await freePort();
  // PHP must see changes of the settings at once.
  await stage.serve(
    port,
    'php',
    ['-d', 'opcache.revalidate_freq=0', '-S', `127.0.0.1:${port}`, '-t', SOURCE],
    options,
  );

  /** Saves a page, as an editor would. */
  async function edit(title: string, text: string): Promise<void> {
    writeFiles(directory, { text });
    const command = `php ${SOURCE}/maintenance/edit.php --user=admin "$0" < text`;
    await stage.run('sh', ['-c', command, title], { ...options, cwd: directory });
  }

  return { port, configure, edit };
}

export type MediaWiki = Awaited<ReturnType<typeof startMediaWiki>>;
