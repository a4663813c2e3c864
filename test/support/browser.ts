/** Headless Chromium from PATH, for tests of the live page. */
import { existsSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';

import { type Browser, chromium, type Page } from 'playwright-core';

import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from './directory.js';

const waitMs = 60_000;

interface Test {
  teardown(handler: () => unknown): void;
}

export interface WatchedPage {
  readonly page: Page;
  /** Uncaught errors, violations of the content security policy, and requests to other origins. */
  readonly faults: string[];
}

/** `space`: the network namespace in which it runs. */
export async function startBrowser(t: Test, space?: string): Promise<Browser> {
  const candidates = (process.env['PATH'] ?? '').split(delimiter).map((folder) => join(folder, 'chromium'));
  let executablePath = candidates.find((path) => existsSync(path));
  if (executablePath === undefined)
    throw new Error('chromium is not on PATH: run cluster/setup test/long/packages');
  if (space !== undefined) {
    const script = `#!/bin/sh\nexec nsenter --net=/run/netns/${space} '${executablePath}' "$@"\n`;
    executablePath = join(temporaryDirectory(t), 'chromium');
    writeFileSync(executablePath, script, { mode: 0o700 });
  }
  const args = [
    '--no-proxy-server',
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
  page.setDefaultTimeout(waitMs);
  const faults = watchPage(page, url);
  await page.goto(url);
  return { page, faults };
}

/** Returns the list that becomes `faults` of a WatchedPage. */
export function watchPage(page: Page, url: string): string[] {
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(error.message));
  page.on('console', (message) => {
    if (/Content Security Policy|Trusted/.test(message.text())) faults.push(message.text());
  });
  page.on('request', (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) faults.push(request.url());
  });
  return faults;
}

/** Waits until the banner has this state, and returns the text of that same reading: the page may change right after. */
export async function stateShown(page: Page, state: string): Promise<string> {
  let text = '';
  const hasState = async (): Promise<boolean> => {
    text = await page.locator('#health').innerText();
    return text.split(/\s/, 1)[0] === state;
  };
  if (await waitUntil(hasState, { timeoutMs: waitMs, everyMs: 200 })) return text;
  throw new Error(`the page does not show ${state}: ${text}`);
}
