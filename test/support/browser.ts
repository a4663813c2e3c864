/** Headless Chromium from PATH, for tests of the live page. */
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';

import { chromium } from 'playwright-core';
import type { Browser, Page } from 'playwright-core';

interface Test {
  teardown(handler: () => unknown): void;
}

export interface WatchedPage {
  readonly page: Page;
  /** Uncaught errors, violations of the content security policy, and requests to other origins. */
  readonly faults: string[];
}

export async function startBrowser(t: Test): Promise<Browser> {
  const candidates = (process.env['PATH'] ?? '').split(delimiter).map((folder) => join(folder, 'chromium'));
  const executablePath = candidates.find((path) => existsSync(path));
  if (executablePath === undefined)
    throw new Error('chromium is not on PATH: run cluster/setup test/packages');
  const args = [
    '--disable-gpu',
    '--disable-quic',
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
  ];
  const browser = await chromium.launch({ executablePath, args });
  t.teardown(() => browser.close());
  return browser;
}

export async function openPage(t: Test, browser: Browser, url: string): Promise<WatchedPage> {
  const page = await browser.newPage({ viewport: { width: 1280, height: 950 } });
  t.teardown(() => page.close());
  page.setDefaultTimeout(60_000);
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(error.message));
  page.on('console', (message) => {
    if (/Content Security Policy|Trusted/.test(message.text())) faults.push(message.text());
  });
  page.on('request', (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) faults.push(request.url());
  });
  await page.goto(url);
  return { page, faults };
}

/** Waits until the banner has this state, and returns its text. */
export async function stateShown(page: Page, state: string): Promise<string> {
  await page.locator('#health').getByText(state, { exact: true }).waitFor();
  return page.locator('#health').innerText();
}
