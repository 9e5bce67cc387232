import { describe } from 'vitest';
import { describeContract } from './contract.ts';

describe('Leases without recalls', () => describeContract('lease'));
