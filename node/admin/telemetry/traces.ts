import { AsyncLocalStorage } from 'node:async_hooks';
import {
  ROOT_CONTEXT,
  type Span,
  type SpanContext,
  type Tracer as SpanFactory,
  SpanKind,
  SpanStatusCode,
  TraceFlags,
  trace,
} from '@opentelemetry/api';
import { parseTraceParent } from '@opentelemetry/core';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-proto';
import { resourceFromAttributes } from '@opentelemetry/resources';
import { BatchSpanProcessor, type SpanExporter, TracerProvider } from '@opentelemetry/sdk-trace';
import { entriesOf, shownWaits } from '../../../protocol/admin/monitoring/waited.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { SpanOptions, Tracer } from '../../../protocol/core/ports/tracer.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { FinishedRequest } from '../../http/cache/observation.ts';
import { headerOf, hostOf } from '../../http/messages/messages.ts';
import { trustSystem } from '../../platform/authorities.ts';
import { VERSION } from '../../platform/version.ts';

/** Limit on traced requests, because any client can ask for a trace. */
const TRACES_PER_SECOND = 100;
const ATTRIBUTE_LENGTH_MAX = 512;
/** Longest time that a span waits for a batch, and that the collector may take for a batch, real ms. */
const BATCH_MS = 1_000;
const EXPORT_MS = 3_000;

export interface TracesOptions {
  /** URL of an OTLP/HTTP collector, with or without `/v1/traces`. */
  readonly endpoint: string;
  /** Share of the requests without `traceparent` that are traced. */
  readonly sample: number;
  readonly name: string;
  readonly region: string;
}

type Deps = Pick<World, 'clock' | 'random' | 'log' | 'metrics'>;
type Head = FinishedRequest['head'];

/** Sends traces to an OpenTelemetry collector. They contain no client addresses and no queries. */
export class Traces implements Tracer {
  readonly #sample: number;
  readonly #deps: Deps;
  readonly #provider: TracerProvider;
  readonly #spans: SpanFactory;
  readonly #current = new AsyncLocalStorage<Span | undefined>();
  /** Spans of requests in progress, by their header lines; undefined if a request is not sampled. */
  readonly #requests = new WeakMap<object, Span | undefined>();
  readonly #budget = new TokenBucket({ perSecond: TRACES_PER_SECOND, burst: TRACES_PER_SECOND }, 0);

  constructor({ endpoint, sample, name, region }: TracesOptions, deps: Deps) {
    this.#sample = sample;
    this.#deps = deps;
    const exporter = createExporter(endpoint.replace(/(\/v1\/traces)?$/, '/v1/traces'), deps);
    this.#provider = new TracerProvider({
      resource: resourceFromAttributes({
        'service.name': 'presage',
        'service.version': VERSION,
        'service.instance.id': name,
        'cloud.region': region,
      }),
      spanLimits: { attributeValueLengthLimit: ATTRIBUTE_LENGTH_MAX },
      spanProcessors: [new BatchSpanProcessor({ exporter, scheduledDelayMillis: BATCH_MS })],
    });
    this.#spans = this.#provider.getTracer('presage', VERSION);
  }

  /** Runs `serve` within the span of a request, which `finished` ends. */
  around<T>(head: Head, startedAt: number, serve: () => T): T {
    const span = this.#startRequest(head, this.#deps.clock.monotonic() - startedAt);
    this.#requests.set(head.rawHeaders, span);
    return this.#current.run(span, serve);
  }

  /** Ends the span of a request. Hits from memory have no steps, so their span also starts only now. */
  finished({ head, site, status, bytes, cache, mirrored, durationMs, waited }: FinishedRequest): void {
    const isStarted = this.#requests.has(head.rawHeaders);
    const span = isStarted ? this.#requests.get(head.rawHeaders) : this.#startRequest(head, durationMs);
    if (!span) return;
    span.setAttributes({
      'http.request.method': head.method,
      'server.address': hostOf(head),
      'url.path': head.url?.split('?', 1)[0],
      'http.response.status_code': status,
      'http.response.body.size': bytes,
      'presage.site': site,
      'presage.cache': cache,
      'presage.mirrored': mirrored,
    });
    for (const [name, ms] of entriesOf(shownWaits(waited)))
      span.setAttribute(`presage.waited_ms.${name}`, ms);
    if (status >= 500) span.setStatus({ code: SpanStatusCode.ERROR });
    span.end(this.#deps.clock.monotonic());
  }

  call<T>(options: SpanOptions<T>, run: (traceparent?: string) => Promise<T>): Promise<T> {
    const parent = this.#current.getStore();
    // Timers and connections inherit the span of the request that created them, long after it has ended.
    return parent?.isRecording() ? this.#record(parent.spanContext(), SpanKind.CLIENT, options, run) : run();
  }

  serve<T>(traceparent: string | undefined, options: SpanOptions<T>, run: () => Promise<T>): Promise<T> {
    const parent = remoteParent(traceparent);
    return parent ? this.#record(parent, SpanKind.SERVER, options, run) : this.#current.run(undefined, run);
  }

  /** Sends the remaining spans. The exporter reports failures. */
  close(): Promise<void> {
    return this.#provider.shutdown().catch(() => undefined);
  }

  #startRequest(head: Head, agoMs: number): Span | undefined {
    const { clock, random } = this.#deps;
    const parent = remoteParent(headerOf(head, 'traceparent'));
    const isSampled = parent ? (parent.traceFlags & TraceFlags.SAMPLED) !== 0 : random.float() < this.#sample;
    const now = clock.monotonic();
    if (!isSampled || !this.#budget.take(now)) return undefined;
    const options = { kind: SpanKind.SERVER, startTime: now - agoMs };
    return this.#spans.startSpan(head.method ?? 'HTTP', options, contextOf(parent));
  }

  async #record<T>(
    parent: SpanContext,
    kind: SpanKind,
    { name, attributes, describe }: SpanOptions<T>,
    run: (traceparent: string) => Promise<T>,
  ): Promise<T> {
    const span = this.#spans.startSpan(name, { kind, attributes }, contextOf(parent));
    const { traceId, spanId } = span.spanContext();
    try {
      const result = await this.#current.run(span, run, `00-${traceId}-${spanId}-01`);
      if (describe) span.setAttributes(describe(result));
      return result;
    } catch (error) {
      span.setAttribute('error.type', codeOf(error)).setStatus({ code: SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  }
}

function remoteParent(traceparent: string | undefined): SpanContext | undefined {
  const parsed = traceparent === undefined ? null : parseTraceParent(traceparent);
  return parsed ? { ...parsed, isRemote: true } : undefined;
}

const contextOf = (parent: SpanContext | undefined) =>
  parent ? trace.setSpanContext(ROOT_CONTEXT, parent) : ROOT_CONTEXT;

/** Returns an exporter that counts lost spans, and logs when the collector fails or recovers. */
function createExporter(url: string, { log, metrics }: Deps): SpanExporter {
  trustSystem();
  const exporter = new OTLPTraceExporter({ url, timeoutMillis: EXPORT_MS });
  let isFailing = false;
  return {
    shutdown: () => exporter.shutdown(),
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        const { error } = result;
        if (error) metrics.count('spans_dropped_total', {}, spans.length);
        if (error && !isFailing) log.warn('traces cannot be sent', { url, reason: error.message });
        if (!error && isFailing) log.info('traces are sent again', { url });
        isFailing = error !== undefined;
        done(result);
      }),
  };
}
