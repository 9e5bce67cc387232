import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { expect, it, onTestFinished } from 'vitest';

/** Prints 100 ports, listens on none, and stays. Without chance, all processes try the same ports first. */
const PROGRAM = `Math.random = () => 0.5;
const { freePort } = await import('${new URL('../../support/ports.ts', import.meta.url)}');
console.log(String(await Promise.all(Array.from({ length: 100 }, () => freePort()))));
process.stdin.resume();`;

it('Processes of tests never get the same port, even while nothing listens on it', async () => {
  const draw = async () => {
    const child = spawn(process.execPath, ['--input-type=module', '--eval', PROGRAM]);
    onTestFinished(() => void child.kill());
    const [line] = await once(createInterface({ input: child.stdout }), 'line');
    return String(line).split(',');
  };
  const ports = await Promise.all([draw(), draw(), draw()]);
  expect(new Set(ports.flat()).size).toBe(300);
});
