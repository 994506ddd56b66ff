// A person with a browser, who finds things by their roles and labels.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import axe from 'axe-core';
import { chromium } from 'playwright-core';

import { OUTPUT, TIMEOUT_MS } from './brokers.js';

export const launch = () => chromium.launch({
  executablePath: execFileSync('which', ['chromium']).toString().trim(),
  args: ['--host-resolver-rules=MAP evil.test 127.0.0.1'],
});

export class Visitor {
  /**
   * Opens `url` in a new profile, after `prepare(page)`. The test `t` fails at its end if a page
   * has misbehaved.
   */
  static async open(t, browser, url, prepare) {
    const context = await browser.newContext({ viewport: { width: 1360, height: 860 } });
    context.setDefaultTimeout(Number(process.env.RINGLOG_PATIENCE_MS ?? TIMEOUT_MS));
    const page = await context.newPage();
    const faults = [];
    page.on('pageerror', (error) => faults.push(error.stack));
    page.on('dialog', (dialog) => faults.push(`a script ran: ${dialog.message()}`));
    page.on('console', (line) => {
      // The browser also logs each refusal by the API, which the tests provoke.
      const isRefusal = /\/(api\/|health)/.test(line.location().url);
      if (line.type() === 'error' && !isRefusal) faults.push(line.text());
    });
    page.on('request', (request) => {
      if (!request.url().startsWith(new URL(url).origin)) faults.push(`loads ${request.url()}`);
    });
    t.after(async () => {
      await context.close();
      assert.deepEqual(faults, []);
    });
    await prepare?.(page);
    await page.goto(url);
    return Object.assign(new Visitor(), { page, faults });
  }

  /** An open dialog, or else the page. */
  get front() {
    return this.page.locator('dialog[open], body:not(:has(dialog[open]))');
  }

  press(name) {
    return this.front.getByRole('button', { name, exact: true }).click();
  }

  follow(name) {
    return this.page.getByRole('link', { name, exact: true }).first().click();
  }

  async fill(fields) {
    for (const [label, value] of Object.entries(fields)) {
      await this.front.getByLabel(new RegExp(`^${label}`)).fill(value);
    }
  }

  sees(text) {
    return this.page.getByText(text).first().waitFor();
  }

  /** Takes a screenshot and runs axe, in both themes. */
  async inspects(name) {
    await this.page.evaluate(axe.source);
    for (const colorScheme of ['dark', 'light']) {
      await this.page.emulateMedia({ colorScheme, reducedMotion: 'reduce' });
      await this.page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      const { violations } = await this.page.evaluate(() => window.axe.run());
      await this.page.screenshot({ path: join(OUTPUT, `${name}-${colorScheme}.png`) });
      const serious = violations.filter((it) => ['serious', 'critical'].includes(it.impact));
      this.faults.push(...serious.map((it) => `${name}: ${it.id}: ${it.nodes[0].html}`));
    }
  }
}
