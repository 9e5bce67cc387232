import { describeContract } from './contract.ts';

describeContract('nginx');
