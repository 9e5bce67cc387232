import { describe } from 'vitest';
import { describeContract } from './contract.ts';

describe('Traffic Server', () => describeContract('ats'));
