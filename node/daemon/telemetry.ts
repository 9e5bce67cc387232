import { NO_TRACER, type Tracer } from '../../protocol/core/ports/tracer.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { httpMetrics } from '../admin/telemetry/http-metrics.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { RequestRecorder } from '../http/cache/observation.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import type { OnClose } from './pop.ts';

/** The receivers of a PoP's activity. Parts that are switched off are not even loaded. */
export interface Telemetry {
  readonly tracer: Tracer;
  readonly recorder: RequestRecorder;
}

export async function openTelemetry(
  config: Config,
  identity: Identity,
  world: World & { readonly metrics: MetricsRegistry },
  onClose: OnClose,
): Promise<Telemetry> {
  const count = httpMetrics(world.metrics);
  const accessLog = await openAccessLog(config, world, onClose);
  const traces = await openTraces(config, identity, world, onClose);
  if (config.metrics.listen) {
    const { serveMetrics } = await import('../admin/telemetry/metrics-server.ts');
    onClose('metrics', await serveMetrics(config.metrics.listen, world.metrics));
  }
  const tracer = traces ?? NO_TRACER;
  return {
    tracer,
    recorder: {
      around: (head, startedAt, serve) => (traces ? traces.around(head, startedAt, serve) : serve()),
      finished(request) {
        count(request);
        accessLog?.write(request);
        traces?.finished(request);
      },
    },
  };
}

async function openAccessLog(config: Config, world: World, onClose: OnClose) {
  if (config.accessLog.format === 'off') return undefined;
  const { AccessLog } = await import('../admin/telemetry/access-log.ts');
  const accessLog = await AccessLog.open(config, world);
  const reopen = () => accessLog.reopen();
  process.on('SIGHUP', reopen);
  onClose('access log', () => {
    process.off('SIGHUP', reopen);
    return accessLog.close();
  });
  return accessLog;
}

async function openTraces(config: Config, { name, region }: Identity, world: World, onClose: OnClose) {
  const { endpoint, sample } = config.traces;
  if (endpoint === undefined) return undefined;
  const { Traces } = await import('../admin/telemetry/traces.ts');
  const traces = new Traces({ endpoint, sample, name, region }, world);
  onClose('traces', () => traces.close());
  return traces;
}
