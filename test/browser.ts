import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';

/** Path of the installed Chromium, if there is one. */
export const CHROMIUM = process.env.PATH?.split(delimiter)
  .map((directory) => join(directory, 'chromium'))
  .find(existsSync);

export function launchBrowser(): Promise<Browser> {
  if (!CHROMIUM) throw new Error('chromium is not installed');
  return chromium.launch({ executablePath: CHROMIUM, args: ['--disable-gpu', '--disable-lcd-text'] });
}

/** Opens a view of the dashboard, such as `#/purges`, and waits for its data. */
export async function openView(page: Page, address: string): Promise<void> {
  await page.evaluate(`location.hash = ${JSON.stringify(address)}; new Promise(requestAnimationFrame)`);
  await page.locator('main:has(h1):not(:has([aria-busy]))').waitFor();
}
