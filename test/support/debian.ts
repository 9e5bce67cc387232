import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { until } from '../e2e/daemon.ts';
import type { Machines } from './machines.ts';
import { execute, ROOT } from './package.ts';

const PATH = '/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
/** The exit code of systemd-nspawn when its container reboots. */
const REBOOT = 133;

/** Returns a minimal Debian 12 with systemd and sudo, and without Node. It is kept for the next run. */
export async function debianRoot(): Promise<string> {
  const root = join(ROOT, 'node_modules/.cache/bookworm');
  if (existsSync(root)) return root;
  const draft = `${root}.new`;
  rmSync(draft, { recursive: true, force: true });
  mkdirSync(draft, { recursive: true });
  await execute('debootstrap', [
    '--variant=minbase',
    // The machines have no mirror from which apt could take the package's dependencies.
    '--include=systemd-sysv,dbus,sudo,curl,libatomic1',
    'bookworm',
    draft,
  ]);
  renameSync(draft, root);
  return root;
}

/** Returns a folder with the .deb and the tarball of a release. It is kept for the next run. */
export async function packagesOf(commit: string): Promise<string> {
  const folder = join(ROOT, 'node_modules/.cache', `packages-${commit}`);
  if (existsSync(join(folder, 'complete'))) return folder;
  const cwd = mkdtempSync(join(tmpdir(), 'presage-release-'));
  try {
    await execute('sh', ['-c', 'git archive "$0" | tar -x -C "$1"', commit, cwd], { cwd: ROOT });
    await execute('npm', ['ci', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'], { cwd });
    await execute(process.execPath, ['.ci/package/package.ts', '--out', folder], { cwd });
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
  writeFileSync(join(folder, 'complete'), '');
  return folder;
}

/** A Debian that has booted under systemd on one of the `Machines`. Its changes go into a folder of its own. */
export class Container {
  readonly #machines: Machines;
  readonly #name: string;
  readonly #directory: string;
  readonly #cgroup: string;

  constructor(machines: Machines, name: string, directory: string) {
    this.#machines = machines;
    this.#name = name;
    this.#directory = join(directory, name);
    this.#cgroup = `${basename(directory)}-${name}`;
  }

  /** Boots it with the user `admin`, who may use sudo. `prepare` is a script that runs in its root before. */
  async boot(root: string, prepare: string): Promise<void> {
    for (const folder of ['changes', 'work', 'root'])
      mkdirSync(join(this.#directory, folder), { recursive: true });
    const script = `
      mount -t overlay overlay -o lowerdir=${root},upperdir=changes,workdir=work root
      mount -t tmpfs tmpfs /run
      useradd --root $PWD/root --create-home admin
      echo 'admin ALL=NOPASSWD: ALL' > root/etc/sudoers.d/admin
      echo ${this.#name} > root/etc/hostname; echo '127.0.0.1 localhost ${this.#name}' > root/etc/hosts
      (cd root; ${prepare})
      # Each systemd gets a cgroup of its own, and sees nothing above it.
      mount -t cgroup2 none /sys/fs/cgroup
      mkdir /sys/fs/cgroup/${this.#cgroup}
      while
        sh -ec 'mkdir -p $0/boot$$; echo $$ > $0/boot$$/cgroup.procs; exec "$@"' /sys/fs/cgroup/${this.#cgroup} \\
          env SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --boot --directory=root --register=no --keep-unit \\
          --resolv-conf=off --link-journal=no --console=passive --capability=CAP_NET_ADMIN && false
        [ $? = ${REBOOT} ]
      do :; done`;
    writeFileSync(join(this.#directory, 'boot.sh'), script);
    const { output, exited } = this.#machines.start(this.#name, ['sh', '-e', 'boot.sh'], {
      cwd: this.#directory,
      env: { PATH },
    });
    await Promise.race([this.booted(), exited.then(() => Promise.reject(new Error(output.stderr)))]);
  }

  booted(): Promise<void> {
    return until(`${this.#name} has booted`, async () =>
      /^(running|degraded)/.test((await this.run('systemctl is-system-running --wait')).said),
    );
  }

  /** Runs a line of bash as `admin`, in that user's home. */
  async run(line: string): Promise<{ code: number | null; stdout: string; said: string }> {
    const enter =
      'exec nsenter --all --root --target "$(pgrep --oldest --exact systemd)" runuser -u admin -- env -C /home/admin bash -c "$0"';
    const { output, exited } = this.#machines.start(this.#name, ['sh', '-c', enter, line], {
      cwd: '/',
      env: { PATH },
    });
    return { code: await exited, stdout: output.stdout, said: output.stdout + output.stderr };
  }

  /** Deletes its cgroups. Call it after the machines have closed. */
  async remove(): Promise<void> {
    const script = `mount -t cgroup2 none /sys/fs/cgroup; find /sys/fs/cgroup/${this.#cgroup} -depth -type d -delete`;
    await execute('unshare', ['--mount', 'sh', '-c', script]).catch(() => undefined);
  }
}
