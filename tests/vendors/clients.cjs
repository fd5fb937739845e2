// The vendors' clients for Node. Reads one call as JSON, and prints its result. run.py starts it.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");

const { name, url, credentials, mail } = JSON.parse(require("node:fs").readFileSync(0, "utf8"));
const { from, to, cc, bcc, subject, text, html, filename } = mail;
const file = Buffer.from(mail.file ?? "", "base64");
const aws = {
  endpoint: url,
  region: "eu-west-1",
  credentials: { accessKeyId: credentials.access_key_id, secretAccessKey: credentials.secret_access_key },
};
const sesFields = { Destination: { ToAddresses: [to], CcAddresses: [cc], BccAddresses: [bcc] }, ReplyToAddresses: [mail.reply_to] };
const sesContent = { Subject: { Data: subject }, Body: { Text: { Data: text }, Html: { Data: html } } };

function resend() {
  process.env.RESEND_BASE_URL = url;
  return new (require("resend").Resend)(credentials.key);
}

function dataOf({ data, error }) {
  if (error) throw new Error(error.message);
  return data;
}

function mailgun() {
  const Mailgun = require("mailgun.js");
  return new Mailgun(require("form-data")).client({ username: "api", key: credentials.key, url });
}

function sendgrid() {
  const sender = require("@sendgrid/mail");
  sender.setApiKey(credentials.key);
  sender.client.setDefaultRequest("baseUrl", url);
  return sender;
}

function nodemailer() {
  const { SESv2Client, SendEmailCommand } = require("@aws-sdk/client-sesv2");
  return require("nodemailer").createTransport({ SES: { sesClient: new SESv2Client(aws), SendEmailCommand } });
}

/** Follows the pages of Mailgun's events to the first empty one, as Ghost does. */
async function events(query) {
  const all = [];
  for (let page = await mailgun().events.get("shop.example", query); page.items.length; ) {
    all.push(...page.items);
    page = await mailgun().events.get("shop.example", { page: page.pages.next.page, ...query });
  }
  return all;
}

const calls = {
  async resend() {
    const email = { from, to, cc, bcc, replyTo: mail.reply_to, subject, text, html, attachments: [{ filename, content: file }] };
    return dataOf(await resend().emails.send(email, { idempotencyKey: mail.key })).id;
  },
  async mailgun() {
    const message = { from, to, cc, bcc, "h:Reply-To": mail.reply_to, subject, text, html, attachment: [{ filename, data: file }] };
    return (await mailgun().messages.create("shop.example", message)).id;
  },
  async sendgrid() {
    const message = { from, to, cc, bcc, replyTo: mail.reply_to, subject, text, html, attachments: [{ filename, content: mail.file }] };
    return (await sendgrid().send(message))[0].headers["x-message-id"];
  },
  async "ses v1"() {
    const { SES } = require("@aws-sdk/client-ses");
    return (await new SES(aws).sendEmail({ Source: from, Message: sesContent, ...sesFields })).MessageId;
  },
  async "ses v2"() {
    const { SESv2 } = require("@aws-sdk/client-sesv2");
    const Simple = { ...sesContent, Attachments: [{ FileName: filename, RawContent: file }] };
    return (await new SESv2(aws).sendEmail({ FromEmailAddress: from, Content: { Simple }, ...sesFields })).MessageId;
  },
  async nodemailer() {
    const message = { from, to, cc, bcc, replyTo: mail.reply_to, subject, text, html, attachments: [{ filename, content: file }] };
    return (await nodemailer().sendMail(message)).response;
  },
  async "mailgun batch"() {
    const variables = Object.fromEntries(Object.entries(mail.readers).map(([address, name]) => [address, { name }]));
    const message = { from, to: Object.keys(variables), subject, html: "Hi %recipient.name%", "recipient-variables": JSON.stringify(variables) };
    await mailgun().messages.create("shop.example", message);
  },
  async "sendgrid batch"() {
    const personalizations = Object.entries(mail.readers).map(([to, name]) => ({ to, substitutions: { name } }));
    await sendgrid().send({ from, subject, html: "Hi {{name}}", personalizations });
  },
  async "other calls of resend"() {
    const email = { from, to: "ann@gmail.example", subject: "Never", text: "Hi" };
    assert.equal((await resend().batch.send([email, { ...email, from: "you@stranger.example" }])).error.name, "validation_error");
    const { data } = dataOf(await resend().batch.send([1, 2].map((number) => ({ ...email, subject: `Batch ${number}` }))));
    assert.equal(dataOf(await resend().emails.get(data[1].id)).subject, "Batch 2");
    assert(dataOf(await resend().domains.list()).data.some((domain) => domain.name === "news.example"));
    assert.match((await resend().apiKeys.list()).error.message, /not supported by Postrider/);
  },
  async "other calls of mailgun"() {
    const to = ["Ann@Gmail.example", "bob@gmail.example", "bounce+list@gmail.example", "complaint+list@gmail.example"];
    const message = { from, to, subject: "Listed", text: "Hi", "o:tag": ["a", "b"], "v:order": "17" };
    const query = { event: "delivered OR failed OR complained", tags: "a AND b", limit: 2, begin: Date.now() / 1000 - 60, ascending: "yes" };
    await mailgun().messages.create("shop.example", { ...message, subject: "Never", "o:testmode": true });
    const { id } = await mailgun().messages.create("shop.example", message);
    let found = [];
    for (let tries = 0; found.length < 5 && tries < 120; tries++) found = await sleep(1000).then(() => events(query));
    const expected = [`complained ${to[3]}`, `delivered ${to[0]}`, `delivered ${to[1]}`, `delivered ${to[3]}`, `failed ${to[2]}`];
    assert.deepEqual(found.map((item) => `${item.event} ${item.recipient}`).sort(), expected);
    assert(found.every((item) => `<${item.message.headers["message-id"]}>` === id && item["user-variables"].order === "17"));
    assert.deepEqual(await events({ ...query, begin: undefined, ascending: "no" }), found.reverse());
    await assert.rejects(mailgun().suppressions.destroy("shop.example", "bounces", to[3]), { status: 404 });
    await mailgun().suppressions.destroy("shop.example", "complaints", to[3]);
    await mailgun().suppressions.destroy("shop.example", "bounces", to[2]);
    const mime = `From: you@shop.example\r\nTo: ${to[1]}\r\nSubject: Never\r\nX-Mailgun-Drop-Message: yes\r\n\r\nHi`;
    await mailgun().messages.create("shop.example", { to: to[1], message: mime });
  },
  async "other calls of ses"() {
    assert(await nodemailer().verify());
    const client = new (require("@aws-sdk/client-sesv2").SESv2)(aws);
    await client.putSuppressedDestination({ EmailAddress: "a+c@gmail.example", Reason: "BOUNCE" });
    await client.deleteSuppressedDestination({ EmailAddress: "a+c@gmail.example" });
  },
};

calls[name]().then(
  (result) => console.log(JSON.stringify(result ?? null)),
  (error) => {
    console.error(error.stack, error.details ?? "", JSON.stringify(error.response?.body ?? ""));
    process.exit(1);
  },
);
