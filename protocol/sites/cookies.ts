// Browsers separate cookies by semicolons. But some gateways join them with commas, as they join other headers, and some
// origins also split at commas or blanks. Such an origin finds a session in `_ga=1, session=a`.

const SEPARATORS = /[,\s]+/;

/** Returns the text between two semicolons of a Cookie header, followed by the cookies that an origin could find in it. */
export function readingsOfCookie(text: string): string[] {
  const cookie = text.trim();
  const at = cookie.search(SEPARATORS);
  const mayHide = at >= 0 && (cookie.includes('=', at) || cookie.includes(', ', at));
  return mayHide ? [cookie, ...cookie.split(SEPARATORS).filter((part) => part !== '')] : [cookie];
}

/** Returns each cookie that an origin could find in a Cookie header, as `name=value` or a value alone. */
export function cookiesIn(line: string): string[] {
  const cookies: string[] = [];
  // This runs for most hits on pages, and `split` takes twice as long.
  for (let start = 0, end = 0; start < line.length; start = end + 1) {
    end = line.indexOf(';', start);
    if (end < 0) end = line.length;
    for (const cookie of readingsOfCookie(line.slice(start, end))) if (cookie !== '') cookies.push(cookie);
  }
  return cookies;
}
