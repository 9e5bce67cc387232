import { describe } from 'vitest';
import { describeContract, IS_FULL } from './contract.ts';

// Each purge waits for a lease to expire, which is too slow for every run.
describe.runIf(IS_FULL)('Leases without recalls', () => describeContract('lease'));
