import { describe } from 'vitest';
import { describeContract } from './contract.ts';

describe('Varnish', () => describeContract('varnish'));
