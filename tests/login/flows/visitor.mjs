// A user with a new browser profile.

import assert from 'node:assert/strict';

import { until } from '../replicas.mjs';

export class Visitor {
  /// Runs `visit` with a visitor. After a failure, prints the page.
  static async with(browser, { scripts, timezoneId }, visit) {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, javaScriptEnabled: scripts, timezoneId });
    const visitor = new Visitor(await context.newPage(), scripts);
    try {
      await visit(visitor);
    } catch (error) {
      console.log(`---- ${visitor.page.url()} ----\n${await visitor.page.locator('body').innerText().catch(String)}`);
      throw error;
    } finally {
      await context.close();
    }
  }

  constructor(page, scripts) {
    this.page = page;
    this.scripts = scripts;
    /// The pages that the browser has requested, with redirects.
    this.requests = [];
    page.on('request', (request) => { if (request.isNavigationRequest()) this.requests.push(request); });
  }

  /// Chooses a connector on Muster's page, and waits for the password form.
  async choose(connector) {
    await this.page.getByRole('link', { name: new RegExp(`^${connector.id}( Last used)?$`) }).click();
    await this.reach('a password field', this.page.locator('input[type=password]'));
  }

  async signIn(server, connector) {
    await this.choose(connector);
    await server.enterPassword(this.page);
  }

  press(name) {
    return this.page.getByRole('button', { name, exact: true }).click();
  }

  sees(title) {
    return this.reach(title, this.page.getByRole('heading', { name: title, exact: true }));
  }

  /// Waits for an element. Without scripts, the user must send the forms with SAML messages on the way.
  reach(what, element) {
    const button = this.page.locator('form:has(input[name^=SAML]) [type=submit]:visible');
    const failure = this.page.locator('main.bad').or(this.page.locator('body > pre'));
    // Fails during a navigation.
    const has = (locator) => locator.count().catch(() => 0);
    return until(what, async () => {
      if (await has(element)) return true;
      if (await has(failure)) assert.ok(await has(element), `an error page instead of: ${what}`);
      if (!this.scripts && await has(button) && !await has(element)) await button.click();
      return false;
    }, 30_000);
  }
}
