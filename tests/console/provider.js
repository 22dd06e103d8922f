// A real OpenID provider on a loopback port: the package oidc-provider, with a minimal page for signing in.

import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";

import Provider from "oidc-provider";

const GROUPS = { ada: ["design"], grace: ["design", "ops"], mallory: ["guests"] };

export class OpenIdProvider {
  /** Claims to replace in each ID token. The token is signed again, so that only these claims are wrong. */
  changedClaims;
  #key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;
  #server = createServer();

  /** The browser treats `localhost` and the console's 127.0.0.1 as different sites. */
  async listen() {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    this.issuer = `http://localhost:${this.#server.address().port}`;
  }

  serve(clients) {
    const provider = new Provider(this.issuer, {
      clients,
      jwks: { keys: [this.#key.export({ format: "jwk" })] },
      cookies: { keys: ["console-test"] },
      pkce: { required: () => true },
      features: { devInteractions: { enabled: false } },
      // By default this provider serves these claims only at its UserInfo endpoint.
      claims: { openid: ["sub"], email: ["email"], groups: ["groups"] },
      findAccount: (_, accountId) => {
        const name = accountId.replace("id-", "");
        return { accountId, claims: () => ({ sub: accountId, email: `${name}@example.org`, groups: GROUPS[name] }) };
      },
    });
    provider.use(async (context, next) => {
      await next();
      if (this.changedClaims && context.body?.id_token) context.body.id_token = this.#change(context.body.id_token);
    });
    const callback = provider.callback();
    this.#server.on("request", (request, response) =>
      request.url.startsWith("/interaction/") ? interact(provider, request, response) : callback(request, response),
    );
  }

  stop() {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  #change(token) {
    const [header, payload] = token.split(".");
    const claims = { ...JSON.parse(Buffer.from(payload, "base64url")), ...this.changedClaims };
    const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
    return `${signed}.${sign("sha256", Buffer.from(signed), this.#key).toString("base64url")}`;
  }
}

async function interact(provider, request, response) {
  const name = new URL(request.url, provider.issuer).searchParams.get("name");
  if (name === null) {
    response.setHeader("content-type", "text/html");
    return response.end("<form><label>Account <input name=name></label></form>");
  }
  if (!GROUPS[name]) return provider.interactionFinished(request, response, { error: "access_denied" });
  const { params } = await provider.interactionDetails(request, response);
  const accountId = `id-${name}`;
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}
