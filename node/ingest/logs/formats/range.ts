/** Where the body of a 206 lies in its file. */
export interface LoggedRange {
  /** Offset of the first byte. A negative one counts from the end of the file. */
  readonly start: number;
  /** Size of the file, if the log has it. */
  readonly size?: number;
}

/** Of several ranges, the first one stands for all. */
const RANGE = /^(?:bytes(?:=|%3D))?(?:(\d{1,15})(?:-\d*)?|-(\d{1,15}))(?:$|[,% ])/i;
const CONTENT_RANGE = /^bytes(?: |\+|%20)(\d{1,15})-\d+\/(?:(\d{1,15})|\*)$/i;

/** Reads the Content-Range of a response, or else the Range of its request. Returns undefined if neither is valid. */
export function loggedRangeOf(range = '', contentRange = ''): LoggedRange | undefined {
  const [, sent, size] = CONTENT_RANGE.exec(contentRange) ?? [];
  if (sent !== undefined) return { start: Number(sent), ...(size && { size: Number(size) }) };
  const [, first, suffix] = RANGE.exec(range) ?? [];
  if (first !== undefined) return { start: Number(first) };
  return Number(suffix) > 0 ? { start: -Number(suffix) } : undefined;
}

/** Finds Range and Content-Range among fields without names, as they follow the combined format. */
export const loggedRangeIn = (text = ''): LoggedRange | undefined =>
  loggedRangeOf(/\bbytes=[\d-]{2,32}/i.exec(text)?.[0], /\bbytes [\d-]{3,32}\/[\d*]{1,16}/i.exec(text)?.[0]);
