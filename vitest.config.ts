import { defineConfig } from 'vitest/config';

/** One project per kind of test. The timeouts allow for a small, busy machine: only a hanging test reaches them. */
const project = (name: string, testTimeout: number, isolate = true) => ({
  test: {
    name,
    include: [`test/${name}/**/*.test.ts`],
    testTimeout,
    isolate,
    setupFiles: ['unit', 'property', 'integration'].includes(name) ? ['test/property-seed.ts'] : [],
    hookTimeout: testTimeout,
    expect: { poll: { timeout: 20_000 } },
    pool: 'forks' as const,
  },
});

export default defineConfig({
  test: {
    // Two more than the cores of a small machine: end-to-end tests wait more than they compute.
    maxWorkers: 4,
    projects: [
      // These files share processes, which saves importing the product again for each.
      project('unit', 30_000, false),
      project('property', 120_000, false),
      project('contract', 90_000),
      project('sim', 240_000),
      project('integration', 180_000),
      project('e2e', 300_000),
      project('releases', 180_000),
      project('system', 300_000),
    ],
  },
});
