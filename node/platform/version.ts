import packageFile from '../../package.json' with { type: 'json' };

/** Version of Presage, from its package. */
export const VERSION: string = packageFile.version;

/** Whether PoPs with these versions are promised to work together; see "Versions" in docs/operating.md. */
export function areCompatible(one: string, other: string): boolean {
  const [major, minor = 0] = one.split('.').map(Number);
  const [otherMajor, otherMinor = 0] = other.split('.').map(Number);
  return major === 0 ? one === other : major === otherMajor && Math.abs(minor - otherMinor) <= 1;
}
