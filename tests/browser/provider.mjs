// A real provider of OpenID Connect, for tests/browser/logins.py. It takes any address with any password.

import { pathToFileURL } from "node:url";

const { default: Provider } = await import(pathToFileURL(".tools/oidc/node_modules/oidc-provider/lib/index.js"));
const setting = (name) => process.env[`POSTRIDER__LOGIN__${name}`];
const issuer = new URL(setting("OIDC_ISSUER"));

// A login such as "unverified:ann@shop.example" claims that address without proof.
const claims = (login) => ({ sub: login, email: login.replace("unverified:", ""), email_verified: !login.startsWith("unverified:") });

const provider = new Provider(issuer.origin, {
  clients: [
    {
      client_id: setting("OIDC_CLIENT_ID"),
      client_secret: setting("OIDC_CLIENT_SECRET"),
      redirect_uris: [`${setting("CONSOLE_URL")}/login/sso/callback`],
    },
  ],
  claims: { openid: ["sub"], email: ["email", "email_verified"] },
  pkce: { required: () => true },
  findAccount: (_, login) => ({ accountId: login, claims: () => claims(login) }),
});
provider.listen(Number(issuer.port), issuer.hostname);
