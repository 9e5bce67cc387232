import { expect, it } from 'vitest';
import { bytesOfCgroups, coresOfCgroups, tasksOfCgroups } from '../../../node/config/cgroups.ts';

it.each([
  ['Docker', '5:cpuset:/\n4:cpu,cpuacct:/docker/1f\n', { '': 250_000 }, 2],
  ['a limited slice', '4:cpu:/a.slice/b\n', { '': -1, '/a.slice': 400_000, '/a.slice/b': 800_000 }, 4],
  ['half a core', '4:cpuacct,cpu:/b\n', { '/b': 50_000 }, 1],
  ['no quota', '4:cpu:/\n', { '': -1 }, Number.POSITIVE_INFINITY],
  ['cgroup v2', '0::/b\n', { '/b': 100_000 }, Number.POSITIVE_INFINITY],
])('finds the cores that cgroup v1 allows: %s', (_, groups, quotas, cores) => {
  const files = new Map([['/proc/self/cgroup', groups]]);
  for (const [group, quota] of Object.entries(quotas)) {
    files.set(`/sys/fs/cgroup/cpu${group}/cpu.cfs_quota_us`, `${quota}\n`);
    files.set(`/sys/fs/cgroup/cpu${group}/cpu.cfs_period_us`, '100000\n');
  }
  expect(coresOfCgroups((path) => files.get(path) ?? '')).toBe(cores);
});

it.each([
  ['a slice', bytesOfCgroups, '0::/a/b', { 'a/memory.max': '512', 'a/b/memory.max': 'max' }, 512],
  ['TasksMax', tasksOfCgroups, '0::/a/b', { 'a/pids.max': '100', 'a/b/pids.max': 'max' }, 100],
  ['MemoryHigh', bytesOfCgroups, '0::/a/b', { 'a/memory.high': '256', 'a/b/memory.max': '512' }, 256],
  ['a pod in v1', bytesOfCgroups, '3:memory:/a/b\n0::/c', { 'memory/a/memory.limit_in_bytes': '512' }, 512],
  [
    'the cores of a slice',
    coresOfCgroups,
    '0::/a/b',
    { 'a/cpu.max': '300 100', 'a/b/cpu.max': 'max 100' },
    3,
  ],
])('finds a limit above the process: %s', (_, find, groups, limits, limit) => {
  const files = new Map(
    Object.entries(limits).map(([path, text]) => [`/sys/fs/cgroup/${path}`, `${text}\n`]),
  );
  files.set('/proc/self/cgroup', groups);
  expect(find((path) => files.get(path) ?? '')).toBe(limit);
});
