import { expect, it } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';

const MIB = 2 ** 20;
const storageOf = (flags: Record<string, string>) =>
  loadConfig({ flags: { 'memory-total': '16GiB', ...flags } }).storage;

it.each([
  [{}, { objects: 1e6, memory: 64 * MIB, scrub: 4 * MIB, maxObject: 1024 * MIB }],
  [{ 'storage-budget': '96MiB' }, { objects: 1e6, maxObject: 96 * MIB }],
  [{ 'storage-budget': '100GiB' }, { objects: 1e7, memory: 100 * MIB }],
  [{ 'storage-budget': '10TiB' }, { objects: 14e6, scrub: 18 * MIB }],
  [{ 'storage-budget': '10TiB', 'memory-total': '512MiB' }, { objects: 1e6 }],
  [{ 'storage-budget': '10TiB', 'storage-objects': '5000' }, { objects: 5_000 }],
  [{ 'storage-disks': '/a=1GiB,/b=100MiB' }, { budget: 1_124 * MIB, maxObject: 100 * MIB }],
])('The defaults of the store follow %o', (flags, expected) => {
  expect(storageOf(flags)).toMatchObject(expected);
});

it.each([
  [{ 'storage-disks': '/a' }, 'a directory and its budget'],
  [{ 'storage-disks': '/a=1GiB,/a/=2GiB' }, 'only once'],
  [{ 'storage-disks': '/a=1GiB', 'storage-budget': '5GiB' }, 'remove it'],
])('%o is refused', (flags, remedy) => {
  expect(() => storageOf(flags)).toThrow(remedy);
});
