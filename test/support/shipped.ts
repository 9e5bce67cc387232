import { type Config, loadConfig } from '../../node/config/config.ts';

/** The configuration of a daemon whose operator has set nothing. */
export const SHIPPED: Config = loadConfig({ env: {}, cwd: '/' });
