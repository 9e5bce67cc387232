import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { VERSION } from '../../node/platform/version.ts';
import { scratch, until } from '../e2e/daemon.ts';
import { Container, debianRoot, packagesOf } from '../support/debian.ts';
import { Machines } from '../support/machines.ts';
import { execute, ROOT } from '../support/package.ts';
import { selfSigned } from '../support/self-signed.ts';
import { blocksOf } from './docs/page.ts';

// Follows the tutorial and then the runbooks, as they are written, on one cluster. The PoPs are containers with a fresh
// Debian, and two of them are behind NAT. The laptop has the tarball. Origin, certificate authority and DNS provider run on
// one further machine.

const ADDRESSES = {
  internet: '192.0.2.1',
  laptop: '192.0.2.2',
  fra1: '192.0.2.10',
  'nyc1-nat': '192.0.2.11',
  'sin1-nat': '192.0.2.12',
  spare: '192.0.2.20',
  solo: '192.0.2.30',
};
const POPS = ['fra1', 'nyc1', 'sin1', 'spare', 'solo'];
const SOON = { timeout: 120_000, interval: 1000 };
const ORIGIN = `require('node:http').createServer((_, r) => r.setHeader('cache-control', 'max-age=9999').end('page')).listen(9000)`;
const ZONE =
  '$TTL 1\n@ NS provider\nprovider A 192.0.2.1\nacme A 192.0.2.1\nwww A 192.0.2.10\nsolo A 192.0.2.30\n';

const AUTHORITY = '--authority https://acme.example.net:14000/dir';
const FILE = '/etc/presage/presage.toml';
const UNIT = '/etc/systemd/system/presage.service';
const SITES = `[[sites]]\nid = "www"\nhosts = ["*"]\norigin = "http://192.0.2.1:9000"\n`;

/** Runs a line in a terminal, and pastes a token at its prompt. */
const pasting = (line: string, token: string) =>
  `rm -f shown; (until grep -qs 'Paste the token\\|Script done' shown; do sleep 0.2; done; echo ${token}) | script -qefc '${line}' shown`;

