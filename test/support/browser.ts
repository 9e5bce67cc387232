import { type Browser, chromium, type Page } from 'playwright-core';
import { findProgram } from './programs.ts';

export function launchBrowser(args: readonly string[] = []): Promise<Browser> {
  const executablePath = findProgram('chromium');
  if (!executablePath) throw new Error('chromium is not installed');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-lcd-text', ...args] });
}

/** Opens a view of the dashboard, such as `#/purges`, and waits for its data. */
export async function openView(page: Page, address: string): Promise<void> {
  await page.evaluate(`location.hash = ${JSON.stringify(address)}; new Promise(requestAnimationFrame)`);
  await page.locator('main:has(h1):not(:has([aria-busy]))').waitFor();
}
