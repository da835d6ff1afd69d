// The chromium on the path, and pages that record what they must never do.

import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';

import { chromium } from 'playwright-core';

import { PATIENCE_MS } from './cluster.js';

export function launch() {
  const executablePath = process.env.PATH.split(delimiter)
    .map((folder) => join(folder, 'chromium'))
    .find(existsSync);
  if (!executablePath)
    throw new Error('chromium is not on the path: install it, for example with `apt-get install chromium`');
  const quiet = ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic'];
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--no-first-run', ...quiet] });
}

/**
 * Opens a page with a profile of its own. `page.faults` lists its exceptions, its violations of the
 * content security policy, and its requests that write or go anywhere but below `base`.
 */
export async function open(browser, base, options = {}, fragment = '') {
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, ...options });
  page.setDefaultTimeout(PATIENCE_MS);
  page.faults = [];
  page.on('pageerror', (error) => page.faults.push(error.stack));
  page.on('request', (request) => {
    if (request.method() !== 'GET' || !request.url().startsWith(base))
      page.faults.push(`${request.method()} ${request.url()}`);
  });
  await page.exposeFunction('violated', (directive) => page.faults.push(`violated ${directive}`));
  await page.addInitScript(() =>
    addEventListener('securitypolicyviolation', (event) => window.violated(event.violatedDirective)),
  );
  await page.goto(base + fragment);
  return page;
}

/** Goes to an address within the dashboard, and waits until all of its documents have arrived. */
export async function visit(page, fragment) {
  await page.evaluate(
    (fragment) =>
      new Promise((drawn) => {
        if (location.hash === fragment) return drawn();
        addEventListener('hashchange', () => drawn(), { once: true });
        location.hash = fragment;
      }),
    fragment,
  );
  await page.waitForFunction(() => document.querySelector('main h1') && !document.querySelector('[aria-busy]'));
}
