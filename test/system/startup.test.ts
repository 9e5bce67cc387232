import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

const FLAGS = ['--origin', 'http://127.0.0.1:9'];

describe('A daemon that starts', () => {
  it('survives SIGHUP, and reloads when it is ready', async () => {
    const dataDir = join(scratch(onTestFinished), 'data');
    const daemon = await startDaemon(dataDir, FLAGS, (pid) => {
      const timer = setInterval(() => {
        if (!existsSync(dataDir)) return;
        clearInterval(timer);
        process.kill(pid!, 'SIGHUP');
      }, 1);
    });
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    await expect.poll(() => daemon.log()).toContain('listeners and TLS certificates reloaded');
  });

  it.each([
    ['--listen', '/ip4/127.0.0.1/tcp/'],
    ['--transfer', '127.0.0.1:'],
    ['--rpc', '127.0.0.1:'],
    ['--purge-listen', '127.0.0.1:'],
    ['--http', '127.0.0.1:'],
    ['--dns', '127.0.0.1:'],
  ])('exits if the port of %s is taken, although its threads have started', async (flag, prefix) => {
    const other = createServer().listen(await freePort(), '127.0.0.1');
    onTestFinished(() => void other.close());
    await once(other, 'listening');
    const { port } = other.address() as AddressInfo;
    const flags = () => [flag, `${prefix}${port}`, '--http-threads', '2', '--dns-threads', '2'];
    await expect(startCluster(scratch(onTestFinished), 1, { origin: FLAGS[1]!, flags })).rejects.toThrow(
      new RegExp(`exited with [1-9].*${port}`, 's'),
    );
  });

  it.runIf(process.platform === 'linux').each([
    ['--dns', 'dns'],
    ['--dns', 'http'],
    ['--http', 'dns'],
  ] as const)('exits if the port of %s belongs to the %s threads of another daemon', async (flag, owner) => {
    const start = async (...flags: string[]) => {
      const threads = ['--http-threads', '2', '--dns-threads', '2'];
      const daemon = await startDaemon(scratch(onTestFinished), [...FLAGS, ...threads, ...flags]);
      onTestFinished(async () => void (await daemon.stop('SIGKILL')));
      return daemon;
    };
    const port = (await start()).ready[owner]?.split(':').at(-1);
    await expect(start(flag, `127.0.0.1:${port}`)).rejects.toThrow(
      new RegExp(`exited with [1-9].*${port}`, 's'),
    );
  });

  it.runIf(installed('systemd-notify', 'python3'))('tells systemd that it is ready', async () => {
    const directory = scratch(onTestFinished);
    const socket = join(directory, 'notify');
    const script = `import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(sys.argv[1])
print('bound', flush=True)
print(s.recv(999).decode())`;
    const manager = spawn('python3', ['-c', script, socket]);
    onTestFinished(() => void manager.kill());
    let output = '';
    manager.stdout.on('data', (data) => {
      output += data;
    });
    await expect.poll(() => output).toContain('bound');
    vi.stubEnv('NOTIFY_SOCKET', socket);
    onTestFinished(() => void vi.unstubAllEnvs());
    const daemon = await startDaemon(join(directory, 'data'), FLAGS);
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    await expect.poll(() => output).toContain('READY=1');
  });
});
