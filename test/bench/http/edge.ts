import { startEdge } from '../../support/edge-under-test.ts';

/** `node http/edge.ts ORIGIN` runs the edge without the rest of the daemon, and prints its port. */
const origin = process.argv[2];
if (origin === undefined) throw new Error('usage: http/edge.ts ORIGIN');
const under = await startEdge({ origin });
process.stdout.write(`${under.port}\n`);
process.on('SIGTERM', () => void under.close().then(() => process.exit(0)));