describe('The package, on the machines of the tutorial', () => {
  const containers = new Map<string, Container>();
  let machines: Machines;
  afterAll(async () => {
    await machines?.close();
    for (const container of containers.values()) await container.remove();
  });
  const directory = scratch((remove) => process.once('exit', remove));
  const at = (...names: string[]) => join(directory, ...names);
  const built = (ending: string) =>
    at('built', readdirSync(at('built')).find((name) => name.endsWith(ending))!);
  /** The tokens that were printed and not used yet. */
  const tokens: string[] = [];

  /** Runs a line on a machine, and returns what it has printed. */
  async function attempt(name: string, line: string) {
    const container = containers.get(name);
    if (container) return container.run(line);
    const env = { PATH: `${at('laptop/opt/bin')}:/usr/bin:/bin`, NODE_COMPILE_CACHE: at('compiled') };
    const { output, exited } = machines.start(name, ['bash', '-c', line], { cwd: at('laptop'), env });
    return { code: await exited, stdout: output.stdout, said: output.stdout + output.stderr };
  }
  async function on(name: string, line: string): Promise<string> {
    const { code, stdout, said } = await attempt(name, line);
    expect(code, `${name}: ${line}\n${said}`).toBe(0);
    tokens.push(...(stdout.match(/^presage\d_\S+$/gm) ?? []));
    return said;
  }

  /** Runs a line that must fail, and leave the files of the service as they are. */
  async function refused(name: string, line: string): Promise<string> {
    const files = `sudo sh -c 'cat ${FILE} ${UNIT}; ls -d /etc/presage /var/lib/presage/cluster; id presage' 2>&1; true`;
    const before = await on(name, files);
    const { code, said } = await attempt(name, line);
    expect(code, said).toBe(1);
    expect(await on(name, files)).toBe(before);
    return said;
  }

  /** Returns the commands below a heading of a page, each with the machine that the comment before it names. */
  function commandsOf(page: string, heading = ''): [machine: string, line: string][] {
    const text = readFileSync(join(ROOT, 'docs', page), 'utf8');
    const part = heading ? text.split(/^## /m).find((section) => section.startsWith(heading))! : text;
    return blocksOf(part)
      .flatMap((block) => block.text.replaceAll('\\\n', '').split('# on ').slice(1))
      .map((group) => group.trim().split('\n'))
      .flatMap(([names = '', ...lines]) =>
        names.split(', ').flatMap((name) => lines.map((line): [string, string] => [name, line])),
      );
  }
  async function follow(commands: readonly [string, string][]): Promise<string> {
    let said = '';
    for (const [name, line] of commands) {
      const typed = line.replace('--domain', `${AUTHORITY} --epoch-length 2s $&`);
      said += await on(name, /join -(?: |$)/.test(line) ? pasting(typed, tokens.shift()!) : typed);
    }
    return said;
  }

  /** Requests a page over TLS, with a check of the certificate, and returns its `Cache-Status`. */
  const get = async (address: string, path = '/kept') => {
    const flags = `--silent --show-error --cacert root.pem --resolve www.example.net:443:${address}`;
    return (
      await attempt(
        'laptop',
        `curl ${flags} --write-out ' %header{cache-status}' https://www.example.net${path}`,
      )
    ).said;
  };
  const expectHit = async (address: string) => {
    await expect.poll(() => get(address), SOON).toMatch(/^page /);
    expect(await get(address)).toMatch(/^page .*; hit/);
  };
  /** Unlike `expectHit`, this fails if the first response is a miss. */
  const expectKept = async (address: string) => {
    let first = '';
    const respond = async () => {
      first = await get(address);
      return first;
    };
    await expect.poll(respond, SOON).toMatch(/^page /);
    expect(first).toContain('; hit');
  };
  async function expectCluster(...names: string[]): Promise<void> {
    for (const name of names)
      await expect
        .poll(async () => JSON.parse(await on(name, 'sudo presage status --json')), SOON)
        .toMatchObject({ mode: 'agreed', peers: { connected: 2 } });
  }

  beforeAll(async () => {
    const root = await debianRoot();
    await execute('npm', ['run', 'package', '--', '--out', at('built')], { cwd: ROOT });
    machines = await Machines.create(ADDRESSES);
    for (const name of ['nyc1', 'sin1']) await machines.addBehindNat(name, `${name}-nat`);

    mkdirSync(at('laptop/opt'), { recursive: true });
    await execute('tar', ['-xf', built('.tar.gz'), '-C', at('laptop/opt'), '--strip-components=1']);
    const { certificate, key } = selfSigned(directory, ['acme.example.net']);
    const listeners = {
      listenAddress: ':14000',
      managementListenAddress: ':15000',
      httpPort: 80,
      tlsPort: 443,
    };
    writeFileSync(
      at('pebble.json'),
      JSON.stringify({ pebble: { ...listeners, certificate, privateKey: key } }),
    );
    writeFileSync(at('example.net.zone'), ZONE);
    for (const line of [
      `${process.execPath} --eval "${ORIGIN}"`,
      `PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config ${at('pebble.json')} -dnsserver 192.0.2.1:53`,
      `presage start --data-dir ${at('provider')} --http off --dns 192.0.2.1:53 --dns-zone-files ${directory}`,
    ])
      void attempt('internet', line);
    const fetchRoot = 'curl --fail --insecure --output root.pem https://192.0.2.1:15000/roots/0';
    await until('Pebble responds', async () => (await attempt('laptop', fetchRoot)).code === 0);

    // Only the store of the system has the authority.
    const prepare = `cp ${built('.deb')} home/admin; echo nameserver 192.0.2.1 > etc/resolv.conf
      install -D -m 644 ${certificate} etc/ssl/certs/acme.pem`;
    for (const name of POPS) containers.set(name, new Container(machines, name, directory));
    await Promise.all([...containers.values()].map((container) => container.boot(root, prepare)));
  });

  it('gives a site TLS and DNS on three PoPs, also behind NAT', async () => {
    const said = await follow(commandsOf('start/joining.md'));
    expect(said).toContain('sin1 runs as a service');
    await expectCluster('fra1', 'nyc1', 'sin1');
    for (const address of ['192.0.2.10', '192.0.2.11', '192.0.2.12']) {
      await expectHit(address);
      expect(await on('laptop', `dig +short @${address} cdn.example.net`)).toMatch(/^192\.0\.2\.1[012]$/m);
    }
    expect(await on('fra1', 'sudo presage dns delegation')).toMatch(
      /^sin1\.ns\.cdn\.example\.net\. +A +192\.0\.2\.12$/m,
    );
    // Without sudo, as `scp` would.
    await on('laptop', `base64 --decode <<< '${await on('fra1', 'tar -cz operator | base64')}' | tar -x -z`);
    await on('fra1', 'rm -r operator');
    expect(await on('laptop', 'presage apply operator/charter.toml')).toContain('Unchanged');
    expect((await attempt('nyc1', 'presage status')).said).toContain('with sudo');
    await on(
      'nyc1',
      'ls /usr/share/man/man1/presage.1.gz && bash -n /usr/share/bash-completion/completions/presage',
    );
  });

  it('stays the same member whatever file is copied, and refuses flags that it would ignore', async () => {
    const identity = async () => JSON.parse(await on('nyc1', 'sudo presage status --json')).pop;
    const before = await identity();
    await on(
      'nyc1',
      `echo '${SITES}' > presage.toml && sudo cp presage.toml ${FILE} && sudo systemctl restart presage`,
    );
    await on('nyc1', `echo 'dataDir = "/var/lib/presage/other"' | sudo tee ${FILE}`);
    expect(await refused('nyc1', 'sudo presage start --service')).toContain(
      'Set dataDir = "/var/lib/presage"',
    );
    await on(
      'nyc1',
      `! sudo systemctl restart presage && sudo cp presage.toml ${FILE} && rm presage.toml && sudo presage start --service`,
    );
    expect(await refused('nyc1', 'sudo presage start --service --origin http://192.0.2.1:9001')).toContain(
      'presage apply',
    );
    expect(await refused('nyc1', 'sudo presage start --service --http :80')).toContain(
      'redirects its clients to HTTPS',
    );
    expect(await identity()).toBe(before);
    await expectKept('192.0.2.11');
    await follow(commandsOf('start/joining.md', 'One machine'));
    await expectKept('192.0.2.10');
    await expectCluster('fra1', 'nyc1', 'sin1');
  });

  it('keeps the cache over a reboot, an upgrade and a removal', async () => {
    const process = () =>
      attempt('nyc1', 'systemctl show presage --property=InvocationID --property=ActiveState');
    const restartedBy = async (line: string) => {
      const before = (await process()).said;
      await attempt('nyc1', line);
      const isNew = ({ said }: { said: string }) => said !== before && said.includes('=active');
      await expect.poll(async () => isNew(await process()), SOON).toBe(true);
      await expectKept('192.0.2.11');
    };
    await restartedBy('sudo systemctl reboot');
    await on('nyc1', `dpkg-deb -R presage_*.deb next && sed -i 's/^Version: .*/&.1/' next/DEBIAN/control`);
    await restartedBy(
      'dpkg-deb --root-owner-group -Znone -b next next.deb && sudo apt install --yes ./next.deb',
    );
    await on(
      'nyc1',
      'sudo systemctl reload presage && sudo apt remove --yes presage && test ! -e /usr/lib/presage',
    );
    expect(await get('192.0.2.11')).toContain('Failed to connect');
    await restartedBy('sudo apt install --yes ./next.deb');
  });

  it('survives a lost laptop', async () => {
    rmSync(at('laptop/operator'), { recursive: true });
    const [exporting, recovering, ...joining] = commandsOf('guides/troubleshooting.md', 'A lost key');
    await follow([exporting!]);
    writeFileSync(at('laptop/export.pem'), await on('nyc1', 'sudo cat /var/lib/presage/export.pem'));
    expect(await follow([recovering!])).not.toContain('warning');
    await on('laptop', 'cat operator/tokens/{fra1,nyc1,sin1}');
    await follow(joining);
    await expectCluster('fra1', 'nyc1', 'sin1');
    await expectKept('192.0.2.10');
    expect(await on('laptop', 'presage apply operator/charter.toml')).toContain('Unchanged');
  });

  it('survives the death of the first machine', async () => {
    machines.setUp('fra1', 'ip link set eth0 down');
    await on('fra1', 'sudo apt purge --yes presage && test ! -e /var/lib/presage -a ! -e /etc/presage');
    await on('spare', 'sudo apt install --yes ./presage_*.deb');
    const said = await follow(commandsOf('guides/troubleshooting.md', 'A dead machine'));
    expect(said).toContain('192.0.2.10 for fra1.ns.cdn.example.net: change it to 192.0.2.20');
    await expectCluster('spare', 'nyc1', 'sin1');
    await expectHit('192.0.2.20');
  });

  it('follows a new address', async () => {
    machines.setUp('sin1-nat', 'ip address flush eth0; ip address add 192.0.2.22/24 dev eth0');
    const said = await follow(commandsOf('guides/troubleshooting.md', 'A new address'));
    expect(said).toContain('192.0.2.12 for sin1.ns.cdn.example.net: change it to 192.0.2.22');
    await expectCluster('spare', 'nyc1', 'sin1');
    await expectKept('192.0.2.22');
    await expect
      .poll(() => on('laptop', 'dig +short @192.0.2.20 sin1.ns.cdn.example.net'), SOON)
      .toBe('192.0.2.22\n');
    expect(await on('laptop', 'presage apply operator/charter.toml')).toContain('Unchanged');
  });

  it.each(['192.0.2.99', '198.51.100.22'])(
    'names the mistyped address %s, and keeps it out of DNS',
    async (address) => {
      await on('laptop', `presage invite fra1@${address} --replace`);
      await on('spare', 'sudo apt purge --yes presage && sudo apt install --yes ./presage_*.deb');
      await follow([['spare', 'sudo presage start --service --join -']]);
      await expect
        .poll(() => on('nyc1', 'sudo presage overview'), SOON)
        .toContain(`other PoPs cannot connect to ${address}`);
      await expect.poll(() => on('spare', 'sudo presage status --json'), SOON).toContain('ADDRESS_CLOSED');
      expect((await attempt('laptop', 'presage status --check')).code).toBe(1);
    },
  );

  it('turns a PoP that was started by hand from the tarball into a service', async () => {
    machines.setUp('fra1', `ip link set eth0 up; cp ${built('.tar.gz')} ${at('fra1/root/home/admin')}`);
    await on(
      'fra1',
      'sudo tar -xf presage-*.tar.gz -C /opt && sudo ln -sf /opt/presage/bin/presage /usr/bin/',
    );
    const start = 'presage start --origin http://192.0.2.1:9000 --hosts "*" --http :8080';
    const request = 'curl --silent --include http://127.0.0.1:8080/';
    await on('fra1', `${start} &> log & until ${request}; do sleep 1; done`);
    expect((await attempt('fra1', `sudo ${start} --service`)).said).toContain(
      'a PoP runs in /home/admin/.presage',
    );
    await on(
      'fra1',
      'kill $(grep -ls presage.j[s] /proc/*/cmdline | cut -d / -f 3); until grep closed log; do sleep 1; done',
    );
    await on('fra1', `sudo ${start} --service`);
    expect(await on('fra1', request)).toContain('; hit');
    const { said } = await attempt('fra1', 'sudo presage start --service --http 192.0.2.99:80');
    expect(said).toMatch(/does not have that address.*It runs with its earlier settings/s);
    expect(await on('fra1', request)).toContain('; hit');
  });

  describe('on one machine', () => {
    const START = 'sudo presage start --service --origin http://192.0.2.1:9000 --origin-host origin.test';
    const unpack = (file: string) =>
      `sudo tar -xf ${file} -C /opt && sudo ln -sf /opt/presage/bin/presage /usr/bin/`;
    const request = (port = 80) => on('solo', `curl --silent --include http://127.0.0.1:${port}/kept`);
    const status = async () => JSON.parse(await on('solo', 'sudo presage status --json'));

    beforeAll(async () => {
      const [old, home] = [await packagesOf('2669ccbf'), at('solo/root/home/admin')];
      machines.setUp(
        'solo',
        `cp ${old}/*.deb ${home}/old.deb; cp ${old}/*.gz ${home}/old.tar.gz; cp ${built('.tar.gz')} ${home}/new.tar.gz`,
      );
    });
    beforeEach(async () => {
      await on(
        'solo',
        `sudo systemctl disable --now presage; sudo dpkg --purge presage; sudo userdel presage
        sudo rm -rf .presage ${UNIT} /opt/presage /usr/bin/presage /{etc,var/lib,var/cache}/presage; sudo systemctl daemon-reload`,
      );
    });

    it('refuses to redirect clients to a port without a listener, in either order', async () => {
      const domain = `${START} --domain solo.example.net --accept-terms on ${AUTHORITY}`;
      await on(
        'solo',
        `sudo apt install --yes ./presage_*.deb && ${START} --http :80 --preset static --trial on`,
      );
      expect(await refused('solo', domain)).toContain('Add --http http://:80 --http https://:443');
      expect(await request()).toContain('200 OK');
      expect(await on('solo', `${domain} --http http://:80 --http https://:443`)).toContain('  trial = on');
      expect(await refused('solo', `${START} --http :80`)).toContain('redirects its clients to HTTPS');
      const names = '--resolve solo.example.net:80:192.0.2.30 --resolve solo.example.net:443:192.0.2.30';
      const secure = () =>
        attempt('laptop', `curl --silent --location --cacert root.pem ${names} solo.example.net`);
      await expect.poll(async () => (await secure()).said, SOON).toBe('page');
    });

    it.each([
      ['the same file system', '.presage'],
      ['another file system', '/dev/shm/data'],
    ])('moves data from %s, or leaves it untouched', async (_, data) => {
      const start = `presage start --origin http://192.0.2.1:9000 --data-dir ${data}`;
      await on(
        'solo',
        `${unpack('new.tar.gz')}; ${start} &> log & until curl --silent http://127.0.0.1:8080/kept; do sleep 1; done; kill $!; wait`,
      );
      expect(await refused('solo', `sudo ${start} --service --http 192.0.2.99:80`)).toContain(
        'does not have that address',
      );
      expect(await on('solo', `test -d ${data}/db && find ${data} ! -user admin`)).toBe('');
      await on('solo', `sudo ${start} --service && test ! -e ${data}`);
      expect(await request(8080)).toContain('; hit');
    });

    it('stays standalone, with its cache, if it cannot start as a member', async () => {
      writeFileSync(at('laptop/other.toml'), `regions = ["eu"]\n${SITES}`);
      const keys = [
        'cluster --name other',
        'charter other.toml',
        'invite solo@192.0.2.30 --bootstrap 192.0.2.30',
      ];
      await on('laptop', keys.map((line) => `presage keys ${line} --dir other`).join(' && '));
      const join = `sudo presage start --service --join ${readFileSync(at('laptop/other/tokens/solo'), 'utf8').trim()}`;
      await on('solo', `sudo apt install --yes ./presage_*.deb && ${START} --http :80`);
      await request();
      expect(await refused('solo', `${join} --http 192.0.2.99:80`)).toContain(
        'It runs with its earlier settings',
      );
      expect(await request()).toContain('; hit');
      await on('solo', `${join} && ${join}`);
      expect(await status()).toMatchObject({ cluster: 'other' });
    });

    const byFlags = `${START} --http :80 --storage-budget 3GiB`;
    // That release keeps the data of such a file in /var/lib/presage/.presage.
    const byFile = `echo 'http.listen = ":80"\nstorage.budget = "3GiB"\n${SITES}' | sudo tee ${FILE} && sudo systemctl enable --now presage`;
    it.each([
      ['.deb', `sudo apt install --yes ./old.deb && ${byFlags}`, 'sudo apt install --yes ./presage_*.deb'],
      [
        '.deb and a copied file',
        `sudo apt install --yes ./old.deb && ${byFile}`,
        'sudo apt install --yes ./presage_*.deb',
      ],
      [
        'tarball',
        `${unpack('old.tar.gz')} && ${byFlags}`,
        `${unpack('new.tar.gz')} && sudo systemctl restart presage`,
      ],
      [
        'tarball to the .deb',
        `${unpack('old.tar.gz')} && ${byFlags}`,
        `sudo apt install --yes ./presage_*.deb && sudo presage start --service && test ! -e ${UNIT}`,
      ],
    ])('upgrades release 0.5.0 from its %s, with settings, key and hits', async (_, install, upgrade) => {
      await on('solo', install);
      await request();
      const { pop, version } = JSON.parse(
        await on('solo', 'sudo sh -c "cd /var/lib/presage && presage status --json"'),
      );
      expect(version).toBe('0.5.0');
      for (const line of [upgrade, 'sudo presage start --service']) {
        await on('solo', line);
        expect(await request()).toContain('; hit');
        expect(await status()).toMatchObject({ pop, version: VERSION, storage: { diskBudget: 3 * 2 ** 30 } });
      }
      await on('solo', 'systemctl is-enabled presage');
    });

    it('takes the unit of a newer tarball, unless the operator has edited it', async () => {
      const release = (mark: string) =>
        `sudo sed -i 's/^Description=.*/Description=${mark}/' /opt/presage/node/examples/systemd/presage.service && sudo presage start --service`;
      const description = () => on('solo', 'systemctl show presage --property=Description --value');
      await on('solo', `${unpack('old.tar.gz')} && ${byFlags} && ${unpack('new.tar.gz')}`);
      for (const mark of ['second', 'third']) {
        await on('solo', release(mark));
        expect(await description()).toBe(`${mark}\n`);
      }
      await on('solo', `sudo sed -i 's/^RestartSec=2/RestartSec=3/' ${UNIT}`);
      expect(await on('solo', release('fourth'))).toContain('was edited, so it stays');
      expect(await description()).toBe('third\n');
    });

    it('is installed by the script of the Ansible example, without Node', async () => {
      const tasks = readFileSync(join(ROOT, 'node/examples/ansible/systemd/install.yml'), 'utf8');
      const script = /cmd: \|\n(.*?)\n +creates:/s.exec(tasks)![1]!.replace(/\{\{.*?\}\}/g, 'hash');
      await on('solo', `sudo cp new.tar.gz /var/cache/presage.tar.gz && sudo sh -c '${script}'`);
      await on('solo', `sudo useradd --system presage && sudo mkdir /etc/presage && ${byFile}`);
      expect(await request()).toContain('200 OK');
    });
  });

  it('leaves lintian nothing but the missing address of a maintainer', async () => {
    // The spelling in Node's binary would take minutes.
    const { stdout } = await execute('sh', [
      '-c',
      'lintian --dont-check-part binaries/spelling "$0" || true',
      built('.deb'),
    ]);
    expect(stdout.match(/(?<=^[EW]: presage: )\S+/gm)).toEqual([
      'bogus-mail-host-in-debian-changelog',
      'malformed-contact',
    ]);
  });
});
