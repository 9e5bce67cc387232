import { userInfo } from 'node:os';
import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';
import { startNginx } from './nginx.ts';

const SOURCE = '/usr/share/wordpress';
const FPM = 'php-fpm8.2';
export const WORDPRESS_PROGRAMS = [
  `${SOURCE}/wp-content/themes/twentytwentyone`,
  'php',
  FPM,
  'mariadbd',
  'nginx',
];

export const HOST = 'news.test';
export const ADMIN = { name: 'admin', password: 'admin-secret' };

/** Keeps WordPress from contacting other machines. */
const OFFLINE = `
  add_filter('pre_http_request', fn($response, $options, $url) =>
    parse_url($url, PHP_URL_HOST) === '127.0.0.1' ? $response : new WP_Error('offline', 'No network'), 10, 3);
  add_filter('pre_wp_mail', '__return_true');
  add_filter('pre_option_show_avatars', '__return_zero');`;

/** Starts MariaDB with the empty database `wp`, and returns its port. */
async function startMariaDb(stage: Stage): Promise<number> {
  const directory = stage.folder('mariadb');
  const port = await freePort();
  const flags = [
    '--no-defaults',
    `--datadir=${directory}/data`,
    `--user=${userInfo().username}`,
    '--innodb-log-file-size=8M',
    '--innodb-flush-log-at-trx-commit=0',
  ];
  await stage.run('mariadb-install-db', [...flags, '--skip-test-db', '--skip-name-resolve']);
  writeFiles(directory, {
    'init.sql': `create database wp;\ngrant all on wp.* to wp@'127.0.0.1' identified by 'wp';\n`,
  });
  await stage.serve(port, 'mariadbd', [
    ...flags,
    '--skip-name-resolve',
    '--bind-address=127.0.0.1',
    `--port=${port}`,
    `--socket=${directory}/socket`,
    `--init-file=${directory}/init.sql`,
  ]);
  return port;
}

async function startPhp(stage: Stage): Promise<number> {
  const directory = stage.folder('php');
  const port = await freePort();
  const pool = [`listen=127.0.0.1:${port}`, `user=${userInfo().username}`, 'pm=static', 'pm.max_children=3'];
  writeFiles(directory, {
    'fpm.conf': ['[global]', `error_log=${directory}/log`, '[www]', ...pool].join('\n'),
  });
  await stage.serve(port, FPM, [
    '--allow-to-run-as-root',
    '--nodaemonize',
    '-y',
    join(directory, 'fpm.conf'),
  ]);
  return port;
}

/** Starts Debian's WordPress under any host name, behind nginx with its usual setting for a proxy. `plugin` is PHP. */
export async function startWordPress(stage: Stage, plugin = '') {
  const root = join(stage.folder('wordpress'), 'www');
  await stage.run('cp', ['-RL', '--preserve=timestamps', SOURCE, root]);
  const constants = {
    DB_HOST: `127.0.0.1:${await startMariaDb(stage)}`,
    DB_NAME: 'wp',
    DB_USER: 'wp',
    DB_PASSWORD: 'wp',
    WP_HTTP_BLOCK_EXTERNAL: true,
    WP_ACCESSIBLE_HOSTS: '127.0.0.1',
    DISABLE_WP_CRON: true,
    AUTOMATIC_UPDATER_DISABLED: true,
  };
  const defines = Object.entries(constants).map(
    ([name, value]) => `define('${name}', ${JSON.stringify(value)});`,
  );
  writeFiles(root, {
    'wp-config.php': `<?php ${defines.join('\n')} $table_prefix = 'wp_';
      foreach (['WP_HOME', 'WP_SITEURL'] as $name) define($name, 'http://' . $_SERVER['HTTP_HOST']);
      require_once ABSPATH . 'wp-settings.php';`,
    'wp-content/mu-plugins/test.php': `<?php ${OFFLINE} ${plugin}`,
  });

  /** Runs the body of a PHP function inside WordPress, without HTTP, and returns its result. */
  async function php<T>(code: string, before = ''): Promise<T> {
    const script = `$_SERVER['HTTP_HOST'] = '${HOST}'; ${before} require 'wp-load.php';
      echo json_encode((function () { ${code} })());`;
    return JSON.parse(await stage.run('php', ['-r', script], { cwd: root }));
  }
  await php(
    `require ABSPATH . 'wp-admin/includes/upgrade.php';
    wp_install('News', '${ADMIN.name}', 'admin@example.test', true, '', '${ADMIN.password}');
    $GLOBALS['wp_rewrite']->set_permalink_structure('/%postname%/');
    delete_option('rewrite_rules');
    switch_theme('twentytwentyone');`,
    `define('WP_INSTALLING', true);`,
  );

  const port = await startNginx(
    stage,
    `root ${root}; index index.php;
    gzip_types text/css application/javascript image/svg+xml;
    set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For;
    location / { try_files $uri $uri/ /index.php?$args; }
    location ~ \\.php$ { include /etc/nginx/fastcgi.conf; fastcgi_pass 127.0.0.1:${await startPhp(stage)}; }`,
  );

  /** Publishes a post at each `/SLUG/`, and returns their ids. `fields` are those of `wp_insert_post`. */
  const publish = (slugs: readonly string[], fields: Readonly<Record<string, string>> = {}) => {
    const posts = slugs.map((slug) => ({
      post_title: slug,
      post_content: `Text of ${slug}`,
      post_status: 'publish',
      post_author: 1,
      ...fields,
    }));
    return php<number[]>(
      `return array_map('wp_insert_post', json_decode('${JSON.stringify(posts)}', true));`,
    );
  };

  /** Installs a plugin that is always active. */
  const addPlugin = (name: string, code: string) =>
    writeFiles(root, { [`wp-content/mu-plugins/${name}`]: code });

  /** Saves the database on its first call, and restores that state on each further one. */
  const reset = () =>
    php(`global $wpdb;
      foreach ($wpdb->tables() as $table) {
        $queries = [
          "create table if not exists saved_$table select * from $table",
          // A background request of a PoP could otherwise add a row in between, whose key would fail the insert.
          "lock tables $table write, saved_$table read",
          "truncate $table",
          "insert into $table select * from saved_$table",
          "unlock tables",
        ];
        foreach ($queries as $query) if ($wpdb->query($query) === false) throw new Exception($wpdb->last_error);
      }`);

  return { port, php, publish, addPlugin, reset };
}

export type WordPress = Awaited<ReturnType<typeof startWordPress>>;
