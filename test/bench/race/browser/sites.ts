import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { say } from '../../processes.ts';

const CACHE = join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'presage');
/** Packages of Debian 12: Python's manual with the scripts to which it links, and Brotli for nginx. */
const DEBIAN = [
  'python3.11-doc',
  'libjs-jquery',
  'libjs-underscore',
  'libjs-sphinxdoc',
  'libnginx-mod-http-brotli-filter',
];
/** Packages of npm: a landing page, and a dashboard with the libraries that it expects. */
const NPM = [
  ['startbootstrap-creative@7.0.7', 'package', 'landing'],
  ['admin-lte@3.0.5', 'package', 'admin'],
  ['@fortawesome/fontawesome-free@5.15.4', 'package', 'admin/plugins/fontawesome-free'],
  ['jquery@3.5.1', 'package/dist', 'admin/plugins/jquery'],
  ['bootstrap@4.5.0', 'package/dist', 'admin/plugins/bootstrap'],
  ['chart.js@2.9.3', 'package/dist', 'admin/plugins/chart.js'],
] as const;

export const BROTLI_MODULE = 'debian/usr/lib/nginx/modules/ngx_http_brotli_filter_module.so';

/** Returns the directory of the sites. The first call downloads and unpacks them, and installs nothing. */
export function fetchSites(): string {
  const sites = join(CACHE, 'sites');
  if (existsSync(sites)) return sites;
  say(`downloading the sites from Debian and npm into ${sites}`);
  mkdirSync(CACHE, { recursive: true });
  const cwd = mkdtempSync(`${sites}-`);
  const run = (program: string, ...words: string[]) =>
    execFileSync(program, words, { cwd, encoding: 'utf8', stdio: 'pipe' }).trim();
  try {
    run('apt-get', 'download', ...DEBIAN);
    for (const archive of readdirSync(cwd)) run('dpkg', '--extract', archive, 'debian');
    run('ln', '-s', 'debian/usr/share/doc/python3.11/html', 'docs');
    for (const [name, folder, target] of NPM) {
      mkdirSync(join(cwd, target), { recursive: true });
      const archive = run('npm', 'pack', '--silent', name);
      run('tar', 'xzf', archive, '-C', target, `--strip-components=${folder.split('/').length}`, folder);
    }
    renameSync(cwd, sites);
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
  return sites;
}
