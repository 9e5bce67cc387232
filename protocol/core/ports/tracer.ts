/** Length of a `traceparent` of W3C Trace Context, version 00. */
export const TRACEPARENT_LENGTH = 55;

export type SpanAttributes = Readonly<Record<string, string | number | boolean | undefined>>;

/** One step of a traced request. */
export interface SpanOptions<T> {
  readonly name: string;
  readonly attributes: SpanAttributes;
  /** Returns further attributes when the step has succeeded. */
  readonly describe?: (result: T) => SpanAttributes;
}

/** Records the steps of sampled client requests. For all other work, its methods only call `run`. */
export interface Tracer {
  /** Records a call to another server. `run` receives the `traceparent` to send. */
  call<T>(span: SpanOptions<T>, run: (traceparent?: string) => Promise<T>): Promise<T>;
  /** Records work for another PoP, which sent `traceparent`. */
  serve<T>(traceparent: string | undefined, span: SpanOptions<T>, run: () => Promise<T>): Promise<T>;
}

export const NO_TRACER: Tracer = { call: (_span, run) => run(), serve: (_traceparent, _span, run) => run() };
