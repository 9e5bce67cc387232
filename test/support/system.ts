import { once } from 'node:events';
import { createServer } from 'node:net';
import { available } from './programs.ts';

const probe = createServer().listen(0, '127.0.1.1');
const canBind = await once(probe, 'listening').then(
  () => true,
  () => false,
);
probe.close();

/** Whether a test can run that needs several clients or servers on this machine; see `available`. */
export const hasLoopbackNetwork = (): boolean =>
  available('the rest of 127.0.0.0/8', canBind, 'macOS has only 127.0.0.1');

/** Whether a test can run that needs `what` of Linux. */
export const onLinux = (what: string): boolean =>
  available(what, process.platform === 'linux', 'only Linux has it');
