'use strict';

// Puts a real browser under the command of a test: Chromium as the host has it, with a profile of its own that is empty and gone afterwards.

const fs = require('fs');
const path = require('path');
const { chromium } = require('playwright-core');
const { now, obey, say } = require('./commands');

// It asks nobody but the node under test.
const QUIET = ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--no-first-run'];
const PATIENCE_MS = 30000;
const NARROW_PIXELS = 400;
const HEIGHT_PIXELS = 720;

let page = null;
let faults = [];

function executable() {
  const folders = process.env.PATH.split(path.delimiter);
  return folders.map(folder => path.join(folder, 'chromium')).find(file => fs.existsSync(file));
}

async function start({ hasScripts, locale, timeZone, width }) {
  const browser = await chromium.launch({ executablePath: executable(), args: QUIET });
  page = await browser.newPage({ javaScriptEnabled: hasScripts, locale, timezoneId: timeZone, viewport: { width, height: HEIGHT_PIXELS } });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on('pageerror', error => faults.push(String(error)));
  page.on('console', message => {
    if (['error', 'warning'].includes(message.type())) {
      faults.push(message.text());
    }
  });
  page.on('request', request => {
    if (new URL(request.url()).host !== new URL(page.url()).host && request.resourceType() !== 'document') {
      faults.push(`it asks ${request.url()}`);
    }
  });
}

const found = command => page.locator(command.selector, { hasText: command.text }).first();
// A closed form may have a field with the same label.
const field = command => page.getByLabel(command.text).locator('visible=true');

const commands = {
  start,

  async open(command) {
    await page.goto(command.url);
  },

  async press(command) {
    for (const key of command.keys) {
      await page.keyboard.press(key);
    }
  },

  // As an input method does before the user has chosen a word.
  async compose(command) {
    const session = await page.context().newCDPSession(page);
    await session.send('Input.imeSetComposition', { text: command.text, selectionStart: 0, selectionEnd: 0 });
  },

  // The page first draws what the earlier commands have changed.
  async evaluate(command) {
    await page.evaluate(() => new Promise(resolve => requestAnimationFrame(() => requestAnimationFrame(resolve))));
    say({ event: 'value', at: now(), value: await page.evaluate(command.script) });
  },

  async fill(command) {
    await field(command).fill(command.value);
  },

  async choose(command) {
    await field(command).selectOption({ value: command.value });
  },

  async check(command) {
    await page.getByLabel(command.text).check();
  },

  async attach(command) {
    await page.getByLabel(command.text).setInputFiles(command.paths);
  },

  async download(command) {
    const [download] = await Promise.all([page.waitForEvent('download'), commands.click(command)]);
    await download.saveAs(path.join(command.path, download.suggestedFilename()));
  },

  async click(command) {
    await page.locator('main a, button, a#account, .languages a', { hasText: command.text }).first().click();
  },

  async offline(command) {
    await page.context().setOffline(command.value);
  },

  async badGateway(command) {
    await (command.value ? page.route('**', route => route.fulfill({ status: 502, body: 'Bad Gateway' })) : page.unroute('**'));
  },

  async forget() {
    await page.context().clearCookies();
  },

  async see(command) {
    await found(command).waitFor();
  },

  // Hiding the caret would need an inline style, which the console's policy forbids.
  async screenshot(command) {
    const size = page.viewportSize();
    await page.setViewportSize({ ...size, width: NARROW_PIXELS });
    await page.screenshot({ path: command.path.replace(/png$/, 'narrow.png'), fullPage: true, caret: 'initial' });
    await page.setViewportSize(size);
    await page.screenshot({ path: command.path, fullPage: true, caret: 'initial' });
  },

  // How many there are at this moment, for what must not be there.
  async count(command) {
    const count = await page.locator(command.selector, { hasText: command.text }).count();
    say({ event: 'count', at: now(), answered: count });
  },

  // What the browser complained of since this was asked last.
  async faults() {
    for (const fault of faults) {
      say({ event: 'failure', at: now(), message: fault });
    }
    faults = [];
  },
};

obey(commands);
