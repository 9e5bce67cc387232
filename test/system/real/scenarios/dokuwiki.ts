import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { writeFiles } from '../stage.ts';
import { contentOf, hashOf } from './repository.ts';

const SOURCE = '/usr/share/dokuwiki';
const FOLDERS = 'attic cache index locks log media_attic media_meta meta tmp'.split(' ');

/** Loads a page with its scripts, styles and pictures. */
async function open(user: User, id: string): Promise<object> {
  const { status, text } = await user.get(`/doku.php?id=${id}`);
  const files: number[] = [];
  for (const [, file = ''] of text.matchAll(/(?:src|href)="(\/lib\/(?!exe\/(?:taskrunner|detail))[^"]+)/g))
    files.push((await user.get(file.replaceAll('&amp;', '&'))).status);
  return { status, files, words: text.match(/Edition \w+|Logged in as|Permission Denied/g) };
}

/** A wiki with a closed namespace. One script serves its public and its closed pictures. */
export const dokuwiki = program({
  name: 'DokuWiki',
  needs: [`${SOURCE}/doku.php`, 'php'],
  async start({ stage }) {
    const [root, port] = [stage.folder('wiki'), await freePort()];
    writeFiles(root, {
      'first.php': `<?php define('DOKU_CONF', '${root}/');`,
      'local.php': `<?php $conf['savedir'] = '${root}'; $conf['useacl'] = 1; $conf['updatecheck'] = $conf['dnslookups'] = 0;`,
      'acl.auth.php': '* @ALL 1\n* @user 16\nteam:* @ALL 0\nteam:* @user 16\n',
      'users.auth.php': `ann:${hashOf('secret', 'md5')}:Ann:ann@example.net:user\n`,
      'pages/start.txt': 'Edition one {{open.png}}',
      'pages/team/plan.txt': 'Edition closed {{team:plan.png}}',
      'media/open.png': contentOf('open', 1),
      'media/team/plan.png': contentOf('plan', 1),
      ...Object.fromEntries(FOLDERS.map((name) => [`${name}/.keep`, ''])),
    });
    const settings = [
      '-d',
      `auto_prepend_file=${join(root, 'first.php')}`,
      '-d',
      `session.save_path=${root}/tmp`,
    ];
    await stage.serve(port, 'php', [...settings, '-S', `127.0.0.1:${port}`, '-t', SOURCE]);
    return { port };
  },
  async scenario(run) {
    const [ann, bob] = run.users;
    const neighbor = run.user(0);
    const look = async (user: User) => [
      await open(user, 'start'),
      await open(user, 'team:plan'),
      (await user.get('/lib/exe/fetch.php?media=team:plan.png')).status,
    ];
    const act = async (fields: Record<string, string>) => {
      const [, sectok = ''] = /sectok=(\w+)/.exec((await ann.get('/doku.php?id=start')).text) ?? [];
      return (await ann.submit('/doku.php?id=start', { sectok, ...fields })).status;
    };
    await run.twice('start', ann, (user) => open(user, 'start'));
    await run.step('Ann signs in', ann, () => act({ do: 'login', u: 'ann', p: 'secret' }));
    for (const user of [ann, neighbor, bob]) await run.step('look', user, look);
    await run.step('Ann edits', ann, () => act({ do: 'save', wikitext: 'Edition two', prefix: '.' }));
    await run.step('look', bob, look);
    await run.step('Ann signs out', ann, () => act({ do: 'logout' }));
    await run.step('look', ann, look);
  },
});
